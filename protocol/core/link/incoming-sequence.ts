// The receiving half of a sequence. It puts fragments in order, drops repeats, and joins them into
// messages. A message is acknowledged only once it is settled. It counts against the sender's
// window until it has been read.

import { PRIORITIES } from '../base/containers/priority-queue.ts'
import { concat } from '../base/formats/bytes.ts'
import type { PathName } from '../base/traffic.ts'
import { KIB } from '../base/units.ts'
import type { Rejection } from '../wire/frame-registry.ts'
import type { PartOf, SequenceName } from './frames.ts'
import {
  BUSY_BYTES,
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
  LINK_WINDOW_FRAGMENTS,
  WRAPPED_MESSAGE_BYTES_MAX,
} from './limits.ts'

/**
 * This is for a whole lane. An honest sender stops when its windows close, but may just have
 * finished a large message. If it has finished several at once, it has to repeat what we drop.
 */
const LANE_UNREAD_BYTES_MAX = WRAPPED_MESSAGE_BYTES_MAX + PRIORITIES.length * LINK_WINDOW_BYTES

/** A shorter fragment counts this much towards its message's size, so that none is free. */
const PIECE_BYTES_MIN = KIB

/** A whole message, and the number of its last fragment. */
export interface IncomingMessage {
  readonly number: number
  readonly data: Uint8Array
}

/** Counts the bytes that have arrived, and returns the largest window that a download limit allows. */
export type LimitWindow = (sequence: SequenceName, bytes: number) => number | undefined

export class IncomingSequence {
  readonly name: SequenceName
  unreadBytes = 0

  /** The first fragment that has not arrived. */
  #missing = 0
  /** The highest `base` that the sender has named. */
  #base = 0
  readonly #early = new Map<number, PartOf<'fragment'>>()
  #earlyBytes = 0

  /** The fragments of the incomplete message, unless we lack its beginning. */
  #incomplete: { readonly pieces: Uint8Array[]; bytes: number } | undefined

  /** The messages that have not been accepted, ordered by number. */
  readonly #unaccepted = new Map<number, Rejection | 'undecided'>()

  /** Acknowledgements go back the way that the sender has last used. */
  via: PathName = 'relay'
  /** Set if the sender is waiting for an answer, even if we have no news. */
  #token: number | undefined
  /** The fragments below this number are no reason to acknowledge at once. */
  #mayWaitBelow = 0
  /** What has arrived since the last acknowledgement. Its sender thinks that it is in flight. */
  #unreportedBytes = 0
  /** What has arrived since the download limit last counted. */
  #uncountedBytes = 0
  #lastAck = { unsettled: 0, windowBytes: LINK_WINDOW_BYTES }

  constructor(name: SequenceName) {
    this.name = name
  }

