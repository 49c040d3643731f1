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
import type { Region } from '../../core/edge/regions.ts'
import type { RefusalCode } from '../../core/wire/frame-registry.ts'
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
import { PUBLISHER_KEY_BYTES, type PublisherKey, type TopicMessage, timeOf } from '../message.ts'
import type { RelaySettings } from './limits.ts'
import { type LogSnapshot, ReplayLog } from './replay-log.ts'
import { hasDrifted, type StoredTree, type Tally, Tree } from './tree.ts'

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
/**
 * Thresholds for a socket's send buffer. Above `skipping`, low-priority and unreliable messages are
 * skipped. Above `closed`, the socket is closed with `slow-reader`.
 */
const UNREAD_BYTES = { skipping: 512 * 1_024, closed: 1_024 * 1_024 } as const

/** A subscriber that the Worker has admitted. */
export interface NewSubscriber {
  readonly peer: string
  readonly connectionId: string
  readonly region: Region | ''
  /** The pass that the Worker has just issued to this subscriber, or an empty string. */
  readonly pass: string
  /**
   * The redirect that led the subscriber here. It is absent if the Worker started at the root, or
   * at a node that it had cached.
   */
  readonly redirect?: Redirect | undefined
}

export interface Redirect {
  readonly node: string
  /**
   * The number of subscribers outside that node's subtree. Undefined if the Worker must start again
   * at the root.
   */
  readonly outside?: number
}

/** The per-subscriber state, which is stored in the socket's attachment. */
export interface Subscriber extends Pick<NewSubscriber, 'peer' | 'connectionId' | 'region'> {
  /** A keyed hash of the subscriber's IP address, or its peer id if per-address limits are off. */
  readonly address: string
  readonly joinedAtMs: number
  paidUntilMs: number
  /** The subscriber's verified publisher key, saved here so that it survives hibernation. */
  publisherKey?: PublisherKey
  /**
   * The newest part of the replay log. Each object saves this part on one of its sockets, so that
   * the log survives hibernation.
   */
  log?: LogSnapshot
  /**
   * The keys of logged messages whose publishers are not connected to this object. The socket that
   * holds the log stores as many of these keys as fit.
   */
  absentPublisherKeys?: readonly PublisherKey[]
}

/** A call from one relay object to another. */
export interface RelayCall extends Tally {
  readonly from: string
  readonly messages: readonly TopicMessage[]
  /**
   * The publisher keys of these messages. They are always included, because the receiver may have
   * lost its cache by hibernating.
   */
  readonly publisherKeys: readonly PublisherKey[]
  /**
   * True if the calling parent has capacity for all subscribers of the called child. The child then
   * disconnects them, so that they reconnect to the parent.
   */
  readonly mustMerge?: boolean
  /**
   * The caller's replay log. It is sent to a child that is getting its first subscriber, because
   * that subscriber may be reconnecting and need a replay.
   */
  readonly log?: LogSnapshot | undefined
  /**
   * True if earlier messages failed to reach the called object. The objects downstream of it have
   * then missed those messages too.
   */
  readonly hasLost?: boolean
}

interface Verification<Socket> {
  readonly socket: Socket
  readonly publisherKey: PublisherKey
  readonly message?: TopicMessage | undefined
}

export type RelayInput<Socket> =
  | {
      readonly kind: 'join'
      readonly socket: Socket
      readonly subscriber: Subscriber
      readonly outside?: number | undefined
    }
  | { readonly kind: 'leave'; readonly socket: Socket; readonly attachment?: Subscriber }
  | {
      readonly kind: 'frame'
      readonly socket: Socket
      readonly frame: TopicFrame
      readonly maySend: boolean
    }
  /**
   * The result of a `verify` effect. The host must hold back that socket's later frames until it
   * has dispatched this input.
   */
  | ({ readonly kind: 'verified' } & Verification<Socket>)
  | { readonly kind: 'call'; readonly call: RelayCall }
  /** The result of a `call` effect. `tally` is undefined if both the call and its retry failed. */
  | {
      readonly kind: 'reply'
      readonly from: string
      readonly call: RelayCall
      readonly tally: Tally | undefined
    }
  | { readonly kind: 'wake' }

export type RelayEffect<Socket> =
  | {
      readonly kind: 'write'
      readonly sockets: readonly Socket[]
      readonly frames: readonly TopicFrame[]
    }
  /**
   * Verify `message`, or the publisher key if there is no message. Close the socket if the
   * signature is invalid.
   */
  | ({ readonly kind: 'verify' } & Verification<Socket>)
  /** Assign the subscriber to two of the `count` groups, and send it their names. */
  | {
      readonly kind: 'sendGroups'
      readonly socket: Socket
      readonly peer: string
      readonly count: number
    }
  | { readonly kind: 'call'; readonly to: string; readonly call: RelayCall }
  | { readonly kind: 'save'; readonly socket: Socket; readonly subscriber: Subscriber }
  | { readonly kind: 'store'; readonly stored: StoredTree | undefined }
  | { readonly kind: 'close'; readonly socket: Socket; readonly code: RefusalCode }

