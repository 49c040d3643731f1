// The state machine of one relay object. It admits messages, forwards them to other objects of the
// topic's tree (see tree.ts), and writes them to its subscribers' sockets.
//
// 1. An object forwards a message once, and only after this object or another has verified its
//    signature.
// 2. A publisher receives its own message back as the acknowledgement.
// 3. An idle object sends immediately. A busy one pauses between writes, and batches whatever
//    arrives in the meantime.
// 4. Messages are never written to storage. Only the shape of the tree is.
// 5. A subscriber either receives every reliable message, or receives a `missed` frame. That frame
//    is sent when a replay does not cover the subscriber's absence, when the subscriber reads too
//    slowly, and when a call between objects has failed.
// 6. A crash may lose messages, so after a crash the object reports a loss to the whole tree. The
//    object assumes that it crashed if it starts without sockets although its stored row marks it
//    as active. While it has anything to forward, it keeps an alarm set, so that it is restarted
//    even if no subscriber returns. An object without subscribers instead delays its reply to a
//    call until it has forwarded the messages, so that the caller notices a crash.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { equalBytes } from '../../core/base/bytes.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { type Rate, take } from '../../core/base/token-bucket.ts'
import { NEVER } from '../../core/base/units.ts'
import { ROOT } from '../address.ts'
import { FairRate } from '../fair-rate.ts'
import type { RefusalReason, TopicFrame } from '../frames.ts'
import { groupCount } from '../groups.ts'
import {
  costOf,
  isRelayable,
  PUBLISH_RATE,
  PUBLISHER_KEY_LIFETIME_MS,
  PUBLISHER_KEYS_MAX,
  SMALL_TOPIC_BELOW,
} from '../limits.ts'
import {
  messageTimeMs,
  PUBLISHER_KEY_BYTES,
  type PublisherKey,
  type TopicMessage,
} from '../message.ts'
import type { RelaySettings } from './limits.ts'
import { ReplayLog } from './replay-log.ts'
import { Subscribers } from './subscribers.ts'
import { hasDrifted, type StoredTree, type Tally, Tree } from './tree.ts'
import type {
  NewSubscriber,
  Redirect,
  RelayCall,
  RelayEffect,
  RelayInput,
  Subscriber,
} from './types.ts'

/** A busy object extends its batching pause by this much for each call to another object. */
const CALL_PAUSE_MS = 1
/** Interval between attempts to notify another object that messages for it were lost. */
const LOSS_NOTICE_EVERY_MS = 5_000
/**
 * How much of the replay log survives hibernation. A socket's attachment holds 16 KiB, and the keys
 * of the log's publishers need the rest.
 */
export const HIBERNATED_LOG_BYTES_MAX = 8 * 1_024
/**
 * Maximum combined size of the log and all publisher keys in one socket attachment. A subscriber
 * emits `missed` if it needs a key that did not fit.
 */
const ATTACHED_BYTES_MAX = 15 * 1_024
/** What the parsed fields of a publisher key add to its size in an attachment. */
const ATTACHED_KEY_FIELDS_BYTES = 160
/**
 * A publisher key younger than this is pushed to all subscribers before its first message. Older
 * keys are sent on request.
 */
const NEW_PUBLISHER_KEY_MS = 10_000
/**
 * The rate limit of one socket. An honest client stays below it even when it resends a burst.
 * Sockets that exceed it are closed with `flooding`.
 */
const SOCKET_RATE: Rate = { perSecond: 2 * PUBLISH_RATE.perSecond, burst: 5 * PUBLISH_RATE.burst }
/**
 * The rate-limit cost of frames other than messages. A new publisher key is expensive because it
 * evicts another one from a full cache.
 */
const FRAME_COST = {
  newPublisherKey: 50,
  publisherKey: 5,
  wantPublisherKey: 2,
  wantGroups: 100,
  resume: 300,
  other: 1,
} as const
export interface RelayOptions<Socket> {
  readonly node: string
  readonly nowMs: number
  readonly settings: RelaySettings
  /** Returns the number of bytes in a socket's send buffer. */
  readonly unreadBytes: (socket: Socket) => number
  /** The sockets and the stored row that survived hibernation. */
  readonly subscribers?: Iterable<readonly [Socket, Subscriber]>
  readonly stored?: StoredTree | undefined
}

