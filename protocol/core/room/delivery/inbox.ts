// The receiving half of message delivery in a room (README.md). It puts each member's reliable
// messages in order, drops duplicates, requests missing messages, and reports lost ones.
//
// Invariants
// 1. Each message is delivered or discarded exactly once. Messages with the same sender and
//    priority are delivered in the order of their positions.
// 2. A message is never skipped without a `missed` effect, unless it was sent while we were not in
//    the room or had blocked the sender.
// 3. Memory is bounded. Buffered link messages count against their link's window, and buffered
//    broadcast frames have a separate limit.

import { BoundedMap } from '../../base/bounded-map.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { PRIORITIES } from '../../base/priority-queue.ts'
import { Queue } from '../../base/queue.ts'
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { MIB } from '../../base/units.ts'
import type { Position, RepairRequest, Status } from './messages.ts'
import { FORMER_MEMBERS_MAX } from './outbox.ts'

/**
 * A gap usually closes by itself, because the missing message is just taking a slightly slower
 * path. If the gap is still open after this delay, we request a repair, and repeat the request with
 * exponential backoff.
 */
const REQUEST_AFTER_MS = 1_000
const REQUEST_AFTER_MAX_MS = 8_000
/**
 * Timeout for a sender to respond to repair requests. A sender that is merely reconnecting has
 * either returned or departed by then.
 */
const ANSWER_WITHIN_MS = 2 * RECONNECT_GRACE_MS
/**
 * Maximum total size of frames that wait for earlier messages. Further frames are discarded and
 * repaired later.
 */
const FRAME_BYTES_MAX = 4 * MIB
const FRAME_OVERHEAD_BYTES = 512

export type InboxInput<Message> =
  | {
      readonly kind: 'message'
      readonly member: string
      readonly position: Position
      readonly message: Message
      /**
       * The message's size if it arrived as a broadcast frame through the edge. Undefined if it
       * arrived over the link.
       */
      readonly frameBytes: number | undefined
    }
  | {
      readonly kind: 'status'
      readonly member: string
      readonly status: Status<Message | undefined>
    }
  /** Either the member or this client has reconnected. */
  | { readonly kind: 'returned'; readonly member: string }
  /**
   * The member joined while we were disconnected, so it may have sent messages without knowing
   * about us.
   */
  | { readonly kind: 'joinedWhileOffline'; readonly member: string }
  /** A frame from the member could not be decrypted. */
  | { readonly kind: 'frameLost'; readonly member: string }
  /** Our socket is lost, so we may miss messages from these members until we have reconnected. */
  | { readonly kind: 'interrupted'; readonly members: readonly string[] }
  /**
   * Nothing more will arrive from the member. `isBlocked` means that we have blocked the member, so
   * we skip all of its messages until it reappears.
   */
  | { readonly kind: 'removed'; readonly member: string; readonly isBlocked: boolean }
  /** We are leaving the room. The inbox can be reused for the next join. */
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type InboxEffect<Message> =
  | { readonly kind: 'deliver' | 'discard'; readonly message: Message }
  | { readonly kind: 'missed'; readonly member: string }
  | { readonly kind: 'request'; readonly member: string; readonly request: RepairRequest }

interface Waiting<Message> {
  readonly message: Message
  /** The number of bytes that this message counts against `FRAME_BYTES_MAX`. */
  readonly cost: number
}

/** The messages of one sender and priority. */
interface Stream<Message> {
  /**
   * The number of the next room-wide message. It is 0 until the sender has announced the first
   * number that is meant for us.
   */
  next: number
  /** The highest message number that is known to exist. */
  highest: number
  readonly roomWide: Map<number, Waiting<Message>>
  readonly addressed: Queue<{ readonly after: number; readonly message: Message }>
  /**
   * Which messages may be skipped without reporting a loss: `before-first` skips those sent before
   * we joined, and `backlog` skips everything before the next message that we see.
   */
  skips: 'nothing' | 'before-first' | 'backlog'
}

interface Sender<Message> {
  readonly id: string
  readonly streams: readonly Stream<Message>[]
  /**
   * The number that identifies us in the sender's broadcast frames. It is undefined until the
   * sender's first status message arrives.
   */
  alias: number | undefined
  /** True if the sender's latest messages may have been lost, even though we see no gap. */
  mayHaveLostTail: boolean
  /**
   * True if either side reconnected before the sender's first status arrived, so no repair has been
   * requested yet.
   */
  isRequestDeferred: boolean
  /** True if the sender departed while we were disconnected from it. */
  wasLostInOutage?: boolean
}

interface Repair {
  requestAtMs: number
  backoffMs: number
  readonly giveUpAtMs: number
}

export class RoomInbox<Message> implements Machine<InboxInput<Message>, InboxEffect<Message>> {
  readonly #senders = new Map<string, Sender<Message>>()
  /**
   * Our read positions for senders that have departed, so that no message is delivered twice if a
   * sender returns.
   */
  readonly #former = new BoundedMap<string, Sender<Message>>(FORMER_MEMBERS_MAX)
  readonly #repairs = new Map<Sender<Message>, Repair>()
  #frameBytes = 0
  #effects: InboxEffect<Message>[] = []

