// The sending half of a lane. It cuts messages into numbered fragments, and keeps each fragment
// until the receiver has settled it. A fragment is cut only when the carrier can send it soon
// (pacing.ts), and from whichever priority has its turn then, even in the middle of a message.
//
// It has one rule for retrying. When an acknowledgement is overdue, or the carrier has changed, it
// sends a *probe*, and then repeats only what the answer shows to be missing. A receiver that is
// merely slow therefore gets nothing twice.

import { backoffMs } from '../base/backoff.ts'
import { PRIORITIES, type Priority, PriorityQueue } from '../base/containers/priority-queue.ts'
import { Queue } from '../base/containers/queue.ts'
import type { Departure } from '../base/flow.ts'
import type { PathName } from '../base/traffic.ts'
import { KIB, NEVER, NO_BYTES } from '../base/units.ts'
import type { Rejection } from '../wire/frame-registry.ts'
import type { Lane, PartOf } from './frames.ts'
import {
  FRAGMENT_BYTES_MAX,
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
  LINK_WINDOW_FRAGMENTS,
  type LinkSettings,
  MAIN_CONNECTION,
} from './limits.ts'
import { MessageFlow } from './pacing.ts'

/** The bounds of the wait for an acknowledgement, which doubles with each probe. */
const RETRY_MIN_MS = 1_000
const RETRY_MAX_MS = 8_000

/** A critical message takes both carriers only if so little is unsettled, including itself. */
const REDUNDANT_BYTES_MAX = 64 * KIB

/** Returns false to hold a fragment of this size back. Wake the link when that changes. */
export type Gate = (bytes: number) => boolean

/** The way that a delivered message took, or why it failed. */
export type Outcome = PathName | Rejection | 'withdrawn' | 'abandoned'

export interface OutgoingMessage {
  readonly lane: Lane
  readonly data: Uint8Array
  readonly priority: Priority
  readonly gate?: Gate | undefined
  /** The room whose content this is, by which it can be withdrawn. */
  readonly room?: string | undefined
  /** The direct connection that takes it first. Repeats always take the main one. */
  readonly connection?: number | undefined
  /** One of its fragments has arrived ahead of its turn, or is being sent again. */
  readonly onProgress?: ((event: 'early' | 'repeated') => void) | undefined
  /** True if the receiver may delay its acknowledgement, which then measures no round trip. */
  readonly isAckDelayed?: boolean | undefined
  /** Only the first call counts. */
  settle(outcome: Outcome): void
}

interface Fragment {
  readonly number: number
  readonly message: OutgoingMessage
  /** Its `bytes` are what it counts against the window. */
  readonly departure: Departure
  place: PartOf<'fragment'>['place']
  data: Uint8Array
  via: PathName
  connection: number
  wasInDoubt?: boolean
}

export type OutgoingPart = PartOf<'fragment' | 'probe'> & { readonly connection?: number }

export class OutgoingLane {
  readonly queue: PriorityQueue<OutgoingMessage>
  readonly flow = new MessageFlow()
  unsettledBytes = 0
  /** How often the wait for an acknowledgement has run out since the last one. */
  retries = 0
  retryAtMs = NEVER

  readonly #lane: Lane
  readonly #unsettled = new Queue<Fragment>()
  #nextNumber: number
  /** The first fragment that is not known to have arrived. */
  #firstInFlight: number
  /** How much of each partly sent message is in fragments. */
  readonly #sentBytes = new WeakMap<OutgoingMessage, number>()
  /** The number of the latest critical fragment, and of the latest that took both carriers. */
  #lastCritical = -1
  #lastRedundant = -1
  #windowBytes = LINK_WINDOW_BYTES
  #via: PathName | undefined

  /** The unanswered probe, and the first fragment that was sent after it. */
  #probe: { readonly token: number; readonly until: number } | undefined
  #lastToken = 0
  #isProbeDue = false
  #lost: Fragment[] = []

  /** `firstNumber` must exceed every number that an earlier link to the endpoint has used. */
  constructor(lane: Lane, firstNumber: number, settings: LinkSettings) {
    this.queue = new PriorityQueue(settings)
    this.#lane = lane
    this.#nextNumber = firstNumber
    this.#firstInFlight = firstNumber
  }

  get isIdle(): boolean {
    return this.queue.length === 0 && this.#unsettled.length === 0
  }