interface KnownPublisherKey {
  readonly publisherKey: PublisherKey
  /** True once a message signed with this key has been written to the sockets. */
  isAnnounced: boolean
}

interface QueuedMessage {
  readonly message: TopicMessage
  readonly known: KnownPublisherKey
  /**
   * The object that sent us the message, and the regions to which that object has already forwarded
   * it.
   */
  readonly call: Pick<RelayCall, 'from' | 'regions'> | undefined
}

/** Returns true if subscribers would miss something if this call failed. */
function mustArrive({ hasLost, messages }: RelayCall): boolean {
  return hasLost || messages.some(({ isReliable }) => isReliable)
}

export class Relay<Socket> implements Machine<RelayInput<Socket>, RelayEffect<Socket>> {
  readonly tree: Tree
  /** The number of messages relayed since the object woke. */
  messages = 0
  readonly #settings: RelaySettings
  readonly #subscribers: Subscribers<Socket>
  readonly #rate: FairRate
  readonly #publisherKeys = new BoundedMap<string, KnownPublisherKey>(PUBLISHER_KEYS_MAX)
  readonly #log = new ReplayLog(NEVER)
  /** The socket whose attachment carries the log, and whether that copy is out of date. */
  #logHolder: Socket | undefined
  #hasLogChanged = false
  /** Children that still have to be sent our replay log. */
  readonly #newChildren = new Set<string>()
  /**
   * The objects that we still have to notify of lost messages, each with the time of our next
   * attempt.
   */
  readonly #lossNotices = new Map<string, number>()
  /** The number of pending calls whose failure would lose messages. */
  #openCalls = 0
  #isActive: boolean
  #hasCrashed: boolean
  #queue: QueuedMessage[] = []
  #pausedUntilMs = 0
  #announcedSize: number | undefined
  /**
   * True if the last input triggered a message verification. The host already sets the alarm at
   * that point, so that the alarm is stored before the publisher receives its acknowledgement.
   */
  #isVerifying = false
  #effects: RelayEffect<Socket>[] = []

  constructor(options: RelayOptions<Socket>) {
    const { node, nowMs, settings, unreadBytes, subscribers = [], stored } = options
    const perSecond = settings.TOPIC_MESSAGES_PER_SECOND
    this.#settings = settings
    this.#rate = new FairRate({ perSecond, burst: 2 * perSecond })
    this.#subscribers = new Subscribers(
      unreadBytes,
      (effect) => this.#effects.push(effect),
      ({ publisherKey }) => {
        // The subscriber's publisher key must move to the attachment that holds the log.
        this.#hasLogChanged ||= publisherKey !== undefined
      },
    )

    for (const [socket, subscriber] of subscribers) {
      this.#subscribers.add(socket, subscriber)
      this.#restore(subscriber)

      if (subscriber.log !== undefined) {
        this.#logHolder = socket
      }
    }

