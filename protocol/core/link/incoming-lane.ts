// The receiving half of a lane. It puts fragments in order, drops repeats, and joins them into
// messages. A message is acknowledged only once it is settled. It counts against the sender's
// window until it has been read.

import { concat } from '../base/formats/bytes.ts'
import type { PathName } from '../base/traffic.ts'
import type { Rejection } from '../wire/frame-registry.ts'
import type { Lane, PartOf } from './frames.ts'
import {
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
  LINK_WINDOW_FRAGMENTS,
  WRAPPED_MESSAGE_BYTES_MAX,
} from './limits.ts'

/** An honest sender stops when the window closes, but may just have finished a large message. */
const UNREAD_BYTES_MAX = WRAPPED_MESSAGE_BYTES_MAX + 2 * LINK_WINDOW_BYTES

/** A whole message, and the number of its last fragment. */
export interface IncomingMessage {
  readonly number: number
  readonly data: Uint8Array
}

export class IncomingLane {
  readonly #lane: Lane

  /** The first fragment that has not arrived. */
  #missing = 0
  /** The highest `base` that the sender has named. */
  #base = 0
  readonly #early = new Map<number, PartOf<'fragment'>>()
  #earlyBytes = 0

  /** The fragments of the incomplete message. Undefined if we lack its beginning. */
  #pieces: Uint8Array[] | undefined
  #pieceBytes = 0

  /** The messages that have not been accepted, ordered by number. */
  readonly #unaccepted = new Map<number, Rejection | 'undecided'>()
  #unreadBytes = 0

  /** Acknowledgements go back the way that the sender has last used. */
  via: PathName = 'relay'
  /** Set if the sender is waiting for an answer, even if we have no news. */
  #token: number | undefined
  /** The fragments below this number are no reason to acknowledge at once. */
  #mayWaitBelow = 0
  #lastAck = { unsettled: 0, windowBytes: LINK_WINDOW_BYTES }

  constructor(lane: Lane) {
    this.#lane = lane
  }

  /** What `dropFragments` would free. */
  get fragmentBytes(): number {
    return this.#earlyBytes + (this.#pieces ? this.#pieceBytes : 0)
  }

  /** Returns the messages that are complete now, or undefined if the sender ignores its window. */
  receive(part: PartOf<'fragment' | 'probe'>, via: PathName): IncomingMessage[] | undefined {
    this.via = via
    this.#skipTo(part.base)

    if (part.kind === 'probe') {
      this.#token = part.token
    } else if (part.number < this.#missing) {
      this.#token ??= 0 // Our acknowledgement may have been lost.
    } else if (!this.#hasRoomFor(part)) {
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
    this.#unreadBytes -= bytes + LINK_OVERHEAD_BYTES
  }

  /** Returns an acknowledgement if the sender has asked for one, or if it lets the sender go on. */
  takeAck(isDelayOver: boolean): PartOf<'ack'> | undefined {
    const rejected: { number: number; reason: Rejection }[] = []
    let unsettled = this.#missing

    for (const [number, reason] of this.#unaccepted) {
      if (reason === 'undecided') {
        unsettled = number
        break
      }

      rejected.push({ number, reason })
    }

    const windowBytes = Math.max(0, LINK_WINDOW_BYTES - this.#unreadBytes)
    const last = this.#lastAck
    const hasReopened = windowBytes > last.windowBytes + LINK_WINDOW_BYTES / 4
    const delayedBelow = isDelayOver ? 0 : this.#mayWaitBelow
    const hasSettledMore = unsettled > Math.max(last.unsettled, this.#base, delayedBelow)
    if (this.#token === undefined && !hasSettledMore && !hasReopened) {
      return undefined
    }

    const token = this.#token ?? 0
    this.#token = undefined
    this.#lastAck = { unsettled, windowBytes }

    const missing = this.#missing
    return { kind: 'ack', lane: this.#lane, missing, unsettled, windowBytes, token, rejected }
  }

  /**
   * Frees the fragments that are not in a whole message. The numbers stay, to recognize repeats.
   */
  dropFragments(): void {
    this.#early.clear()
    this.#earlyBytes = 0
    this.#pieces = undefined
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
      this.#unreadBytes <= UNREAD_BYTES_MAX &&
      (!isEarly || this.#earlyBytes + data.length <= LINK_WINDOW_BYTES)
    )
  }

  #takeNext(): PartOf<'fragment'> | undefined {
    const fragment = this.#early.get(this.#missing)

    if (fragment !== undefined) {
      this.#early.delete(this.#missing++)
      this.#earlyBytes -= fragment.data.length
    }

    return fragment
  }

  /** Adds a fragment to the incomplete message, and that to `messages` if this completes it. */
  #append({ number, place, data }: PartOf<'fragment'>, messages: IncomingMessage[]): void {
    // If the message before this one is incomplete, its sender has given it up.
    if (place === 'first' || place === 'only') {
      this.#pieces = []
      this.#pieceBytes = 0
    }

    const isLast = place === 'last' || place === 'only'
    this.#pieces?.push(isLast ? data : data.slice())
    this.#pieceBytes += data.length + (isLast ? 0 : LINK_OVERHEAD_BYTES)

    if (place === 'erased' || this.#pieceBytes > WRAPPED_MESSAGE_BYTES_MAX) {
      this.#pieces = undefined
    }

    if (!isLast) {
      return
    }

    if (this.#pieces === undefined) {
      this.#unaccepted.set(number, 'overloaded')
      return
    }

    // Streams copy their data out of a message at once, so theirs may be a view of its packet.
    const whole = this.#lane === 'streams' && place === 'only' ? data : concat(this.#pieces)
    this.#pieces = undefined
    this.#unreadBytes += whole.length + LINK_OVERHEAD_BYTES
    this.#unaccepted.set(number, 'undecided')
    messages.push({ number, data: whole })
  }
}
