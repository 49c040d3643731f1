// The state machine of one Durable Object that distributes a topic's messages
// (durable-objects/topics/topic-relay.ts). It admits messages, forwards them to the other nodes of
// the topic's tree (see tree.ts), and writes them to its subscribers' sockets. The object is the
// machine's *host*: it dispatches the inputs, and performs the effects that `receive` returns.
// The frames that subscribers send are handled in subscriber-frames.ts.
//
// A *certificate* is the short-lived record with which a peer's messages are verified. When the
// object hibernates, it loses everything except one stored row, which holds its place in the tree,
// and the attachment that Cloudflare keeps with each socket. The log of recent messages is
// therefore saved in one socket's attachment.
//
// Rules
// 1. An object forwards a message once, and only after this object or another has verified its
//    signature.
// 2. A publisher receives its own message back as the acknowledgement.
// 3. An idle object sends immediately. A busy one pauses between writes, and batches whatever
//    arrives in the meantime.
// 4. Messages are never written to storage. Only the shape of the tree is.
// 5. A subscriber either receives every reliable message, or receives a `missed` frame. That frame
//    is sent when a replay does not cover the subscriber's absence, when the subscriber reads too
//    slowly, and when a call between objects has failed.
// 6. A crash may lose messages, so after a crash the object reports a loss to the whole tree.
//    crash-detector.ts explains how it notices one.

import type { Machine } from '../../core/base/machine-interface.ts'
import { ROOT } from '../address.ts'
import type { Certificate, TopicMessage } from '../message.ts'
import { Admission } from './admission.ts'
import { Batcher } from './batcher.ts'
import { CertificateCache } from './certificate-cache.ts'
import { CrashDetector } from './crash-detector.ts'
import type { RelaySettings } from './limits.ts'
import { OutgoingCalls } from './outgoing-calls.ts'
import { Placement, type PlacementRequest } from './placement.ts'
import { type LogSnapshot, ReplayLog } from './replay-log.ts'
import { SavedLog } from './saved-log.ts'
import { SubscriberFrames } from './subscriber-frames.ts'
import { Subscribers } from './subscribers.ts'
import { type StoredTree, type Tally, Tree } from './tree.ts'
import { TreeRow } from './tree-row.ts'
import type {
  CachedCertificate,
  Origin,
  QueuedMessage,
  Redirect,
  RelayAttachment,
  RelayCall,
  RelayEffect,
  RelayInput,
  Subscriber,
} from './types.ts'

type JoinInput<Socket> = Extract<RelayInput<Socket>, { kind: 'join' }>

export interface RelayOptions<Socket> {
  readonly node: string
  readonly nowMs: number
  readonly settings: RelaySettings
  /** Returns the number of bytes in a socket's send buffer. */
  readonly unreadBytes: (socket: Socket) => number
  /** The sockets and the stored row that survived hibernation. */
  readonly attachments?: Iterable<readonly [Socket, RelayAttachment]>
  readonly stored?: StoredTree | undefined
}

export class Relay<Socket> implements Machine<RelayInput<Socket>, RelayEffect<Socket>> {
  readonly tree: Tree
  readonly #treeRow: TreeRow
  readonly #placement: Placement<Socket>
  readonly #subscribers: Subscribers<Socket>
  readonly #subscriberFrames: SubscriberFrames<Socket>
  readonly #admission: Admission
  readonly #batcher: Batcher
  readonly #certificates = new CertificateCache()
  /** Recent messages, for subscribers that reconnect. */
  readonly #log = new ReplayLog()
  readonly #savedLog: SavedLog<Socket>
  readonly #calls: OutgoingCalls
  readonly #crashDetector: CrashDetector
  /**
   * True if the last input asked the host to verify a message. `needsAlarm` counts that message
   * already, so that the alarm is stored before the publisher receives its acknowledgement.
   */
  #isVerifying = false
  #messageCount = 0
  #effects: RelayEffect<Socket>[] = []