  get wakeAtMs(): number | undefined {
    let next: number | undefined
    for (const { requestAtMs } of this.#repairs.values())
      next = Math.min(next ?? requestAtMs, requestAtMs)
    return next
  }

  receive(input: InboxInput<Message>, nowMs: number): readonly InboxEffect<Message>[] {
    this.#effects = []
    this.#receive(input, nowMs)
    return this.#effects
  }

  #receive(input: InboxInput<Message>, nowMs: number): void {
    switch (input.kind) {
      case 'message': {
        const sender = this.#senderOf(input.member)
        this.#message(sender, input)
        return this.#watch(sender, nowMs)
      }
      case 'status':
        return this.#status(this.#senderOf(input.member), input.status, nowMs)
      case 'returned': {
        // No repair is requested from a member that has never sent a room-wide message, because the
        // member will send a status together with its first such message.
        const sender = this.#senderOf(input.member)
        sender.isRequestDeferred = sender.alias === undefined
        sender.mayHaveLostTail = !sender.isRequestDeferred
        this.#repairs.delete(sender)
        return this.#watch(sender, nowMs, 0)
      }
      case 'joinedWhileOffline':
        // A member that departed during this outage still has our delivery state, and sends a
        // status without a request. Requesting repairs from such members too would open links
        // between all pairs of members after an outage.
        if (this.#former.get(input.member)?.wasLostInOutage) return
        for (const stream of this.#senderOf(input.member).streams) expectFromStart(stream)
        return this.#suspectLoss(input.member, nowMs)
      case 'frameLost':
        return this.#suspectLoss(input.member, nowMs)
      case 'interrupted':
        for (const member of input.members) this.#senderOf(member).mayHaveLostTail = true
        return
      case 'removed':
        return this.#remove(this.#senderOf(input.member), input.isBlocked ? 'backlog' : undefined)
      case 'close':
        for (const sender of [...this.#senders.values()]) this.#remove(sender, 'before-first')
        for (const { streams } of this.#former.values())
          for (const stream of streams) stream.skips = 'before-first'
        return
      case 'wake':
        return this.#wake(nowMs)
    }
  }

  #suspectLoss(member: string, nowMs: number): void {
    const sender = this.#senderOf(member)
    sender.mayHaveLostTail = true
    this.#watch(sender, nowMs)
  }

  #senderOf(id: string): Sender<Message> {
    const known = this.#senders.get(id)
    if (known !== undefined) return known
    const sender = this.#former.get(id) ?? {
      id,
      streams: PRIORITIES.map(newStream<Message>),
      alias: undefined,
      mayHaveLostTail: false,
      isRequestDeferred: false,
    }
    this.#former.delete(id)
    this.#senders.set(id, sender)
    return sender
  }

  #remove(sender: Sender<Message>, skips: Stream<Message>['skips'] | undefined): void {
    sender.wasLostInOutage = sender.mayHaveLostTail && skips === undefined
    if (this.#giveUp(sender) && skips === undefined)
      this.#effects.push({ kind: 'missed', member: sender.id })
    for (const stream of sender.streams) stream.skips = skips ?? stream.skips
    this.#senders.delete(sender.id)
    if (
      skips !== 'backlog' &&
      !sender.wasLostInOutage &&
      sender.streams.every(({ next }) => next === 0)
    )
      return
    this.#former.set(sender.id, sender)
  }

  // ---- order ------------------------------------------------------------------------------------

  #message(
    sender: Sender<Message>,
    { position, message, frameBytes }: Extract<InboxInput<Message>, { kind: 'message' }>,
  ): void {
    const [index, number, byLink] = position
    const stream = sender.streams[index] as Stream<Message>
    if (stream.skips === 'backlog')
      this.#skipBacklog(stream, byLink === undefined ? number + 1 : number)
    stream.highest = Math.max(stream.highest, number)
    const isFrame = frameBytes !== undefined
    const cost = isFrame ? frameBytes + FRAME_OVERHEAD_BYTES : 0
    if (byLink === undefined && !isFrame) stream.addressed.push({ after: number, message })
    else {
      const isDuplicate = number < stream.next || stream.roomWide.has(number)
      const followsByLink = byLink?.some((alias) => alias === (sender.alias ?? alias)) ?? true
      const isTooMuch =
        isFrame && number !== stream.next && this.#frameBytes + cost > FRAME_BYTES_MAX
      if (isDuplicate || followsByLink || isTooMuch)
        return void this.#effects.push({ kind: 'discard', message })
      stream.roomWide.set(number, { message, cost })
      this.#frameBytes += cost
    }
    this.#drain(stream)
  }

  #drain(stream: Stream<Message>): void {
    const { addressed, roomWide } = stream
    for (;;) {
      for (
        let first = addressed.at(0);
        first && first.after < Math.max(stream.next, 1);
        first = addressed.at(0)
      ) {
        addressed.shift()
        this.#effects.push({ kind: 'deliver', message: first.message })
      }
      const waiting = roomWide.get(stream.next)
      if (waiting === undefined) return
      roomWide.delete(stream.next++)
      this.#frameBytes -= waiting.cost
      this.#effects.push({ kind: 'deliver', message: waiting.message })
    }
  }

