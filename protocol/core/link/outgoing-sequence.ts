// The sending half of a sequence. It numbers the fragments that its lane lets it cut, and keeps
// each one until the receiver has settled it.
//
// It has one rule for retrying. When an acknowledgement is overdue, or the carrier has changed, it
// sends a *probe*, and then repeats only what the answer shows to be missing. A receiver that is
// merely slow therefore gets nothing twice.

import { backoffMs } from '../base/backoff.ts'
import { Queue } from '../base/containers/queue.ts'
import type { Departure } from '../base/flow.ts'
import type { PathName } from '../base/traffic.ts'
import { NEVER, NO_BYTES } from '../base/units.ts'
import type { Rejection } from '../wire/frame-registry.ts'
import type { PartOf, SequenceName } from './frames.ts'
import {
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
  LINK_WINDOW_FRAGMENTS,
  MAIN_CONNECTION,
} from './limits.ts'
import type { MessageFlow } from './pacing.ts'

/** The bounds of the wait for an acknowledgement, which doubles with each probe. */
const RETRY_MIN_MS = 1_000
const RETRY_MAX_MS = 8_000

/** Returns false to hold a fragment of this size back. Wake the link when that changes. */
export type Gate = (bytes: number) => boolean

/** The way that a delivered message took, or why it failed. */
export type Outcome = PathName | Rejection | 'withdrawn' | 'abandoned'

export interface OutgoingMessage extends SequenceName {
  readonly data: Uint8Array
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

export class OutgoingSequence {
  unsettledBytes = 0
  /** How often the wait for an acknowledgement has run out since the last one. */
  retries = 0
  retryAtMs = NEVER

  readonly #name: SequenceName
  readonly #flow: MessageFlow
  readonly #unsettled = new Queue<Fragment>()
  #nextNumber: number
  /** The first fragment that is not known to have arrived. */
  #firstInFlight: number
  /** The first fragment that `takeCopies` has not returned. */
  #firstUncopied: number
  #windowBytes = LINK_WINDOW_BYTES

  /** The unanswered probe, and the first fragment that was sent after it. */
  #probe: { readonly token: number; readonly until: number } | undefined
  #lastToken = 0
  #isProbeDue = false
  #lost: Fragment[] = []

  /** `firstNumber` must exceed every number that an earlier link to the endpoint has used. */
  constructor(name: SequenceName, firstNumber: number, flow: MessageFlow) {
    this.#name = name
    this.#flow = flow
    this.#nextNumber = firstNumber
    this.#firstInFlight = firstNumber
    this.#firstUncopied = firstNumber
  }

  /** False if we only wait for a closed window, and the receiver has answered our probes. */
  get lacksAnswer(): boolean {
    return this.#unsettled.length > 0 || this.#probe !== undefined
  }

  /** An open window always takes one fragment, however small the window is. */
  hasRoomFor(dataBytes: number): boolean {
    if (this.unsettledBytes === 0) {
      return this.#windowBytes > 0
    }

    return (
      this.#unsettled.length < LINK_WINDOW_FRAGMENTS &&
      this.unsettledBytes + dataBytes + LINK_OVERHEAD_BYTES <= this.#windowBytes
    )
  }

  /** Makes a piece of a message the next fragment. */
  add(
    piece: Pick<Fragment, 'message' | 'place' | 'data'>,
    via: PathName,
    nowMs: number,
  ): OutgoingPart {
    const { message, place, data } = piece
    const departure = this.#flow.depart(data.length + LINK_OVERHEAD_BYTES, nowMs)
    const connection = (via === 'direct' ? message.connection : undefined) ?? MAIN_CONNECTION
    const number = this.#nextNumber++
    const fragment = { number, message, departure, place, data, via, connection }

    this.#unsettled.push(fragment)
    this.unsettledBytes += departure.bytes
    return this.#toPart(fragment)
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

  /** Returns the lost fragments, and a probe if one is due. `hasQueue` is true if messages wait. */
  takeRepairs(via: PathName, hasQueue: boolean, nowMs: number): OutgoingPart[] {
    if (!this.#isProbeDue && this.retryAtMs <= nowMs) {
      this.#isProbeDue = true
      this.retries++
    }

    const repeated = this.#lost.splice(0).filter(({ number }) => number >= this.#base)
    const parts: OutgoingPart[] = []

    for (const fragment of repeated) {
      fragment.via = via
      fragment.connection = MAIN_CONNECTION
      fragment.message.onProgress?.('repeated')
      parts.push(this.#toPart(fragment))
    }

    if (this.#isProbeDue && this.#awaitsAnswer(hasQueue)) {
      parts.push(this.#sendProbe())
      this.retryAtMs = NEVER
    }

    this.#isProbeDue = false
    return parts
  }

  /** Begins the wait for an acknowledgement, unless it is under way or none is needed. */
  scheduleRetry(hasQueue: boolean, roundTripMs: number, nowMs: number): void {
    if (!this.#awaitsAnswer(hasQueue)) {
      this.retryAtMs = NEVER
    } else if (this.retryAtMs === NEVER) {
      const firstWaitMs = Math.max(RETRY_MIN_MS, 2 * roundTripMs)
      this.retryAtMs = nowMs + backoffMs(this.retries, firstWaitMs, RETRY_MAX_MS)
    }
  }

  /** Returns the unsettled fragments for a second carrier, each of them once. */
  takeCopies(): OutgoingPart[] {
    const fragments = [...this.#unsettled].filter(({ number }) => number >= this.#firstUncopied)

    this.#firstUncopied = this.#nextNumber
    return fragments.map((fragment) => this.#toPart(fragment))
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
      this.#flow.onArrived(departure, nowMs)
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

    const hasReopened = this.#windowBytes === 0 && ack.windowBytes > 0
    if (newest !== undefined || hasReopened) {
      this.retries = 0
      this.retryAtMs = NEVER
    }

    // A carrier keeps its order, so whatever was sent before the probe has arrived or is lost. If
    // there are several connections, we blame only the one that holds up the sequence.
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

  /** Fails the matching messages, whose fragments then only take up their numbers. */
  withdraw(matches: (message: OutgoingMessage) => boolean, outcome: Outcome): void {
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
  #awaitsAnswer(hasQueue: boolean): boolean {
    return this.#unsettled.length > 0 || (hasQueue && this.#windowBytes === 0)
  }

  /**
   * A repeated probe keeps its token, so that several answers cause only one round of resending.
   */
  #sendProbe(): OutgoingPart {
    this.#probe ??= { token: ++this.#lastToken, until: this.#nextNumber }

    for (const fragment of this.#unsettled) {
      fragment.wasInDoubt = true
    }

    return { kind: 'probe', ...this.#name, base: this.#base, token: this.#probe.token }
  }

  #toPart({ number, place, data, connection }: Fragment): OutgoingPart {
    const { lane, priority } = this.#name
    return { kind: 'fragment', lane, priority, base: this.#base, number, place, data, connection }
  }
}