  constructor(options: RelayOptions<Socket>) {
    const { node, nowMs, settings, unreadBytes, attachments = [], stored } = options
    const emit = (effect: RelayEffect<Socket>) => this.#effects.push(effect)

    this.#admission = new Admission(settings, this.#certificates, this.#log)
    this.#batcher = new Batcher(settings)
    this.#subscribers = new Subscribers({
      unreadBytes,
      emit,
      onRemoved: (subscriber) => this.#savedLog.onSubscriberLeft(subscriber),
    })

    this.#savedLog = new SavedLog(this.#log, this.#subscribers.all, this.#certificates, emit)

    // After hibernation, the sockets' attachments give us back the log and the certificates.
    for (const [socket, attachment] of attachments) {
      this.#subscribers.add(socket, attachment.subscriber)
      this.#savedLog.restore(socket, attachment)
    }

    this.tree = new Tree(node, this.subscribers.size, settings.TOPIC_SOCKETS_MAX, stored)
    this.#treeRow = new TreeRow(stored)
    this.#calls = new OutgoingCalls({
      tree: this.tree,
      log: this.#log,
      certificates: this.#certificates,
      emit: (to, call) => this.#effects.push({ kind: 'call', to, call }),
    })

    this.#placement = new Placement({
      tree: this.tree,
      settings,
      subscribers: this.#subscribers,
      onNewChild: (child) => this.#calls.addNewChild(child),
      onNewRegion: (region) => this.#disconnectSubscribers(region),
    })

    this.#subscriberFrames = new SubscriberFrames<Socket>({
      tree: this.tree,
      subscribers: this.#subscribers,
      admission: this.#admission,
      certificates: this.#certificates,
      log: this.#log,
      savedLog: this.#savedLog,
      emit,
    })

    this.#crashDetector = new CrashDetector({
      wasActive: stored?.isActive ?? false,
      hasSockets: this.subscribers.size > 0,
    })

    this.#updateLogCompleteness(nowMs)
  }

  /**
   * True if a crash now could lose messages that other objects need. The host then sets an alarm
   * that restarts the object, because there is no guarantee that a subscriber will reconnect to it.
   */
  get needsAlarm(): boolean {
    const hasMessages = this.#isVerifying || this.#batcher.hasMessages
    const isNeededByOthers = hasMessages && this.tree.hasOtherObjects
    const hasUnfinishedCalls = this.#calls.hasPendingReliableCalls || this.#calls.hasLossNotices

    return this.#crashDetector.isActive && (isNeededByOthers || hasUnfinishedCalls)
  }

  get subscribers(): ReadonlyMap<Socket, Subscriber> {
    return this.#subscribers.all
  }

  /** The number of messages relayed since the object woke. */
  get messageCount(): number {
    return this.#messageCount
  }

  get wakeAtMs(): number | undefined {
    return this.#batcher.hasMessages ? this.#batcher.pausedUntilMs : this.#calls.wakeAtMs
  }

  receive(input: RelayInput<Socket>, nowMs: number): readonly RelayEffect<Socket>[] {
    const wasEmpty = this.tree.isEmpty

    // Only the first input after a start can reveal a crash. A crash closes all sockets, so if that
    // input is the closing of a socket, the object was only hibernating.
    const hasCrashed = this.#crashDetector.detectCrash({ isSocketClosing: input.kind === 'leave' })
    if (hasCrashed) {
      this.#reportLoss(undefined, nowMs)
    }

    this.#handle(input, nowMs)

    if (this.#shouldFlush(input, nowMs)) {
      this.#flush(input, nowMs)
    }

    this.#updateTreeSize()

    // Our subtree may have gained its first subscriber, or lost its last one.
    if (wasEmpty !== this.tree.isEmpty) {
      // A new subscriber expects the messages since its welcome, which was sent a moment ago.
      const sinceMs = input.kind === 'join' ? input.subscriber.joinedAtMs : nowMs
      this.#updateLogCompleteness(sinceMs)
    }

    this.#persist(nowMs)

    const effects = this.#effects
    this.#effects = []
    this.#isVerifying = effects.some(({ kind }) => kind === 'verifyMessage')

    return effects
  }

  #handle(input: RelayInput<Socket>, nowMs: number): void {
    switch (input.kind) {
      case 'join':
        return this.#onJoin(input)

      case 'leave':
        return this.#onLeave(input.socket, input.attachment, nowMs)

      case 'frame':
        return this.#subscriberFrames.onFrame(input, nowMs)

      case 'certificateVerified':
        return this.#subscriberFrames.acceptCertificate(input.socket, input.certificate)

      case 'messageVerified':
        return this.#enqueueVerified(input.message, input.certificate, nowMs)

      case 'call':
        return this.#onCall(input.call, nowMs)

      case 'reply':
        return this.#calls.onReply(input, nowMs)
    }
  }

  // ---- subscribers that join and leave ----------------------------------------------------------

  /**
   * Places a new subscriber. Returns undefined if it may join here, and otherwise the node that now
   * expects it. Dispatch `wake` after a redirect, so that the other node is told.
   */
  placeSubscriber(request: PlacementRequest, nowMs: number): Redirect | undefined {
    return this.#placement.place(request, nowMs)
  }

  #onJoin({ socket, subscriber, outside }: JoinInput<Socket>): void {
    this.#subscribers.add(socket, subscriber)
    this.#updateTreeSize()

    // If our parent has redirected the subscriber here, it has counted those outside our subtree.
    if (outside !== undefined) {
      this.tree.setOutsideSize(outside)
    }

    this.#subscribers.write(socket, [{ kind: 'size', size: this.tree.topicSize }])
    this.#subscriberFrames.sendGroups(socket, subscriber)
  }

  /**
   * Makes the subscribers of one region, or all subscribers, reconnect. The object that they
   * reconnect to replays any messages that they miss in the meantime.
   */
  #disconnectSubscribers(region?: string): void {
    for (const [socket, subscriber] of this.subscribers) {
      if (region === undefined || subscriber.region === region) {
        this.#subscribers.remove(socket, 'edge-busy')
      }
    }
  }

  #onLeave(socket: Socket, attachment: RelayAttachment | undefined, nowMs: number): void {
    // If the close event woke the object, the constructor did not see this socket.
    const wasWokenByClose = attachment !== undefined && !this.subscribers.has(socket)
    if (wasWokenByClose) {
      this.#rescueAttachment(socket, attachment, nowMs)
    } else {
      this.#subscribers.remove(socket)
    }
  }

  #updateTreeSize(): void {
    this.tree.setLocalSize(this.subscribers.size)
  }

  // ---- calls from other objects -----------------------------------------------------------------

  /** Returns our counts of subscribers and objects, as the reply to a call after `receive`. */
  replyTo({ from }: RelayCall, nowMs: number): Tally {
    return this.tree.takeTallyFor(from, nowMs)
  }

  /** Handles the counts, messages, loss notice and log that another object has sent. */
  #onCall(call: RelayCall, nowMs: number): void {
    this.tree.onTallyReceived(call.from, call, nowMs)

    // `mustMerge` means that our parent has room for our subscribers, so they should move there.
    const isOnlyObjectInSubtree = this.tree.subtreeObjects === 1
    if (call.mustMerge && isOnlyObjectInSubtree) {
      this.#disconnectSubscribers()
    }

    const certificates = new Map<string, CachedCertificate>()
    for (const certificate of call.certificates) {
      certificates.set(certificate.id, this.#certificates.getOrAdd(certificate))
    }

    if (call.hasLost) {
      this.#reportLoss(call, nowMs)
    }

    for (const message of call.messages) {
      // A duplicate means that the caller timed out and retried.
      if (this.#log.has(message.id)) {
        this.#crashDetector.onRetriedCall()
      }

      this.#admission.chargeForwarded(message, nowMs)

      // A call always carries the certificates of its messages.
      const cached = certificates.get(message.certificateId) as CachedCertificate
      this.#enqueue({ message, cached, origin: call }, nowMs)
    }

    // Restore the log last, because it contains this call's messages, which would otherwise count
    // as duplicates.
    if (call.log !== undefined) {
      this.#adoptParentLog(call.log)
    }
  }

  #adoptParentLog(log: LogSnapshot): void {
    // Messages have been bypassing this empty object, so only the caller's log says how far back
    // ours is complete.
    if (this.tree.isEmpty) {
      this.#log.markIncomplete()
    }

    this.#log.restore(log)
    this.#savedLog.markOutdated()
  }

  // ---- sending messages -------------------------------------------------------------------------

  /** Queues a message that one of our own subscribers has sent. */
  #enqueueVerified(message: TopicMessage, certificate: Certificate, nowMs: number): void {
    const cached = this.#certificates.getOrAdd(certificate)
    this.#enqueue({ message, cached, origin: undefined }, nowMs)
  }

  /** Logs a message and queues it for the next flush, unless it is a duplicate. */
  #enqueue(queued: QueuedMessage, nowMs: number): void {
    const { message } = queued
    if (this.#log.has(message.id)) {
      return
    }

    this.#log.add(message, nowMs)
    if (message.isReliable) {
      this.#savedLog.markOutdated()
    }

    this.#batcher.add(queued)
    this.#messageCount++
  }

  #shouldFlush(input: RelayInput<Socket>, nowMs: number): boolean {
    // A subscriber sends `sweep` only to wake this object, so that it removes silent subscribers.
    // The first flush after hibernation wakes the whole tree, so we avoid it if nothing happened.
    const isSweep = input.kind === 'frame' && input.frame.kind === 'sweep'
    if (isSweep && this.#effects.length === 0) {
      return false
    }

    const isPaused = this.#batcher.hasMessages && nowMs < this.#batcher.pausedUntilMs
    return !isPaused
  }

  /** Sends the queued messages to other objects and to our subscribers, and starts a pause. */
  #flush(cause: RelayInput<Socket>, nowMs: number): void {
    const batch = this.#batcher.takeBatch()
    this.#updateTreeSize()

    const calls = this.#calls.send(batch, cause, nowMs)
    const frames = this.#batcher.buildFrames(batch, this.tree.topicSize, nowMs)
    if (frames.length > 0) {
      this.#subscribers.writeAll(frames)
    }

    const sockets = this.subscribers.size
    if (batch.length > 0 && sockets > 0) {
      this.#batcher.pause({ sockets, calls }, nowMs)
    }
  }

  // ---- surviving hibernation and crashes --------------------------------------------------------

  /** Saves what the object needs after hibernation or a crash, if that has changed. */
  #persist(nowMs: number): void {
    const { hasMessages } = this.#batcher

    // While messages are queued, the object cannot hibernate, so the log need not be saved yet.
    if (!hasMessages) {
      this.#savedLog.saveIfOutdated(nowMs)
    }

    this.#crashDetector.update({
      hasSubscribers: this.subscribers.size > 0,
      hasLossNotices: this.#calls.hasLossNotices,
      isForwarding: hasMessages || this.#calls.hasPendingReliableCalls,
    })

    // The row comes first among the effects, so that it is stored before anything is sent.
    const row = this.tree.toRow({ isActive: this.#crashDetector.isActive })
    const saveTree = this.#treeRow.update(row)
    if (saveTree !== undefined) {
      this.#effects.unshift(saveTree)
    }
  }

  /** Recovers the log and certificates from a closed socket, and has them saved on another one. */
  #rescueAttachment(socket: Socket, attachment: RelayAttachment, nowMs: number): void {
    this.#savedLog.restore(socket, attachment)
    this.#savedLog.onSubscriberLeft(attachment.subscriber)

    if (attachment.logBackup !== undefined) {
      this.#updateLogCompleteness(nowMs)
    }
  }

  /**
   * Updates the time since which our log has every message. All messages pass through the root, but
   * they bypass a child that has no subscribers, so the log of such a child counts as incomplete.
   */
  #updateLogCompleteness(sinceMs: number): void {
    const isBypassed = this.tree.node !== ROOT && this.tree.isEmpty
    if (isBypassed) {
      this.#log.markIncomplete()
    } else {
      this.#log.markCompleteSince(sinceMs)
    }
  }

  /**
   * Notifies every subscriber and object that would have received the lost messages through this
   * object. `origin` is undefined if this object itself crashed.
   */
  #reportLoss(origin: Origin | undefined, nowMs: number): void {
    this.#log.markLossBefore(nowMs)
    this.#savedLog.markOutdated()
    this.#subscribers.writeAll([{ kind: 'missed' }])

    for (const node of this.tree.nextHops(origin?.from, origin?.regions ?? [])) {
      this.#calls.addLossNotice(node, nowMs)
    }
  }
}