  /**
   * Delivers the buffered messages before `target`, and continues from there. Returns true if any
   * number was skipped.
   */
  #skipTo(stream: Stream<Message>, target: number): boolean {
    if (stream.next >= target) return false
    const waiting = [...stream.roomWide.keys()]
      .filter((number) => number < target)
      .sort((a, b) => a - b)
    for (const number of [...waiting, target]) {
      stream.next = Math.max(stream.next, number)
      this.#drain(stream)
    }
    return true
  }

  #skipBacklog(stream: Stream<Message>, target: number): void {
    this.#skipTo(stream, target)
    stream.skips = 'nothing'
  }

  // ---- repairs ----------------------------------------------------------------------------------

  #status(
    sender: Sender<Message>,
    [kind, alias, streams]: Status<Message | undefined>,
    nowMs: number,
  ): void {
    sender.alias = alias
    let hasMissed = false
    for (const [index, [first, through, repairs]] of streams.entries()) {
      const stream = sender.streams[index] as Stream<Message>
      if (stream.skips === 'backlog') this.#skipBacklog(stream, through + 1)
      if (this.#skipTo(stream, first) && stream.skips === 'nothing') hasMissed = true
      stream.skips = 'nothing'
      stream.highest = Math.max(stream.highest, through)
      for (const [number, message] of repairs) {
        if (message === undefined) continue
        if (this.#skipTo(stream, number)) hasMissed = true
        if (number === stream.next) stream.roomWide.set(number, { message, cost: 0 })
        this.#drain(stream)
      }
      if (kind === 'answer' && this.#skipTo(stream, through + 1)) hasMissed = true
    }
    if (hasMissed) this.#effects.push({ kind: 'missed', member: sender.id })
    if (kind === 'answer') {
      sender.mayHaveLostTail = false
      this.#repairs.delete(sender)
    }
    // The sender's first status may have been queued in the link during an outage, in which case
    // the status does not cover the frames lost in that outage.
    if (sender.isRequestDeferred && kind === 'status') sender.mayHaveLostTail = true
    sender.isRequestDeferred = false
    this.#watch(sender, nowMs)
  }

  /** Starts requesting repairs from the sender if something is missing, and stops if nothing is. */
  #watch(sender: Sender<Message>, nowMs: number, waitMs = REQUEST_AFTER_MS): void {
    if (!sender.mayHaveLostTail && !sender.streams.some(hasGap))
      return void this.#repairs.delete(sender)
    if (this.#repairs.has(sender)) return
    this.#repairs.set(sender, {
      requestAtMs: nowMs + waitMs,
      backoffMs: REQUEST_AFTER_MS,
      giveUpAtMs: nowMs + ANSWER_WITHIN_MS,
    })
  }

  #wake(nowMs: number): void {
    for (const [sender, repair] of this.#repairs) {
      if (repair.requestAtMs > nowMs) continue
      const { id: member, streams } = sender
      // After the device has slept, the deadline can pass before we have sent enough requests to
      // consider the sender unresponsive.
      if (repair.giveUpAtMs <= nowMs && repair.backoffMs === REQUEST_AFTER_MAX_MS) {
        if (this.#giveUp(sender)) this.#effects.push({ kind: 'missed', member })
        continue
      }
      repair.backoffMs = Math.min(2 * repair.backoffMs, REQUEST_AFTER_MAX_MS)
      repair.requestAtMs = nowMs + repair.backoffMs
      this.#effects.push({
        kind: 'request',
        member,
        request: ['request', streams.map(({ next }) => next)],
      })
    }
  }

  /** Delivers all buffered messages. Returns true if any messages were lost, or may have been. */
  #giveUp(sender: Sender<Message>): boolean {
    const gaps = sender.streams.filter(hasGap)
    for (const stream of gaps) this.#skipTo(stream, stream.highest + 1)
    const mayHaveMissed = gaps.length > 0 || sender.mayHaveLostTail
    sender.mayHaveLostTail = false
    this.#repairs.delete(sender)
    return mayHaveMissed
  }
}

function newStream<Message>(): Stream<Message> {
  return { next: 0, highest: 0, roomWide: new Map(), addressed: new Queue(), skips: 'before-first' }
}

function expectFromStart(stream: Stream<unknown>): void {
  if (stream.next > 0) return
  stream.next = 1
  stream.skips = 'nothing'
}

function hasGap({ next, highest }: Stream<unknown>): boolean {
  return highest >= Math.max(next, 1)
}