  /** What `dropFragments` would free. */
  get fragmentBytes(): number {
    return (this.#incomplete?.bytes ?? 0) + this.#earlyBytes
  }

  /** Returns the messages that are complete now, or undefined if the sender ignores its window. */
  receive(
    part: PartOf<'fragment' | 'probe'>,
    via: PathName,
    laneUnreadBytes: number,
  ): IncomingMessage[] | undefined {
    this.via = via
    this.#skipTo(part.base)

    if (part.kind === 'probe') {
      this.#token = part.token
    } else if (part.number < this.#missing) {
      this.#token ??= 0 // Our acknowledgement may have been lost.
    } else if (laneUnreadBytes > LANE_UNREAD_BYTES_MAX || !this.#hasRoomFor(part)) {
      return undefined
    } else if (!this.#early.has(part.number)) {
      // A view would keep its whole packet in memory for as long as it waits.
      const mustWait = part.number > this.#missing
      this.#early.set(part.number, mustWait ? { ...part, data: part.data.slice() } : part)
      this.#earlyBytes += part.data.length
    }

    const messages: IncomingMessage[] = []
    for (let next = this.#takeNext(); next !== undefined; next = this.#takeNext()) {
      this.#append(next, messages)
    }

    return messages
  }

  /** True if this fragment has arrived, and waits for an earlier one. */
  isEarly(number: number): boolean {
    return this.#early.has(number)
  }

  /** Records the verdict on a message. */
  settle(number: number, rejection: Rejection | undefined): void {
    if (this.#unaccepted.get(number) !== 'undecided') {
      return
    }

    if (rejection === undefined) {
      this.#unaccepted.delete(number)
    } else {
      this.#unaccepted.set(number, rejection)
    }
  }

  /** Lets this fragment's acknowledgement wait, unless an earlier fragment needs one. */
  delayAck(number: number): void {
    if (number <= Math.max(this.#lastAck.unsettled, this.#base, this.#mayWaitBelow)) {
      this.#mayWaitBelow = number + 1
    }
  }

  /** The receiver has read a message of this size, so the sender may send that much more. */
  release(bytes: number): void {
    this.unreadBytes -= bytes + LINK_OVERHEAD_BYTES
  }

  /** Returns an acknowledgement if the sender has asked for one, or if it lets the sender go on. */
  takeAck(isDelayOver: boolean, limitWindow?: LimitWindow): PartOf<'ack'> | undefined {
    const rejected: { number: number; reason: Rejection }[] = []
    let unsettled = this.#missing

    for (const [number, reason] of this.#unaccepted) {
      if (reason === 'undecided') {
        unsettled = number
        break
      }

      rejected.push({ number, reason })
    }

    const limitBytes = limitWindow?.(this.name, this.#uncountedBytes) ?? LINK_WINDOW_BYTES
    const freeBytes = Math.max(0, LINK_WINDOW_BYTES - this.unreadBytes)
    const windowBytes = Math.min(freeBytes, limitBytes)
    this.#uncountedBytes = 0

    // A slow reader reopens the window in large steps, and a download limit as soon as it can.
    const last = this.#lastAck
    const stepBytes = last.windowBytes === 0 && limitBytes < freeBytes ? 0 : LINK_WINDOW_BYTES / 4
    const hasReopened = windowBytes > last.windowBytes + stepBytes
    const delayedBelow = isDelayOver ? 0 : this.#mayWaitBelow
    const hasSettledMore = unsettled > Math.max(last.unsettled, this.#base, delayedBelow)
    const holdsUpSender = this.name.lane !== 'streams' && this.#unreportedBytes >= BUSY_BYTES
    if (this.#token === undefined && !hasSettledMore && !hasReopened && !holdsUpSender) {
      return undefined
    }

    const token = this.#token ?? 0
    this.#token = undefined
    this.#unreportedBytes = 0
    this.#lastAck = { unsettled, windowBytes }

    const missing = this.#missing
    return { kind: 'ack', ...this.name, missing, unsettled, windowBytes, token, rejected }
  }

  /**
   * Frees the fragments that are not in a whole message. The numbers stay, to recognize repeats.
   */
  dropFragments(): void {
    this.#early.clear()
    this.#earlyBytes = 0
    this.#incomplete = undefined
  }

  /** Forgets what the sender no longer cares about, and stops waiting for what it has given up. */
  #skipTo(base: number): void {
    if (base <= this.#base) {
      return
    }

    this.#base = base
    if (base > this.#missing) {
      this.#missing = base
      this.dropFragments()
    }

    for (const number of this.#unaccepted.keys()) {
      if (number >= base) {
        break
      }

      this.#unaccepted.delete(number)
    }
  }

  #hasRoomFor({ number, data }: PartOf<'fragment'>): boolean {
    const isEarly = number > this.#missing

    return (
      number < this.#base + LINK_WINDOW_FRAGMENTS &&
      (!isEarly || this.#earlyBytes + data.length <= LINK_WINDOW_BYTES)
    )
  }

  #takeNext(): PartOf<'fragment'> | undefined {
    const fragment = this.#early.get(this.#missing)

    if (fragment !== undefined) {
      this.#early.delete(this.#missing++)
      this.#earlyBytes -= fragment.data.length
      this.#uncountedBytes += fragment.data.length
      this.#unreportedBytes += fragment.data.length + LINK_OVERHEAD_BYTES
    }

    return fragment
  }

  /** Adds a fragment to its message, and that to `messages` if this completes it. */
  #append(fragment: PartOf<'fragment'>, messages: IncomingMessage[]): void {
    const { number, place, data } = fragment

    // If the previous message is incomplete, its sender has given it up.
    if (place === 'first' || place === 'only') {
      this.#incomplete = { pieces: [], bytes: 0 }
    }

    const isLast = place === 'last' || place === 'only'
    const message = this.#incomplete

    if (message !== undefined) {
      message.pieces.push(isLast ? data : data.slice())
      message.bytes += Math.max(data.length, PIECE_BYTES_MIN)
    }

    const isLost = !message || place === 'erased' || message.bytes > WRAPPED_MESSAGE_BYTES_MAX
    if (isLost || isLast) {
      this.#incomplete = undefined
    }

    if (!isLast) {
      return
    }

    if (isLost) {
      this.#unaccepted.set(number, 'overloaded')
      return
    }

    // Streams copy their data out of a message at once, so theirs may be a view of its packet.
    const whole = this.name.lane === 'streams' && place === 'only' ? data : concat(message.pieces)
    this.unreadBytes += whole.length + LINK_OVERHEAD_BYTES
    this.#unaccepted.set(number, 'undecided')
    messages.push({ number, data: whole })
  }
}