  /** Call this when fragments may have been lost. */
  doubt(): void {
    this.#isProbeDue = true
    this.retries = 0
    this.flow.restart()

    // One probe then finds what any of the connections has lost.
    for (const fragment of this.#unsettled) {
      fragment.connection = MAIN_CONNECTION
    }
  }

  /** Returns what can be sent now. `windowBytesMax` is the most that the carrier can buffer. */
  take(via: PathName, windowBytesMax: number, roundTripMs: number, nowMs: number): OutgoingPart[] {
    if (via !== this.#via) {
      this.#via = via
      this.doubt()
    } else if (this.retryAtMs <= nowMs) {
      this.#isProbeDue = true
      this.retries++
    }

    const repeated = this.#lost.splice(0).filter(({ number }) => number >= this.#base)
    const parts: OutgoingPart[] = []

    for (const fragment of repeated) {
      fragment.connection = MAIN_CONNECTION
      fragment.message.onProgress?.('repeated')
      parts.push(this.#toPart(fragment, via))
    }

    if (this.#isProbeDue && this.#awaitsAnswer) {
      parts.push(this.#sendProbe())
      this.retryAtMs = NEVER
    }
    this.#isProbeDue = false

    this.flow.expectRoundTrip(roundTripMs, nowMs)

    const windowBytes = Math.min(this.#windowBytes, windowBytesMax)
    for (let next = this.#cut(windowBytes, nowMs); next; next = this.#cut(windowBytes, nowMs)) {
      parts.push(this.#toPart(next, via))
    }

    if (!this.#awaitsAnswer) {
      this.retryAtMs = NEVER
    } else if (this.retryAtMs === NEVER) {
      const firstWaitMs = Math.max(RETRY_MIN_MS, 2 * roundTripMs)
      this.retryAtMs = nowMs + backoffMs(this.retries, firstWaitMs, RETRY_MAX_MS)
    }

    return parts
  }

  /**
   * Returns the new critical fragments, and those before them, without which the receiver cannot
   * deliver them. While messages are waiting, copies would only add to the congestion.
   */
  takeRedundant(): OutgoingPart[] {
    const isCongested = this.queue.length > 0 || this.unsettledBytes > REDUNDANT_BYTES_MAX
    const previous = this.#lastRedundant
    if (isCongested || previous === this.#lastCritical) {
      return []
    }

    this.#lastRedundant = this.#lastCritical
    return [...this.#unsettled]
      .filter(({ number }) => number > previous && number <= this.#lastCritical)
      .map((fragment) => this.#toPart(fragment, fragment.via))
  }

  /**
   * Settles the messages that an acknowledgement covers. Returns a round-trip time if it has one.
   */
  acknowledge(ack: PartOf<'ack'>, via: PathName, nowMs: number): number | undefined {
    // It has been overtaken by a later one, or is meant for an earlier link.
    if (ack.unsettled < this.#base || ack.unsettled > this.#nextNumber) {
      return undefined
    }

    // A fragment has left the path when it arrives, however long its verdict takes.
    const missing = Math.min(Math.max(ack.missing, ack.unsettled), this.#nextNumber)
    while (this.#firstInFlight < missing) {
      const { departure } = this.#find(this.#firstInFlight++) as Fragment
      this.flow.onArrived(departure, nowMs)
    }

    const rejections = new Map(ack.rejected.map(({ number, reason }) => [number, reason]))
    let newest: Fragment | undefined

    while (this.#base < ack.unsettled) {
      newest = this.#unsettled.shift() as Fragment
      this.unsettledBytes -= newest.departure.bytes

      if (newest.place === 'only' || newest.place === 'last') {
        newest.message.settle(rejections.get(newest.number) ?? newest.via)
      }
    }

    if (newest !== undefined) {
      this.retries = 0
      this.retryAtMs = NEVER
    }

    // A carrier keeps its order, so whatever was sent before the probe has arrived or is lost. If
    // there are several connections, we blame only the one that holds up the lane.
    if (ack.token === this.#probe?.token) {
      const { until } = this.#probe
      const culprit = this.#find(ack.missing)?.connection

      this.#probe = undefined
      this.#lost = [...this.#unsettled].filter(
        ({ number, connection }) =>
          number >= ack.missing && number < until && connection === culprit,
      )
    }

    this.#windowBytes = Math.min(ack.windowBytes, LINK_WINDOW_BYTES)
    const isDistorted = newest?.wasInDoubt || newest?.message.isAckDelayed
    return newest?.via === via && !isDistorted ? nowMs - newest.departure.atMs : undefined
  }

  onEarly(number: number): void {
    this.#find(number)?.message.onProgress?.('early')
  }

  #find(number: number): Fragment | undefined {
    return this.#unsettled.at(number - this.#base)
  }

  /** Stops sending a message. The fragments that have been sent may still arrive. */
  cancel(message: OutgoingMessage): void {
    if (this.queue.first() === message) {
      this.queue.shift(0)
    } else {
      this.queue.retain((other) => other !== message)
    }
  }

  /** Fails the matching messages, and sends not another byte of them. */
  withdraw(matches: (message: OutgoingMessage) => boolean, outcome: Outcome): void {
    this.queue.retain((message) => {
      if (matches(message)) {
        message.settle(outcome)
      }

      return !matches(message)
    })

    for (const fragment of this.#unsettled) {
      if (matches(fragment.message)) {
        fragment.place = 'erased'
        fragment.data = NO_BYTES
        fragment.message.settle(outcome)
      }
    }
  }

  /** The oldest fragment that we may still send. */
  get #base(): number {
    return this.#nextNumber - this.#unsettled.length
  }

  /** The acknowledgement that reopens a closed window can be lost like any other. */
  get #awaitsAnswer(): boolean {
    return this.#unsettled.length > 0 || (this.queue.length > 0 && this.#windowBytes === 0)
  }

  /**
   * A repeated probe keeps its token, so that several answers cause only one round of resending.
   */
  #sendProbe(): OutgoingPart {
    this.#probe ??= { token: ++this.#lastToken, until: this.#nextNumber }

    for (const fragment of this.#unsettled) {
      fragment.wasInDoubt = true
    }

    return { kind: 'probe', lane: this.#lane, base: this.#base, token: this.#probe.token }
  }

  /** Cuts the next fragment from the queue, if the pace, the window and its gate allow it. */
  #cut(windowBytes: number, nowMs: number): Fragment | undefined {
    const via = this.#via as PathName
    const message = this.queue.first()
    if (message === undefined || this.#unsettled.length >= LINK_WINDOW_FRAGMENTS) {
      return undefined
    }

    const previous = this.#find(this.#nextNumber - 1)?.message ?? message
    const isOvertaking =
      PRIORITIES.indexOf(message.priority) < PRIORITIES.indexOf(previous.priority)

    // Streams have paced their messages already, over all of their connections.
    const bytesMax =
      this.#lane === 'streams'
        ? FRAGMENT_BYTES_MAX
        : this.flow.nextFragmentBytes(via, isOvertaking, nowMs)
    if (bytesMax === 0) {
      return undefined
    }

    const start = this.#sentBytes.get(message) ?? 0
    const data = message.data.subarray(start, start + bytesMax)
    const bytes = data.length + LINK_OVERHEAD_BYTES

    // An open window always takes one fragment, however small the window is.
    const fits =
      this.unsettledBytes + bytes <= windowBytes || (this.unsettledBytes === 0 && windowBytes > 0)
    if (!fits || message.gate?.(data.length) === false) {
      return undefined
    }

    const end = start + data.length
    let place: Fragment['place']

    if (end === message.data.length) {
      place = start === 0 ? 'only' : 'last'
      this.queue.shift(bytes)
    } else {
      place = start === 0 ? 'first' : 'middle'
      this.queue.charge(message.priority, bytes)
      this.#sentBytes.set(message, end)
    }

    const number = this.#nextNumber++
    if (message.priority === 'critical') {
      this.#lastCritical = number
    }

    const departure = this.flow.depart(bytes, nowMs)
    const connection = (via === 'direct' ? message.connection : undefined) ?? MAIN_CONNECTION
    const fragment = { number, message, departure, place, data, via, connection }

    this.#unsettled.push(fragment)
    this.unsettledBytes += bytes
    return fragment
  }

  #toPart(fragment: Fragment, via: PathName): OutgoingPart {
    const { number, place, data, connection } = fragment
    const { priority } = fragment.message
    fragment.via = via

    return {
      kind: 'fragment',
      lane: this.#lane,
      base: this.#base,
      number,
      priority,
      place,
      data,
      connection,
    }
  }
}
