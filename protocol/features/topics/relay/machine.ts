// The state machine of one relay object, hosted by durable-objects/features/topics/topic-relay.ts.
// It admits messages, forwards them to the other nodes of the topic's tree, and writes them to its
// subscribers' sockets.
//
// When the object hibernates, it loses everything except one stored row, which holds its place in
// the tree, and the attachment that Cloudflare keeps with each socket.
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
// 6. A crash may lose messages, so after a crash the object reports a loss to the whole tree. While
//    a crash could lose any, the object is *active*, and its row says so. Hibernation keeps an
//    object's sockets, and a crash closes them. An object that starts with such a row but without
//    sockets has therefore crashed, unless it was woken by the closing of its last socket.

import type { Machine } from '../../../core/base/machine-interface.ts'
import { ROOT } from '../address.ts'
import type { TopicFrame } from '../frames.ts'
import { CERTIFICATE_LIFETIME_MS, groupCount, SMALL_TOPIC_BELOW } from '../limits.ts'
import { CERTIFICATE_BYTES, type Certificate, type TopicMessage } from '../message.ts'
import { Admission } from './admission.ts'
import { CertificateCache } from './certificate-cache.ts'
import type { RelaySettings } from './limits.ts'
import { OutgoingCalls } from './outgoing-calls.ts'
import { ReplayLog, SavedLog } from './replay-log.ts'
import { Subscribers } from './subscribers.ts'
import {
  hasDrifted,
  type PlacementRequest,
  type Redirect,
  type StoredTree,
  type Tally,
  Tree,
} from './tree.ts'
import type {
  CachedCertificate,
  LogSnapshot,
  Origin,
  QueuedMessage,
  RelayAttachment,
  RelayCall,
  RelayEffect,
  RelayInput,
  Subscriber,
} from './types.ts'

/** A busy object extends its batching pause by this much for each call to another object. */
const CALL_PAUSE_MS = 1
/**
 * A certificate younger than this is pushed to all subscribers before its first message. Older
 * certificates are sent on request.
 */
const NEW_CERTIFICATE_MS = 10_000