    this.tree = new Tree(node, this.subscribers.size, settings.TOPIC_SOCKETS_MAX, stored)
    this.#isActive = stored?.isActive ?? false
    this.#hasCrashed = this.#isActive && this.subscribers.size === 0
    this.#updateCompleteness(nowMs)
  }

  /**
   * True if a crash now could lose messages that other objects need. The host then sets an alarm
   * that restarts the object, because there is no guarantee that a subscriber will reconnect to it.
   */
  get needsAlarm(): boolean {
    const hasMessages = this.#isVerifying || this.#queue.length > 0
    const isNeededByOthers = hasMessages && this.tree.nextHops(undefined, []).length > 0
    const hasUnfinishedCalls = this.#openCalls > 0 || this.#lossNotices.size > 0

    return this.#isActive && (isNeededByOthers || hasUnfinishedCalls)
  }

  get subscribers(): ReadonlyMap<Socket, Subscriber> {
    return this.#subscribers.all
  }

  get wakeAtMs(): number | undefined {
    if (this.#queue.length > 0) {
      return this.#pausedUntilMs
    }

    return this.#lossNotices.size > 0 ? Math.min(...this.#lossNotices.values()) : undefined
  }

  /**
   * Returns the node to redirect a new subscriber to, or undefined if it may join here. Dispatch
   * `wake` after a redirect.
   */
  redirectFor(
    { region, redirect }: Pick<NewSubscriber, 'region' | 'redirect'>,
    nowMs: number,
  ): Redirect | undefined {
    const { tree } = this
    const { TOPIC_SOCKETS_MAX, TOPIC_REGION_MIN } = this.#settings
    const isFull = tree.localSize >= TOPIC_SOCKETS_MAX

    // The node that the Worker had cached may be full or empty by now. In that case the subscriber
    // starts again from the root, which keeps the tree shallow.
    if (tree.node !== ROOT && redirect === undefined) {
      return isFull || tree.localSize === 0 ? { node: ROOT } : undefined
    }

    // Once a topic is no longer small, the root sends subscribers to an object in their region.
    let node: string | undefined
    if (tree.node === ROOT && region !== '' && tree.size + 1 >= SMALL_TOPIC_BELOW) {
      const [firstSubscriber] = this.subscribers.values()
      const home = firstSubscriber?.region || undefined
      const isCrowded = isFull || this.#subscribers.inRegion(region) + 1 >= TOPIC_REGION_MIN
      node = tree.regionFor(region, home, isCrowded)
    }

    const startsNewRegion = node === region && !tree.regions.includes(region)
    if (startsNewRegion) {
      this.#evict(region)
    }

    if (isFull) {
      node ??= tree.childWithCapacity()
    }

    if (node === undefined) {
      return undefined
    }

    if (tree.isEmpty(node)) {
      this.#newChildren.add(node)
    }

    tree.expect(node, nowMs)
    return { node, outside: tree.tallyFor(node, nowMs).size }
  }

  /**
   * Makes the subscribers of one region, or all subscribers, reconnect. The object that they
   * reconnect to replays any messages that they miss in the meantime.
   */
  #evict(region?: string): void {
    for (const [socket, subscriber] of this.subscribers) {
      if (region === undefined || subscriber.region === region) {
        this.#subscribers.remove(socket, 'edge-busy')
      }
    }
  }

  /** Returns the reply to a call, after `receive` has handled it. */
  replyTo({ from }: RelayCall, nowMs: number): Tally {
    return this.tree.tallyFor(from, nowMs)
  }

  receive(input: RelayInput<Socket>, nowMs: number): readonly RelayEffect<Socket>[] {
    const wasEmpty = this.tree.isEmpty()

    // A close event means that a socket survived, so the object was hibernating and did not crash.
    if (this.#hasCrashed && input.kind !== 'leave') {
      this.#reportLoss(undefined, nowMs)
    }

    this.#hasCrashed = false
    this.#handle(input, nowMs)

    // The first flush after hibernation calls the neighbouring objects, so a sweep that changes
    // nothing would wake the whole tree.
    const isIdleSweep =
      input.kind === 'frame' && input.frame.kind === 'sweep' && this.#effects.length === 0
    const isPaused = this.#queue.length > 0 && nowMs < this.#pausedUntilMs
    if (!isIdleSweep && !isPaused) {
      this.#flush(input, nowMs)
    }

    this.#countSockets()

    if (wasEmpty !== this.tree.isEmpty()) {
      this.#updateCompleteness(input.kind === 'join' ? input.subscriber.joinedAtMs : nowMs)
    }

    if (this.#queue.length === 0) {
      this.#saveLog(nowMs)
    }

    const isForwarding = this.#isActive && (this.#queue.length > 0 || this.#openCalls > 0)
    this.#isActive = this.subscribers.size > 0 || this.#lossNotices.size > 0 || isForwarding

    const row = this.tree.changedRow(this.#isActive)
    if (row !== undefined) {
      this.#effects.unshift({ kind: 'store', ...row })
    }

    const effects = this.#effects
    this.#isVerifying = effects.some(
      (effect) => effect.kind === 'verify' && effect.message !== undefined,
    )
    this.#effects = []

    return effects
  }

  #handle(input: RelayInput<Socket>, nowMs: number): void {
    switch (input.kind) {
      case 'join':
        this.#subscribers.add(input.socket, input.subscriber)
        this.tree.outside = input.outside ?? this.tree.outside
        this.#countSockets()
        this.#subscribers.write(input.socket, [{ kind: 'size', size: this.tree.size }])

        return this.#sendGroups(input.socket, input.subscriber)

      case 'leave':
        return this.#onLeave(input.socket, input.attachment, nowMs)

      case 'frame':
        return this.#onFrame(input.socket, input.frame, input.maySend, nowMs)

      case 'verified':
        if (input.message === undefined) {
          return this.#acceptKey(input.socket, input.publisherKey)
        }
        return this.#enqueue(input.message, this.#cacheKey(input.publisherKey), undefined, nowMs)

      case 'call':
        return this.#onCall(input.call, nowMs)

      case 'reply':
        if (mustArrive(input.call)) {
          this.#openCalls--
        }

        if (input.tally === undefined) {
          return this.#callFailed(input.from, input.call, nowMs)
        }

        return this.tree.update(input.from, input.tally, nowMs)
    }
  }

  /**
   * If a close event woke the object, the socket is unknown here, so its state is recovered from
   * the attachment.
   */
  #onLeave(socket: Socket, attachment: Subscriber | undefined, nowMs: number): void {
    if (attachment === undefined || this.subscribers.has(socket)) {
      return this.#subscribers.remove(socket)
    }

    this.#restore(attachment)
    this.#hasLogChanged ||= attachment.log !== undefined || attachment.publisherKey !== undefined

    if (attachment.log !== undefined) {
      this.#updateCompleteness(nowMs)
    }
  }

  #callFailed(node: string, call: RelayCall, nowMs: number): void {
    this.tree.callFailed(node)
    if (mustArrive(call) && !this.#lossNotices.has(node)) {
      this.#lossNotices.set(node, nowMs + LOSS_NOTICE_EVERY_MS)
    }
  }

  /**
   * Every message passes through the root, but not through a child without subscribers. The log of
   * such a child therefore counts as incomplete.
   */
  #updateCompleteness(nowMs: number): void {
    const isBypassed = this.tree.node !== ROOT && this.tree.isEmpty()
    this.#log.completeSinceMs = isBypassed ? NEVER : Math.min(this.#log.completeSinceMs, nowMs)
  }

  #restore({ publisherKey, absentPublisherKeys = [], log }: Subscriber): void {
    const keys = publisherKey ? [publisherKey, ...absentPublisherKeys] : absentPublisherKeys
    for (const key of keys) {
      this.#cacheKey(key).isAnnounced = true
    }

    if (log !== undefined) {
      this.#log.restore(log)
    }
  }

  /**
   * Saves the log on a socket attachment, because attachments survive hibernation and cost nothing.
   * Saving is not needed while messages are queued, because the object cannot hibernate then.
   */
  #saveLog(nowMs: number): void {
    const hasHolder = this.#logHolder !== undefined && this.subscribers.has(this.#logHolder)
    if (hasHolder && !this.#hasLogChanged) {
      return
    }

    const socket = hasHolder ? this.#logHolder : this.subscribers.keys().next().value
    if (socket === undefined) {
      return
    }

    const subscriber = this.subscribers.get(socket) as Subscriber
    subscriber.log = this.#log.snapshot(nowMs, HIBERNATED_LOG_BYTES_MAX)

    const ownKeyBytes = (subscriber.publisherKey?.bytes.length ?? 0) + ATTACHED_KEY_FIELDS_BYTES
    const freeBytes = ATTACHED_BYTES_MAX - subscriber.log.bytes.length - ownKeyBytes
    subscriber.absentPublisherKeys = this.#absentPublisherKeys(freeBytes, nowMs)

    this.#logHolder = socket
    this.#hasLogChanged = false
    this.#effects.push({ kind: 'save', socket, subscriber })
  }

  /**
   * Returns the keys of recent publishers that are not connected to this object. These keys are
   * saved with the log, so that subscribers can still verify a replay after the object has
   * hibernated.
   */
  #absentPublisherKeys(bytesMax: number, nowMs: number): PublisherKey[] {
    const newestFirst = this.#log.since(0, nowMs).reverse()
    const absent = new Set(newestFirst.map(({ session }) => session))
    for (const { publisherKey } of this.subscribers.values()) {
      absent.delete(publisherKey?.session ?? '')
    }

    const publisherKeys = [...absent].flatMap(
      (session) => this.#publisherKeys.get(session)?.publisherKey ?? [],
    )

    let freeBytes = bytesMax
    return publisherKeys.filter(({ bytes }) => {
      freeBytes -= bytes.length + ATTACHED_KEY_FIELDS_BYTES
      return freeBytes >= 0
    })
  }

  #countSockets(): void {
    this.tree.localSize = this.subscribers.size
  }

  #onFrame(socket: Socket, frame: TopicFrame, maySend: boolean, nowMs: number): void {
    const subscriber = this.subscribers.get(socket)
    if (subscriber === undefined) {
      return
    }

    // The token bucket is not saved, because it refills before the object can hibernate.
    const paid = take(subscriber.paidUntilMs, SOCKET_RATE, this.#frameCost(frame), nowMs)
    if (!paid.ok) {
      return this.#subscribers.remove(socket, 'flooding')
    }

    subscriber.paidUntilMs = paid.paidUntilMs

    switch (frame.kind) {
      case 'message':
        return this.#publish(socket, subscriber, frame.message, maySend, nowMs)

      case 'publisherKey':
        if (!maySend && frame.publisherKey.peer === subscriber.peer) {
          return
        }

        if (this.#isVerified(frame.publisherKey)) {
          return this.#acceptKey(socket, frame.publisherKey)
        }

        this.#effects.push({ kind: 'verify', socket, publisherKey: frame.publisherKey })
        return

      case 'wantPublisherKey': {
        const publisherKey = this.#publisherKeys.get(frame.session)?.publisherKey
        if (publisherKey !== undefined) {
          this.#subscribers.write(socket, [{ kind: 'publisherKey', publisherKey }])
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

  #isVerified({ session, bytes }: PublisherKey): boolean {
    const known = this.#publisherKeys.get(session)
    return known !== undefined && equalBytes(known.publisherKey.bytes, bytes)
  }

  #frameCost(frame: TopicFrame): number {
    if (frame.kind === 'message') {
      return costOf(frame.message)
    }

    if (frame.kind === 'publisherKey' && !this.#isVerified(frame.publisherKey)) {
      return FRAME_COST.newPublisherKey
    }

    return FRAME_COST[frame.kind as keyof typeof FRAME_COST] ?? FRAME_COST.other
  }

  /**
   * Handles a published message. A subscriber, even one with read-only access, may also submit a
   * neighbour's message that did not reach a relay.
   */
  #publish(
    socket: Socket,
    subscriber: Subscriber,
    message: TopicMessage,
    maySend: boolean,
    nowMs: number,
  ): void {
    const { id, session } = message
    const refuse = (reason: RefusalReason, retryAfterMs = 0) =>
      this.#subscribers.write(socket, [{ kind: 'refused', id, reason, retryAfterMs }])

    const known = this.#publisherKeys.get(session)
    const mayBeOwn = known === undefined || known.publisherKey.peer === subscriber.peer
    if (!maySend && mayBeOwn) {
      return refuse('not-allowed')
    }

    if (this.#log.has(id)) {
      return this.#subscribers.write(socket, [{ kind: 'have', ids: [id] }])
    }

    // Check the timestamp before requesting the key. A closed edge never accepts the key of a
    // publisher whose clock is ahead, so that publisher must be told that its message is stale.
    const timeMs = messageTimeMs(id, nowMs)
    if (!isRelayable(timeMs, nowMs)) {
      return refuse('stale')
    }

    if (known === undefined) {
      return this.#subscribers.write(socket, [{ kind: 'wantPublisherKey', session }])
    }

    const { publisherKey, isAnnounced } = known
    const keyLifeLeftMs = publisherKey.expiresAtMs - timeMs
    if (keyLifeLeftMs < 0 || keyLifeLeftMs > PUBLISHER_KEY_LIFETIME_MS) {
      return refuse('stale')
    }

    // Forwarded messages have a separate rate limit, so that they cannot use up the subscriber's
    // own.
    const isOwn = publisherKey.peer === subscriber.peer
    const sender = isOwn ? subscriber.address : `${subscriber.address} for others`
    const cost = costOf(message) + (isAnnounced ? 0 : costOf(publisherKey))
    const waitMs = this.#rate.take(sender, message, cost, nowMs)
    if (waitMs > 0) {
      return refuse('rate-limited', waitMs)
    }

    this.#effects.push({ kind: 'verify', socket, publisherKey, message })
  }

  #acceptKey(socket: Socket, publisherKey: PublisherKey): void {
    const isAnnounced = this.#publisherKeys.get(publisherKey.session)?.isAnnounced ?? false
    this.#publisherKeys.set(publisherKey.session, { publisherKey, isAnnounced })

    const subscriber = this.subscribers.get(socket)
    if (subscriber?.peer !== publisherKey.peer) {
      return
    }

    subscriber.publisherKey = publisherKey

    // The new key needs space on the attachment, and may replace a key that logged messages still
    // need. Saving the log again solves both problems.
    subscriber.absentPublisherKeys = []
    this.#hasLogChanged = true

    // Return the endorsed key, so that the publisher can present it to neighbours that request it.
    if (publisherKey.bytes.length > PUBLISHER_KEY_BYTES) {
      this.#subscribers.write(socket, [{ kind: 'publisherKey', publisherKey }])
    }

    this.#effects.push({ kind: 'save', socket, subscriber })
  }

  #cacheKey(publisherKey: PublisherKey): KnownPublisherKey {
    const { session } = publisherKey
    const known = this.#publisherKeys.get(session) ?? { publisherKey, isAnnounced: false }
    this.#publisherKeys.set(session, known)

    return known
  }

  #onCall(call: RelayCall, nowMs: number): void {
    this.tree.update(call.from, call, nowMs)

    if (call.mustMerge && this.tree.objects === 1) {
      this.#evict()
    }

    const publisherKeys = new Map<string, KnownPublisherKey>()
    for (const publisherKey of call.publisherKeys) {
      publisherKeys.set(publisherKey.session, this.#cacheKey(publisherKey))
    }

    if (call.hasLost) {
      this.#reportLoss(call, nowMs)
    }

    for (const message of call.messages) {
      // A duplicate means that the caller timed out and retried. The caller will not retry again,
      // so this object marks itself as active in order to detect its own crash.
      this.#isActive ||= this.#log.has(message.id)
      this.#rate.count(message, costOf(message), nowMs)
      this.#enqueue(message, publisherKeys.get(message.session) as KnownPublisherKey, call, nowMs)
    }

    // Restore the log last, because it contains this call's messages, which would otherwise count
    // as duplicates.
    if (call.log === undefined) {
      return
    }

    if (this.tree.isEmpty()) {
      this.#log.completeSinceMs = NEVER
    }

    this.#log.restore(call.log)
    this.#hasLogChanged = true
  }

  /**
   * Notifies every subscriber and object that would have received the lost messages through this
   * object.
   */
  #reportLoss(call: RelayCall | undefined, nowMs: number): void {
    this.#log.completeSinceMs = Math.max(this.#log.completeSinceMs, nowMs)
    this.#hasLogChanged = true
    this.#subscribers.writeAll([{ kind: 'missed' }])

    for (const node of this.tree.nextHops(call?.from, call?.regions ?? [])) {
      this.#lossNotices.set(node, nowMs)
    }
  }

  #enqueue(
    message: TopicMessage,
    known: KnownPublisherKey,
    call: QueuedMessage['call'],
    nowMs: number,
  ): void {
    if (this.#log.has(message.id)) {
      return
    }

    this.#log.add(message, nowMs)
    this.#hasLogChanged ||= message.isReliable
    this.#queue.push({ message, known, call })
    this.messages++
  }

  /** Sends the queued messages to other objects and to our subscribers, and starts a pause. */
  #flush(cause: RelayInput<Socket>, nowMs: number): void {
    const queue = this.#queue
    this.#queue = []
    this.#countSockets()

    const calls = this.#callOthers(queue, cause, nowMs)
    const frames: TopicFrame[] = []

    // An exact size is sent along with messages, or if the topic is small. Otherwise only a
    // substantial change is worth a write to every socket.
    const { size } = this.tree
    const hasSizeChanged = size !== this.#announcedSize
    const needsExactSize = queue.length > 0 || size <= SMALL_TOPIC_BELOW
    const isSizeDue = needsExactSize ? hasSizeChanged : hasDrifted(size, this.#announcedSize)
    if (isSizeDue) {
      frames.push({ kind: 'size', size })
      this.#announcedSize = size
    }

    for (const { message, known } of queue) {
      const createdAtMs = known.publisherKey.expiresAtMs - PUBLISHER_KEY_LIFETIME_MS
      const isNew = createdAtMs > nowMs - NEW_PUBLISHER_KEY_MS
      if (isNew && !known.isAnnounced) {
        frames.push({ kind: 'publisherKey', publisherKey: known.publisherKey })
      }

      known.isAnnounced = true
      frames.push({ kind: 'message', message })
    }

    if (frames.length > 0) {
      this.#subscribers.writeAll(frames)
    }

    const pauseMs = (this.subscribers.size * this.#settings.TOPIC_PAUSE_MICROSECONDS) / 1_000
    if (queue.length > 0 && this.subscribers.size > 0) {
      this.#pausedUntilMs = nowMs + pauseMs + calls * CALL_PAUSE_MS
    }
  }

  /**
   * Forwards queued messages, counts and loss notices to other objects. Returns the number of calls
   * made.
   */
  #callOthers(queue: readonly QueuedMessage[], cause: RelayInput<Socket>, nowMs: number): number {
    const batches = this.#planCalls(queue, cause, nowMs)
    for (const [to, batch] of batches) {
      this.#call(to, batch, nowMs)
    }

    return batches.size
  }

  /** Returns the objects to call, each with its messages. Some calls carry no messages. */
  #planCalls(
    queue: readonly QueuedMessage[],
    cause: RelayInput<Socket>,
    nowMs: number,
  ): Map<string, QueuedMessage[]> {
    const batches = new Map<string, QueuedMessage[]>()
    const planCall = (node: string) => {
      const batch = batches.get(node) ?? []
      batches.set(node, batch)
      return batch
    }

    for (const queued of queue) {
      for (const node of this.tree.nextHops(queued.call?.from, queued.call?.regions ?? [])) {
        planCall(node).push(queued)
      }
    }

    // An object that has just called us needs no separate call, because our reply carries the
    // subscriber count. After a failed call, we wait for a later event before we send counts again.
    const hasFailed = cause.kind === 'reply' && cause.tally === undefined
    const caller = cause.kind === 'call' ? cause.call.from : undefined
    const outdated = hasFailed ? [] : this.tree.outdated(nowMs)
    for (const node of outdated) {
      if (node !== caller) {
        planCall(node)
      }
    }

    for (const [node, atMs] of this.#lossNotices) {
      if (atMs <= nowMs) {
        planCall(node)
      }
    }

    for (const node of this.#newChildren) {
      planCall(node)
    }

    return batches
  }

  #call(to: string, batch: readonly QueuedMessage[], nowMs: number): void {
    // A new child also gets our replay log, and the keys of the messages in it.
    const isNewChild = this.#newChildren.delete(to)
    const log = isNewChild ? this.#log.snapshot(nowMs) : undefined
    const logged = isNewChild ? this.#log.since(0, nowMs) : []
    const publisherKeys = new Set([
      ...logged.flatMap(({ session }) => this.#publisherKeys.get(session)?.publisherKey ?? []),
      ...batch.map(({ known }) => known.publisherKey),
    ])

    const messages = batch.map(({ message }) => message)
    const call = {
      ...this.tree.tallyFor(to, nowMs),
      from: this.tree.node,
      messages,
      publisherKeys: [...publisherKeys],
      mustMerge: messages.length > 0 && to === this.tree.childToMerge(nowMs),
      hasLost: this.#lossNotices.delete(to),
      log,
    }

    if (mustArrive(call)) {
      this.#openCalls++
    }

    this.#effects.push({ kind: 'call', to, call })
  }

  #sendGroups(socket: Socket, { peer }: Subscriber): void {
    this.#effects.push({ kind: 'sendGroups', socket, peer, count: groupCount(this.tree.size) })
  }

  #replay(socket: Socket, sinceMs: number, nowMs: number): void {
    const frames = this.#log
      .since(sinceMs, nowMs)
      .map((message): TopicFrame => ({ kind: 'message', message }))

    if (!this.#log.covers(sinceMs, nowMs)) {
      frames.push({ kind: 'missed' })
    }

    this.#subscribers.write(socket, [...frames, { kind: 'replayed' }])
  }
}