/** Number of bytes that the object broadcasts between checks of all sockets' send buffers. */
const CHECK_EVERY_BYTES = 2 ** 15
/** The approximate size of a frame that holds neither a message nor a publisher key. */
const SMALL_FRAME_BYTES = 16

/**
 * The sockets of a relay object. A slow reader first loses its low-priority messages, and is
 * eventually disconnected.
 */
class Subscribers<Socket> {
  readonly all = new Map<Socket, Subscriber>()
  readonly #byConnection = new Map<string, Socket>()
  readonly #byRegion = new Map<string, number>()
  readonly #slow = new Set<Socket>()
  readonly #unreadBytes: (socket: Socket) => number
  readonly #emit: (effect: RelayEffect<Socket>) => void
  readonly #onRemove: (subscriber: Subscriber) => void
  #uncheckedBytes = CHECK_EVERY_BYTES

  constructor(
    unreadBytes: (socket: Socket) => number,
    emit: (effect: RelayEffect<Socket>) => void,
    onRemove: (subscriber: Subscriber) => void,
  ) {
    this.#onRemove = onRemove
    this.#unreadBytes = unreadBytes
    this.#emit = emit
  }

  inRegion(region: string): number {
    return this.#byRegion.get(region) ?? 0
  }

  /** Replaces any older socket with the same connection id. */
  add(socket: Socket, subscriber: Subscriber): void {
    const older = this.#byConnection.get(subscriber.connectionId)
    if (older !== undefined) {
      this.remove(older, 'superseded')
    }

    this.all.set(socket, subscriber)
    this.#byConnection.set(subscriber.connectionId, socket)
    this.#byRegion.set(subscriber.region, this.inRegion(subscriber.region) + 1)
  }

  remove(socket: Socket, code?: RefusalCode): void {
    const subscriber = this.all.get(socket)
    if (subscriber === undefined) {
      return
    }

    this.all.delete(socket)
    this.#slow.delete(socket)
    this.#byConnection.delete(subscriber.connectionId)
    this.#byRegion.set(subscriber.region, this.inRegion(subscriber.region) - 1)
    this.#onRemove(subscriber)

    if (code !== undefined) {
      this.#emit({ kind: 'close', socket, code })
    }
  }

  write(socket: Socket, frames: readonly TopicFrame[]): void {
    this.#check(socket)
    if (this.all.has(socket) && frames.length > 0) {
      this.#emit({ kind: 'write', sockets: [socket], frames })
    }
  }

  /**
   * Writes the frames to all subscribers. Slow readers are not sent low-priority or unreliable
   * messages. They receive `missed` if a skipped message was reliable.
   */
  writeAll(frames: readonly TopicFrame[]): void {
    const isDue = this.#uncheckedBytes >= CHECK_EVERY_BYTES
    for (const socket of isDue ? this.all.keys() : this.#slow) {
      this.#check(socket)
    }

    this.#uncheckedBytes = (isDue ? 0 : this.#uncheckedBytes) + bytesOf(frames)

    const sockets = [...this.all.keys()]
    if (this.#slow.size === 0) {
      return this.#emit({ kind: 'write', sockets, frames })
    }

    this.#emit({
      kind: 'write',
      sockets: sockets.filter((socket) => !this.#slow.has(socket)),
      frames,
    })

    const isSkipped = ({ isReliable, priority }: TopicMessage) => !isReliable || priority === 'low'
    const needed = frames.filter((frame) => frame.kind !== 'message' || !isSkipped(frame.message))

    if (
      frames.some(
        (frame) => frame.kind === 'message' && frame.message.isReliable && isSkipped(frame.message),
      )
    ) {
      needed.push({ kind: 'missed' })
    }

    if (needed.length > 0) {
      this.#emit({ kind: 'write', sockets: [...this.#slow], frames: needed })
    }
  }

  #check(socket: Socket): void {
    const bytes = this.#unreadBytes(socket)
    if (bytes > UNREAD_BYTES.closed) {
      this.remove(socket, 'slow-reader')
    } else if (bytes > UNREAD_BYTES.skipping && this.all.has(socket)) {
      this.#slow.add(socket)
    } else {
      this.#slow.delete(socket)
    }
  }
}

