// The sending half of a lane. It cuts messages into numbered fragments, and keeps each fragment
// until the receiver has settled it.
//
// It has one rule for retrying. When an acknowledgement is overdue, or the carrier has changed, it
// sends a *probe*, and then repeats only what the answer shows to be missing. A receiver that is
// merely slow therefore gets nothing twice.

import { backoffMs } from '../base/backoff.ts'
import { type Priority, PriorityQueue } from '../base/containers/priority-queue.ts'
import { Queue } from '../base/containers/queue.ts'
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
  /** What it counts against the window. */
  readonly bytes: number
  readonly sentAtMs: number
  place: PartOf<'fragment'>['place']
  data: Uint8Array
  via: PathName
  connection: number
  wasInDoubt?: boolean
}

export type OutgoingPart = PartOf<'fragment' | 'probe'> & { readonly connection?: number }

export class OutgoingLane {
  readonly queue: PriorityQueue<OutgoingMessage>
  unsettledBytes = 0
  /** How often the wait for an acknowledgement has run out since the last one. */
  retries = 0
  retryAtMs = NEVER

  readonly #lane: Lane
  readonly #unsettled = new Queue<Fragment>()
  #nextNumber: number
  /** How much of the first queued message is in fragments. */
  #sentBytes = 0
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
  }

  get isIdle(): boolean {
    return this.queue.length === 0 && this.#unsettled.length === 0
  }

  /** Call this when fragments may have been lost. */
  doubt(): void {
    this.#isProbeDue = true
    this.retries = 0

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
   * If the newest fragment is critical, returns all that are unsettled, because the receiver cannot
   * deliver it without those before it.
   */
  takeRedundant(): OutgoingPart[] {
    const newest = this.#unsettled.at(this.#unsettled.length - 1)
    const isWorthIt =
      newest?.message.priority === 'critical' && this.unsettledBytes <= REDUNDANT_BYTES_MAX

    return isWorthIt ? [...this.#unsettled].map((each) => this.#toPart(each, each.via)) : []
  }

  /**
   * Settles the messages that an acknowledgement covers. Returns a round-trip time if it has one.
   */
  acknowledge(ack: PartOf<'ack'>, via: PathName, nowMs: number): number | undefined {
    // It has been overtaken by a later one, or is meant for an earlier link.
    if (ack.unsettled < this.#base || ack.unsettled > this.#nextNumber) {
      return undefined
    }

    const rejections = new Map(ack.rejected.map(({ number, reason }) => [number, reason]))
    let newest: Fragment | undefined

    while (this.#base < ack.unsettled) {
      newest = this.#unsettled.shift() as Fragment
      this.unsettledBytes -= newest.bytes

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
    return newest?.via === via && !isDistorted ? nowMs - newest.sentAtMs : undefined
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
      this.queue.shift()
      this.#sentBytes = 0
    } else {
      this.queue.retain((other) => other !== message)
    }
  }

  /** Fails the matching messages, and sends not another byte of them. */
  withdraw(matches: (message: OutgoingMessage) => boolean, outcome: Outcome): void {
    const first = this.queue.first()
    if (first !== undefined && matches(first)) {
      this.#sentBytes = 0
    }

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

  /** Cuts the next fragment from the queue, if the window and the message's gate allow it. */
  #cut(windowBytes: number, nowMs: number): Fragment | undefined {
    const message = this.queue.first()
    if (message === undefined || this.#unsettled.length >= LINK_WINDOW_FRAGMENTS) {
      return undefined
    }

    const data = message.data.subarray(this.#sentBytes, this.#sentBytes + FRAGMENT_BYTES_MAX)
    const bytes = data.length + LINK_OVERHEAD_BYTES

    // An open window always takes one fragment, however small the window is.
    const fits =
      this.unsettledBytes + bytes <= windowBytes || (this.unsettledBytes === 0 && windowBytes > 0)
    if (!fits || message.gate?.(data.length) === false) {
      return undefined
    }

    const isFirst = this.#sentBytes === 0
    this.#sentBytes += data.length

    let place: Fragment['place'] = isFirst ? 'first' : 'middle'
    if (this.#sentBytes === message.data.length) {
      place = isFirst ? 'only' : 'last'
      this.cancel(message) // Nothing of it is left to cut.
    }

    const number = this.#nextNumber++
    const via = this.#via as PathName
    const connection = (via === 'direct' ? message.connection : undefined) ?? MAIN_CONNECTION
    const fragment = { number, message, bytes, sentAtMs: nowMs, place, data, via, connection }

    this.#unsettled.push(fragment)
    this.unsettledBytes += bytes
    return fragment
  }

  #toPart(fragment: Fragment, via: PathName): OutgoingPart {
    const { number, place, data, connection } = fragment
    fragment.via = via

    return { kind: 'fragment', lane: this.#lane, base: this.#base, number, place, data, connection }
  }
}
