// Sends one lane: splits messages into fragments, and keeps those until they are acknowledged.

import { RESEND_MAX_MS } from './limits.ts'
import type { DropReason } from '../base/drops.ts'
import type { PathName } from '../base/traffic.ts'
import { type Priority, PriorityQueue } from '../base/priority-queue.ts'
import { Queue } from '../base/queue.ts'
import type { Lane, LinkDataFrame } from '../wire/frames.ts'
import { FRAGMENT_BYTES_MAX, LINK_OVERHEAD_BYTES, LINK_WINDOW_BYTES, RESEND_MIN_MS } from './limits.ts'


export interface Message {
  /** Identifies the message. The host gets it back when the message is settled. */
  readonly token: number
  readonly data: Uint8Array
  readonly deadlineMs: number
  readonly priority: Priority
  /** Number of bytes that are in fragments already. */
  cut: number
  /** True if the message timed out. Its sent fragments are still completed. */
  expired: boolean
}

interface Fragment {
  readonly seq: number
  readonly first: boolean
  readonly bytes: Uint8Array
  readonly message: Message
  readonly last: boolean
  sentAtMs: number
  via: PathName
  /** True if it was sent more than once. Then its acknowledgement does not measure a round trip. */
  repeated: boolean
}

/** Repeats lost fragments, twice as many each time the last ones arrived. */
interface Recovery {
  /** All fragments before this one were sent again. */
  sentTo: number
  fragments: number
  /** The repeated fragments arrived, and the next ones are missing, too. */
  due: boolean
}

/** Fragments sent again after a timeout. A few, to spare a bad path. */
const RESEND_FRAGMENTS = 8

export interface Settled {
  readonly message: Message
  /** The number of its last fragment. */
  readonly seq: number
  readonly via: PathName
}

export interface Acknowledged {
  readonly settled: Settled[]
  /** The measured round trip, and its path. */
  readonly roundTrip?: { readonly ms: number; readonly via: PathName }
  readonly drop?: DropReason
}

export class SendingLane {
  readonly lane: Lane
  readonly #waiting = new PriorityQueue<Message>()
  readonly #inFlight = new Queue<Fragment>()
  #via: PathName | undefined
  #flyingBytes = 0
  #nextSeq = 0
  #windowBytes = LINK_WINDOW_BYTES
  #resendMs = RESEND_MIN_MS
  #resendAtMs: number | undefined
  #recovery: Recovery | undefined
  #unanswered = false
  /** No message times out before this. It may be too early, because that message may be acknowledged. */
  #soonestMs = Number.POSITIVE_INFINITY

  constructor(lane: Lane) {
    this.lane = lane
  }

  get base(): number {
    return this.#inFlight.at(0)?.seq ?? this.#nextSeq
  }

  get waitingMessages(): number {
    return this.#waiting.length
  }

  get flyingBytes(): number {
    return this.#flyingBytes
  }

  get resendAtMs(): number | undefined {
    return this.#resendAtMs
  }

  /** Returns true once after each series of repeats without an answer. */
  takeUnanswered(): boolean {
    const unanswered = this.#unanswered
    this.#unanswered = false
    return unanswered
  }

  push(message: Message): void {
    this.#waiting.push(message)
    this.#soonestMs = Math.min(this.#soonestMs, message.deadlineMs)
  }