function bytesOf(frames: readonly TopicFrame[]): number {
  let bytes = 0
  for (const frame of frames) {
    if (frame.kind === 'message') {
      bytes += frame.message.bytes.length
    } else {
      bytes += frame.kind === 'publisherKey' ? frame.publisherKey.bytes.length : SMALL_FRAME_BYTES
    }
  }

  return bytes
}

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

interface Queued {
  readonly message: TopicMessage
  readonly known: KnownPublisherKey
  /**
   * The object that sent us the message, and the regions to which that object has already forwarded
   * it.
   */
  readonly call: Pick<RelayCall, 'from' | 'regions'> | undefined
}

const mustArrive = ({ hasLost, messages }: RelayCall) =>
  hasLost || messages.some(({ isReliable }) => isReliable)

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
  #queue: Queued[] = []
  #pausedUntilMs = 0
  #announcedSize: number | undefined
  /**
   * True if the last input triggered a message verification. The host already sets the alarm at
   * that point, so that the alarm is stored before the publisher receives its acknowledgement.
   */
  #isVerifying = false
  #effects: RelayEffect<Socket>[] = []

  constructor({
    node,
    nowMs,
    settings,
    unreadBytes,
    subscribers = [],
    stored,
  }: RelayOptions<Socket>) {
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
    return this.#isActive && (isNeededByOthers || this.#openCalls + this.#lossNotices.size > 0)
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

    let node: string | undefined
    if (tree.node === ROOT && region !== '' && tree.size + 1 >= SMALL_TOPIC_BELOW) {
      const home = this.subscribers.values().next().value?.region || undefined
      const isCrowded = isFull || this.#subscribers.inRegion(region) + 1 >= TOPIC_REGION_MIN
      node = tree.regionFor(region, home, isCrowded)
    }

    if (node === region && !tree.regions.includes(region)) {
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
      this.#lost(undefined, nowMs)
    }

    this.#hasCrashed = false
    this.#handle(input, nowMs)

    // The first flush after hibernation calls the neighbouring objects, so a sweep that changes
    // nothing would wake the whole tree.
    const isIdleSweep =
      input.kind === 'frame' && input.frame.kind === 'sweep' && this.#effects.length === 0
    if (!isIdleSweep && (this.#queue.length === 0 || nowMs >= this.#pausedUntilMs)) {
      this.#flush(input, nowMs)
    }

    this.#countSockets()

    if (wasEmpty !== this.tree.isEmpty()) {
      this.#updateCompleteness(input.kind === 'join' ? input.subscriber.joinedAtMs : nowMs)
    }

    if (this.#queue.length === 0) {
      this.#saveLog(nowMs)
    }

    const isForwarding = this.#isActive && this.#queue.length + this.#openCalls > 0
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
        return this.#leave(input.socket, input.attachment, nowMs)

      case 'frame':
        return this.#frame(input.socket, input.frame, input.maySend, nowMs)

      case 'verified':
        if (input.message === undefined) {
          return this.#acceptKey(input.socket, input.publisherKey)
        }
        return this.#enqueue(input.message, this.#cacheKey(input.publisherKey), undefined, nowMs)

      case 'call':
        return this.#called(input.call, nowMs)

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
  #leave(socket: Socket, attachment: Subscriber | undefined, nowMs: number): void {
    if (attachment === undefined || this.subscribers.has(socket)) {
      return this.#subscribers.remove(socket)
    }

    this.#restore(attachment)
    this.#hasLogChanged ||= (attachment.log ?? attachment.publisherKey) !== undefined

    if (attachment.log !== undefined) {
      this.#updateCompleteness(nowMs)
    }
  }

  #callFailed(node: string, call: RelayCall, nowMs: number): void {
    this.tree.callFailed(node)
    if (mustArrive(call)) {
      this.#lossNotices.set(node, this.#lossNotices.get(node) ?? nowMs + LOSS_NOTICE_EVERY_MS)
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
    for (const each of [publisherKey ?? [], absentPublisherKeys].flat()) {
      this.#cacheKey(each).isAnnounced = true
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

    const usedBytes =
      subscriber.log.bytes.length +
      (subscriber.publisherKey?.bytes.length ?? 0) +
      ATTACHED_KEY_FIELDS_BYTES
    subscriber.absentPublisherKeys = this.#absentPublisherKeys(
      ATTACHED_BYTES_MAX - usedBytes,
      nowMs,
    )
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
    const absent = new Set(
      this.#log
        .since(0, nowMs)
        .map(({ session }) => session)
        .reverse(),
    )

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

  #frame(socket: Socket, frame: TopicFrame, maySend: boolean, nowMs: number): void {
    const subscriber = this.subscribers.get(socket)
    if (subscriber === undefined) {
      return
    }

    // The token bucket is not saved, because it refills before the object can hibernate.
    const paid = take(subscriber.paidUntilMs, SOCKET_RATE, this.#costOf(frame), nowMs)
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
        return (
          publisherKey && this.#subscribers.write(socket, [{ kind: 'publisherKey', publisherKey }])
        )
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

  #costOf(frame: TopicFrame): number {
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
    if (!maySend && (known?.publisherKey.peer ?? subscriber.peer) === subscriber.peer) {
      return refuse('not-allowed')
    }

    if (this.#log.has(id)) {
      return this.#subscribers.write(socket, [{ kind: 'have', ids: [id] }])
    }

    // Check the timestamp before requesting the key. A closed edge never accepts the key of a
    // publisher whose clock is ahead, so that publisher must be told that its message is stale.
    const timeMs = timeOf(id, nowMs)
    if (!isRelayable(timeMs, nowMs)) {
      return refuse('stale')
    }

    if (known === undefined) {
      return this.#subscribers.write(socket, [{ kind: 'wantPublisherKey', session }])
    }

    const { publisherKey, isAnnounced } = known
    const lifeMs = publisherKey.expiresAtMs - timeMs
    if (lifeMs < 0 || lifeMs > PUBLISHER_KEY_LIFETIME_MS) {
      return refuse('stale')
    }

    // Forwarded messages have a separate rate limit, so that they cannot use up the subscriber's
    // own.
    const sender =
      publisherKey.peer === subscriber.peer
        ? subscriber.address
        : `${subscriber.address} for others`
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
    const known = this.#publisherKeys.get(publisherKey.session) ?? {
      publisherKey,
      isAnnounced: false,
    }
    this.#publisherKeys.set(publisherKey.session, known)

    return known
  }

  #called(call: RelayCall, nowMs: number): void {
    this.tree.update(call.from, call, nowMs)

    if (call.mustMerge && this.tree.objects === 1) {
      this.#evict()
    }

    const publisherKeys = new Map(
      call.publisherKeys.map((publisherKey) => [
        publisherKey.session,
        this.#cacheKey(publisherKey),
      ]),
    )

    if (call.hasLost) {
      this.#lost(call, nowMs)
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
  #lost(call: RelayCall | undefined, nowMs: number): void {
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
    call: Queued['call'],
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

  #flush(cause: RelayInput<Socket>, nowMs: number): void {
    const queue = this.#queue
    this.#queue = []
    this.#countSockets()

    const calls = this.#callOthers(queue, cause, nowMs)
    const frames: TopicFrame[] = []
    const { size } = this.tree
    const isSizeDue =
      queue.length > 0 ? size !== this.#announcedSize : hasDrifted(size, this.#announcedSize)
    if (isSizeDue || (size !== this.#announcedSize && size <= SMALL_TOPIC_BELOW)) {
      frames.push({ kind: 'size', size })
      this.#announcedSize = size
    }

    for (const { message, known } of queue) {
      const isNew =
        known.publisherKey.expiresAtMs - PUBLISHER_KEY_LIFETIME_MS > nowMs - NEW_PUBLISHER_KEY_MS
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
  #callOthers(queue: readonly Queued[], cause: RelayInput<Socket>, nowMs: number): number {
    const batches = new Map<string, Queued[]>()
    for (const queued of queue) {
      for (const node of this.tree.nextHops(queued.call?.from, queued.call?.regions ?? [])) {
        batches.get(node)?.push(queued) ?? batches.set(node, [queued])
      }
    }

    // An object that has just called us needs no separate call, because our reply carries the
    // subscriber count. After a failed call, we wait for a later event before we send counts again.
    const hasFailed = cause.kind === 'reply' && cause.tally === undefined
    for (const node of hasFailed ? [] : this.tree.outdated(nowMs)) {
      if (!batches.has(node) && (cause.kind !== 'call' || cause.call.from !== node)) {
        batches.set(node, [])
      }
    }

    for (const [node, atMs] of this.#lossNotices) {
      if (atMs <= nowMs && !batches.has(node)) {
        batches.set(node, [])
      }
    }

    for (const node of this.#newChildren) {
      if (!batches.has(node)) {
        batches.set(node, [])
      }
    }

    for (const [to, batch] of batches) {
      const messages = batch.map(({ message }) => message)
      const log = this.#newChildren.delete(to) ? this.#log.snapshot(nowMs) : undefined
      const needed = log === undefined ? [] : this.#log.since(0, nowMs)
      const publisherKeys = new Set([
        ...needed.flatMap(({ session }) => this.#publisherKeys.get(session)?.publisherKey ?? []),
        ...batch.map(({ known }) => known.publisherKey),
      ])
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

    return batches.size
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