type JoinInput<Socket> = Extract<RelayInput<Socket>, { kind: 'join' }>
type FrameInput<Socket> = Extract<RelayInput<Socket>, { kind: 'frame' }>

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
  readonly #settings: RelaySettings
  readonly #subscribers: Subscribers<Socket>
  readonly #admission: Admission
  readonly #certificates = new CertificateCache()
  /** Recent messages, for subscribers that reconnect. */
  readonly #log = new ReplayLog()
  readonly #savedLog: SavedLog<Socket>
  readonly #calls: OutgoingCalls
  /** The verified messages that wait for the next flush. */
  #queue: QueuedMessage[] = []
  /** Until this time, new messages wait, so that they share one write. */
  #pausedUntilMs = 0
  /** The topic's size as we last announced it to our subscribers. */
  #announcedSize: number | undefined
  #isActive: boolean
  /** True if the object started active but without sockets, and has had no input since. */
  #mayHaveCrashed: boolean
  /**
   * True if the last input asked the host to verify a message. `needsAlarm` counts that message
   * already, so that the alarm is stored before the publisher receives its acknowledgement.
   */
  #isVerifying = false
  #messageCount = 0
  #effects: RelayEffect<Socket>[] = []
  readonly #emit = (effect: RelayEffect<Socket>): void => {
    this.#effects.push(effect)
  }

  constructor(options: RelayOptions<Socket>) {
    const { node, nowMs, settings, unreadBytes, attachments = [], stored } = options
    const emit = this.#emit

    this.#settings = settings
    this.#admission = new Admission(settings, this.#certificates, this.#log)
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

    this.tree = new Tree(node, this.subscribers.size, settings, stored)
    this.#calls = new OutgoingCalls(this.tree, this.#log, this.#certificates, (to, call) =>
      emit({ kind: 'call', to, call }),
    )

    this.#isActive = stored?.isActive ?? false
    this.#mayHaveCrashed = this.#isActive && this.subscribers.size === 0
    this.#updateLogCompleteness(nowMs)
  }

  /**
   * True if a crash now could lose messages that other objects need. The host then sets an alarm
   * that restarts the object, because there is no guarantee that a subscriber will reconnect to it.
   */
  get needsAlarm(): boolean {
    const hasMessages = this.#isVerifying || this.#queue.length > 0
    const isNeededByOthers = hasMessages && this.tree.hasOtherObjects
    const hasUnfinishedCalls = this.#calls.hasPendingReliableCalls || this.#calls.hasLossNotices

    return this.#isActive && (isNeededByOthers || hasUnfinishedCalls)
  }

  get subscribers(): ReadonlyMap<Socket, Subscriber> {
    return this.#subscribers.all
  }

  /** The number of messages relayed since the object woke. */
  get messageCount(): number {
    return this.#messageCount
  }

  get wakeAtMs(): number | undefined {
    return this.#queue.length > 0 ? this.#pausedUntilMs : this.#calls.wakeAtMs
  }

  receive(input: RelayInput<Socket>, nowMs: number): readonly RelayEffect<Socket>[] {
    const wasEmpty = this.tree.isEmpty

    // Only the first input after a start can reveal a crash. A crash closes all sockets, so if that
    // input is the closing of a socket, the object was only hibernating.
    if (this.#mayHaveCrashed && input.kind !== 'leave') {
      this.#reportLoss(undefined, nowMs)
    }

    this.#mayHaveCrashed = false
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
        return this.#onFrame(input, nowMs)

      case 'certificateVerified':
        return this.#acceptCertificate(input.socket, input.certificate)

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
    const placement = this.tree.placeSubscriber(request, this.#subscribers, nowMs)

    // Our own subscribers from that region move to its new object.
    if (placement?.isNewRegion) {
      this.#disconnectSubscribers(placement.redirect.node)
    }

    if (placement?.isFirstInChild) {
      this.#calls.addNewChild(placement.redirect.node)
    }

    return placement?.redirect
  }

  #onJoin({ socket, subscriber, outside }: JoinInput<Socket>): void {
    this.#subscribers.add(socket, subscriber)
    this.#updateTreeSize()

    // If our parent has redirected the subscriber here, it has counted those outside our subtree.
    if (outside !== undefined) {
      this.tree.setOutsideSize(outside)
    }

    this.#subscribers.write(socket, [{ kind: 'size', size: this.tree.topicSize }])
    this.#sendGroups(socket, subscriber)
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

  // ---- frames from subscribers ------------------------------------------------------------------

  /** Charges a subscriber's frame to the socket's rate limit, and handles it. */
  #onFrame({ socket, frame, maySend }: FrameInput<Socket>, nowMs: number): void {
    const subscriber = this.subscribers.get(socket)
    if (subscriber === undefined) {
      return
    }

    if (!this.#admission.tryChargeFrame(subscriber, frame, nowMs)) {
      return this.#subscribers.remove(socket, 'flooding')
    }

    switch (frame.kind) {
      case 'message': {
        const { message } = frame
        const decision = this.#admission.decide({ subscriber, message, maySend }, nowMs)
        if (decision.kind === 'reply') {
          return this.#subscribers.write(socket, [decision.frame])
        }

        const { certificate } = decision
        return this.#emit({ kind: 'verifyMessage', socket, certificate, message })
      }

      case 'certificate':
        return this.#onCertificate(socket, frame.certificate, { maySend })

      case 'wantCertificate': {
        const certificate = this.#certificates.get(frame.certificateId)?.certificate
        if (certificate !== undefined) {
          this.#subscribers.write(socket, [{ kind: 'certificate', certificate }])
        }
        return
      }

      case 'wantGroups':
        return this.#sendGroups(socket, subscriber)

      case 'resume':
        return this.#replay(socket, frame.sinceMs, nowMs)

      case 'sweep':
        return // The host looks for silent sockets before it dispatches any frame.

      default:
        return this.#subscribers.remove(socket, 'unexpected')
    }
  }

  #onCertificate(
    socket: Socket,
    certificate: Certificate,
    { maySend }: { maySend: boolean },
  ): void {
    // A read-only subscriber may submit a neighbour's certificate, but not its own.
    const isOwn = certificate.peer === this.subscribers.get(socket)?.peer
    if (isOwn && !maySend) {
      return
    }

    if (this.#certificates.isVerified(certificate)) {
      this.#acceptCertificate(socket, certificate)
    } else {
      this.#emit({ kind: 'verifyCertificate', socket, certificate })
    }
  }

  /**
   * Caches a verified certificate. If it is the subscriber's own, it is also saved on the socket.
   */
  #acceptCertificate(socket: Socket, certificate: Certificate): void {
    this.#certificates.replace(certificate)

    const subscriber = this.subscribers.get(socket)
    if (subscriber?.peer !== certificate.peer) {
      return
    }

    subscriber.certificate = certificate
    this.#savedLog.saveSubscriber(socket, subscriber)

    // An endorsement makes a certificate longer. We send it back, so that the publisher can present
    // it to other peers that request it.
    const isEndorsed = certificate.bytes.length > CERTIFICATE_BYTES
    if (isEndorsed) {
      this.#subscribers.write(socket, [{ kind: 'certificate', certificate }])
    }
  }

  /** Asks the host to tell a subscriber in which groups it meets other subscribers. */
  #sendGroups(socket: Socket, { peer }: Subscriber): void {
    this.#emit({ kind: 'sendGroups', socket, peer, count: groupCount(this.tree.topicSize) })
  }

  /**
   * Sends a subscriber what it has missed since `sinceMs`, followed by `missed` if the log has
   * gaps.
   */
  #replay(socket: Socket, sinceMs: number, nowMs: number): void {
    const frames = this.#log
      .since(sinceMs, nowMs)
      .map((message): TopicFrame => ({ kind: 'message', message }))

    if (!this.#log.covers(sinceMs, nowMs)) {
      frames.push({ kind: 'missed' })
    }

    this.#subscribers.write(socket, [...frames, { kind: 'replayed' }])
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
      // A duplicate means that the caller has timed out and retried. It retries only once, so from
      // now on we must notice for ourselves if a crash loses its messages.
      if (this.#log.has(message.id)) {
        this.#isActive = true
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

    this.#queue.push(queued)
    this.#messageCount++
  }

  #shouldFlush(input: RelayInput<Socket>, nowMs: number): boolean {
    // A subscriber sends `sweep` only to wake this object, so that it removes silent subscribers.
    // The first flush after hibernation wakes the whole tree, so we avoid it if nothing happened.
    const isSweep = input.kind === 'frame' && input.frame.kind === 'sweep'
    if (isSweep && this.#effects.length === 0) {
      return false
    }

    const isPaused = this.#queue.length > 0 && nowMs < this.#pausedUntilMs
    return !isPaused
  }

  /** Sends the queued messages to other objects and to our subscribers, and starts a pause. */
  #flush(cause: RelayInput<Socket>, nowMs: number): void {
    const batch = this.#queue
    this.#queue = []
    this.#updateTreeSize()

    const calls = this.#calls.send(batch, cause, nowMs)
    const frames = this.#buildFrames(batch, this.tree.topicSize, nowMs)
    if (frames.length > 0) {
      this.#subscribers.writeAll(frames)
    }

    // The more sockets and objects a batch had to reach, the longer we collect the next one.
    const sockets = this.subscribers.size
    if (batch.length > 0 && sockets > 0) {
      const socketsMs = (sockets * this.#settings.TOPIC_PAUSE_MICROSECONDS) / 1_000
      this.#pausedUntilMs = nowMs + socketsMs + calls * CALL_PAUSE_MS
    }
  }

  /**
   * Returns the frames to write to all subscribers: the messages, preceded by the topic's size and
   * by new certificates where necessary. That size and those certificates then count as announced.
   */
  #buildFrames(batch: readonly QueuedMessage[], topicSize: number, nowMs: number): TopicFrame[] {
    const frames: TopicFrame[] = []

    if (this.#shouldAnnounceSize(topicSize, batch)) {
      frames.push({ kind: 'size', size: topicSize })
      this.#announcedSize = topicSize
    }

    for (const { message, cached } of batch) {
      if (isCertificateNew(cached.certificate, nowMs) && !cached.isAnnounced) {
        frames.push({ kind: 'certificate', certificate: cached.certificate })
      }

      cached.isAnnounced = true
      frames.push({ kind: 'message', message })
    }

    return frames
  }

  #shouldAnnounceSize(topicSize: number, batch: readonly QueuedMessage[]): boolean {
    // Any change is announced if we write to the sockets anyway, or if there are few of them.
    if (batch.length > 0 || topicSize <= SMALL_TOPIC_BELOW) {
      return topicSize !== this.#announcedSize
    }

    // Otherwise only a substantial change is worth a write to every socket.
    return hasDrifted(topicSize, this.#announcedSize)
  }

  // ---- surviving hibernation and crashes --------------------------------------------------------

  /** Saves what the object needs after hibernation or a crash, if that has changed. */
  #persist(nowMs: number): void {
    const hasMessages = this.#queue.length > 0

    // While messages are queued, the object cannot hibernate, so the log need not be saved yet.
    if (!hasMessages) {
      this.#savedLog.saveIfOutdated(nowMs)
    }

    // Forwarding alone does not make us active: if we crash, the object that passed us the messages
    // sees its call fail, and retries. But once active, we stay so until the forwarding is done.
    const isForwarding = hasMessages || this.#calls.hasPendingReliableCalls
    this.#isActive =
      this.subscribers.size > 0 || this.#calls.hasLossNotices || (this.#isActive && isForwarding)

    // The row comes first among the effects, so that it is stored before anything is sent.
    const saveTree = this.tree.updateRow({ isActive: this.#isActive })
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

function isCertificateNew(certificate: { readonly expiresAtMs: number }, nowMs: number): boolean {
  const createdAtMs = certificate.expiresAtMs - CERTIFICATE_LIFETIME_MS
  return nowMs - createdAtMs < NEW_CERTIFICATE_MS
}