  /**
   * Returns the next fragment that the window allows. If none is on its way, one is always allowed: it asks whether the window is open
   * again.
   */
  next(epoch: number, via: PathName, nowMs: number): LinkDataFrame | undefined {
    const message = this.#waiting.first()
    if (message === undefined) return undefined
    const bytes = message.data.subarray(message.cut, message.cut + FRAGMENT_BYTES_MAX)
    const cost = this.#flyingBytes + bytes.length + (this.#inFlight.length + 1) * LINK_OVERHEAD_BYTES
    if (this.#inFlight.length > 0 && cost > this.#windowBytes) return undefined
    const first = message.cut === 0
    message.cut += bytes.length
    const last = message.cut === message.data.length
    if (last) this.#waiting.shift()
    const seq = this.#nextSeq++
    const fragment = { seq, first, last, bytes, message, sentAtMs: nowMs, via, repeated: false }
    this.#inFlight.push(fragment)
    this.#flyingBytes += bytes.length
    this.#resendAtMs ??= nowMs + this.#timeoutMs
    return this.#frame(fragment, epoch)
  }

  acknowledge(next: number, windowBytes: number, nowMs: number): Acknowledged {
    if (next > this.#nextSeq) return { settled: [], drop: 'unexpected' } // The peer acknowledges a fragment that was never sent.
    if (next < this.base) return { settled: [] } // A later acknowledgement arrived first, so this window is outdated.
    this.#windowBytes = Math.min(windowBytes, LINK_WINDOW_BYTES)
    const settled: Settled[] = []
    let roundTrip: Acknowledged['roundTrip']
    let progress = false
    for (let fragment = this.#inFlight.at(0); fragment !== undefined; fragment = this.#inFlight.at(0)) {
      if (fragment.seq >= next) break
      this.#inFlight.shift()
      this.#flyingBytes -= fragment.bytes.length
      progress = true
      if (!fragment.repeated) roundTrip = { ms: nowMs - fragment.sentAtMs, via: fragment.via }
      if (fragment.last) settled.push({ message: fragment.message, seq: fragment.seq, via: fragment.via })
    }
    if (roundTrip !== undefined) this.#resendMs = resendTimeoutFor(roundTrip.ms)
    if (progress) this.#progressed(next, nowMs)
    return roundTrip === undefined ? { settled } : { settled, roundTrip }
  }

  /** Returns the fragments to send again now, after a timeout or a loss. */
  resend(epoch: number, via: PathName, roundTripMs: number, nowMs: number): LinkDataFrame[] {
    if (this.#resendAtMs !== undefined && nowMs >= this.#resendAtMs) {
      this.#resendMs = Math.min(RESEND_MAX_MS, Math.max(this.#resendMs * 2, roundTripMs * 2))
      this.#resendAtMs = nowMs + this.#timeoutMs
      this.#recovery = { sentTo: this.base, fragments: RESEND_FRAGMENTS, due: true }
      this.#unanswered = this.#resendMs === RESEND_MAX_MS
    }
    const recovery = this.#recovery
    if (recovery?.due !== true) return []
    recovery.due = false
    const frames: LinkDataFrame[] = []
    for (let i = recovery.sentTo - this.base; frames.length < recovery.fragments; i++) {
      const fragment = this.#inFlight.at(i)
      if (fragment === undefined) break
      frames.push(this.#again(fragment, epoch, via, nowMs))
    }
    recovery.sentTo += frames.length
    return frames
  }

  /** Returns all unacknowledged fragments if the path is a new one. Without a path, nothing is sent again. */
  moveTo(epoch: number, via: PathName | undefined, nowMs: number): LinkDataFrame[] {
    if (via && via === this.#via) return []
    this.#via = via
    this.#recovery = undefined
    this.#resendAtMs = undefined
    if (via === undefined || this.#inFlight.length === 0) return []
    this.#resendMs = RESEND_MIN_MS
    this.#resendAtMs = nowMs + this.#timeoutMs
    return [...this.#inFlight].map((fragment) => this.#again(fragment, epoch, via, nowMs))
  }

  /**
   * Gives up all messages that are not settled, and returns them. Their numbers are never reused.
   * `base` tells the receiver.
   */
  abandon(): Message[] {
    const messages = this.#unsettled()
    this.#forget()
    return messages
  }

  /** Returns messages that timed out, each once. Those without a sent fragment are removed. The others are completed. */
  expire(nowMs: number): Message[] {
    if (nowMs < this.#soonestMs) return []
    const overdue: Message[] = []
    let soonestMs = Number.POSITIVE_INFINITY
    const check = (message: Message) => {
      if (message.expired) return
      if (message.deadlineMs > nowMs) {
        soonestMs = Math.min(soonestMs, message.deadlineMs)
      } else {
        message.expired = true
        overdue.push(message)
      }
    }
    for (const { message } of this.#inFlight) check(message)
    for (const message of this.#waiting) check(message)
    this.#soonestMs = soonestMs
    if (overdue.length > 0) this.#dropExpired()
    return overdue
  }

  /** The caller gave up the message. Treats it as timed out. */
  cancel(token: number): void {
    for (const { message } of this.#inFlight) if (message.token === token) message.expired = true
    for (const message of this.#waiting) if (message.token === token) message.expired = true
    this.#dropExpired()
  }

  /** Returns when to call `expire`. It may be too early, never too late. */
  nextDeadlineMs(): number | undefined {
    return this.#inFlight.length + this.#waiting.length > 0 && Number.isFinite(this.#soonestMs)
      ? this.#soonestMs
      : undefined
  }

  /** A data channel loses nothing, so late stream data is almost always in a queue. A copy would only lengthen that queue. */
  get #timeoutMs(): number {
    return this.lane === 'streams' && this.#via === 'webrtc' ? RESEND_MAX_MS : this.#resendMs
  }

  #progressed(next: number, nowMs: number): void {
    this.#resendAtMs = this.#inFlight.length > 0 ? nowMs + this.#timeoutMs : undefined
    const recovery = this.#recovery
    if (recovery === undefined || next < recovery.sentTo) return
    if (next > recovery.sentTo || this.#inFlight.length === 0) {
      this.#recovery = undefined // The following fragments had arrived before.
    } else {
      recovery.fragments *= 2
      recovery.due = true
    }
  }

  #dropExpired(): void {
    this.#waiting.retain((message) => !message.expired || message.cut > 0)
  }

  /** In the order in which they were sent. A message can be both partly sent and partly waiting. */
  #unsettled(): Message[] {
    const messages = new Set<Message>()
    for (const { message } of this.#inFlight) messages.add(message)
    for (const message of this.#waiting) messages.add(message)
    return [...messages].filter((message) => !message.expired)
  }

  #forget(): void {
    this.#waiting.clear()
    this.#inFlight.clear()
    this.#flyingBytes = 0
    this.#resendMs = RESEND_MIN_MS
    this.#resendAtMs = undefined
    this.#recovery = undefined
    this.#soonestMs = Number.POSITIVE_INFINITY
  }

  #again(fragment: Fragment, epoch: number, via: PathName, nowMs: number): LinkDataFrame {
    fragment.repeated = true
    fragment.via = via
    fragment.sentAtMs = nowMs
    return this.#frame(fragment, epoch)
  }

  #frame({ seq, first, last, bytes }: Fragment, epoch: number): LinkDataFrame {
    return { kind: 'linkData', epoch, lane: this.lane, first, last, seq, base: this.base, fragment: bytes }
  }
}

/** Only a measured round trip shortens the wait. On a slower path, everything would be sent twice forever. */
function resendTimeoutFor(roundTripMs: number): number {
  return Math.min(RESEND_MAX_MS, Math.max(RESEND_MIN_MS, 2 * roundTripMs))
}
