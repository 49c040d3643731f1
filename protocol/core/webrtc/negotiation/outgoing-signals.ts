// Sends the offers, answers and ICE candidates of one connection to the peer. These *signals*
// travel through the room and can be lost, so we keep them and repeat them.
//
// A *round* is one offer and its answer. The first round opens the connection, and each ICE restart
// begins another. The browser creates our *description* (the offer or the answer) some time after
// the round has begun, and our candidates must not be sent before it.

import { earliest } from '../../base/deadlines.ts'
import type { FrameOf, SignalFrame } from '../../wire/frames.ts'
import type { Description } from './types.ts'

/**
 * An unanswered offer is resent after this time, because the room's socket may have been
 * reconnecting.
 */
export const SIGNAL_RESEND_MS = 3_000
/**
 * The first candidate of a round is sent at once, so that ICE can start. So is the first reflexive
 * one, which peers behind different NATs need. Others that are gathered within this time share a
 * frame.
 */
const CANDIDATE_GATHER_MS = 20

interface SignalsOwner {
  send(frame: SignalFrame): void
  /** True during the first attempt and during an ICE restart. */
  isNegotiating(): boolean
}

export class OutgoingSignals {
  readonly #connection: number
  readonly #owner: SignalsOwner
  #round = 0
  /** Our unanswered offer in this round. It is empty until the browser has created it. */
  #pendingOffer: { readonly frame?: FrameOf<'offer'>; resendAtMs?: number } | undefined
  /** The last round in which we answered. `frame` is missing until the browser has created it. */
  #lastAnswer: { readonly round: number; frame?: FrameOf<'answer'> } | undefined
  /** Our candidates of this round. */
  #candidates: string[] = []
  #sentCount = 0
  #candidatesDueAtMs: number | undefined

  constructor(connection: number, owner: SignalsOwner) {
    this.#connection = connection
    this.#owner = owner
  }

  get round(): number {
    return this.#round
  }

  /** True from the start of our offer until the peer has answered it. */
  get isOffering(): boolean {
    return this.#pendingOffer !== undefined
  }

  /** When to call `sendCandidates`. */
  get candidatesDueAtMs(): number | undefined {
    return this.#candidatesDueAtMs
  }

  /** When to call `resendAll`, because our offer is still unanswered. */
  get resendAtMs(): number | undefined {
    return this.#pendingOffer?.resendAtMs
  }

  hasAnswered(round: number): boolean {
    return this.#lastAnswer?.round === round
  }

  beginOffer(): void {
    this.#beginRound(this.#round + 1)
    this.#pendingOffer = {}
  }

  /** Stops waiting for an answer to our offer. */
  endOffer(): void {
    this.#pendingOffer = undefined
  }

  /** If we were offering too, the browser rolls back our offer when it accepts the peer's. */
  beginAnswer(round: number): void {
    this.#beginRound(round)
    this.#pendingOffer = undefined
    this.#lastAnswer = { round }
  }

  #beginRound(round: number): void {
    this.#round = round
    this.#candidates = []
    this.#sentCount = 0
  }

  sendOffer({ round, sdp }: Description, nowMs: number): void {
    // We may have abandoned this offer while the browser was creating it.
    if (!this.isOffering || this.#round !== round) {
      return
    }

    const frame = { kind: 'offer', connection: this.#connection, round, sdp } as const
    this.#pendingOffer = { frame, resendAtMs: nowMs + SIGNAL_RESEND_MS }
    this.#owner.send(frame)
    this.sendCandidates(nowMs)
  }

  sendAnswer({ round, sdp }: Description, nowMs: number): void {
    // A newer offer may have arrived while the browser was creating this answer.
    if (!this.hasAnswered(round)) {
      return
    }

    const frame = { kind: 'answer', connection: this.#connection, round, sdp } as const
    this.#lastAnswer = { round, frame }
    this.#owner.send(frame)
    this.sendCandidates(nowMs)
  }

  /** The peer has repeated its offer, and must get our answer before any newer offer of ours. */
  resendAnswer(nowMs: number): void {
    if (this.#lastAnswer?.frame !== undefined) {
      this.#owner.send(this.#lastAnswer.frame)
    }

    // Our candidates were probably lost with the answer, so we send them all again.
    if (!this.isOffering) {
      this.#sentCount = 0
    }

    this.sendCandidates(nowMs)
  }

  addCandidate(candidate: string, nowMs: number): void {
    const isFirstReflexive = isReflexive(candidate) && !this.#candidates.some(isReflexive)
    const isUrgent = this.#candidates.length === 0 || isFirstReflexive
    const waitMs = isUrgent ? 0 : CANDIDATE_GATHER_MS

    this.#candidates.push(candidate)
    this.#candidatesDueAtMs = earliest([this.#candidatesDueAtMs, nowMs + waitMs])
  }

  /** Candidates are not acknowledged, so all are repeated until the connection opens. */
  sendCandidates(nowMs: number): void {
    this.#candidatesDueAtMs = undefined

    const description = this.#pendingOffer ?? this.#lastAnswer
    const isBeingCreated = description !== undefined && description.frame === undefined
    if (isBeingCreated) {
      return
    }

    // Without new candidates we repeat the old ones, but only while ICE is trying to connect.
    const isNegotiating = this.#owner.isNegotiating()
    const unsent = this.#candidates.slice(this.#sentCount)
    const candidates = unsent.length === 0 && isNegotiating ? [...this.#candidates] : unsent
    if (candidates.length === 0) {
      return
    }

    this.#owner.send({ kind: 'candidates', connection: this.#connection, candidates })
    this.#sentCount = this.#candidates.length

    if (isNegotiating) {
      this.#candidatesDueAtMs = nowMs + SIGNAL_RESEND_MS
    }
  }

  /** Repeats everything that the peer may have missed. */
  resendAll(nowMs: number): void {
    const offer = this.#pendingOffer
    const answer = this.#lastAnswer?.frame

    if (offer?.frame !== undefined) {
      offer.resendAtMs = nowMs + SIGNAL_RESEND_MS
      this.#owner.send(offer.frame)
    } else if (!this.#owner.isNegotiating()) {
      return
    } else if (answer?.round === this.#round) {
      this.#owner.send(answer)
    }

    this.#sentCount = 0
    this.sendCandidates(nowMs)
  }
}

/** A reflexive candidate is our public address, as a STUN server sees it. */
function isReflexive(candidate: string): boolean {
  return candidate.includes(' typ srflx')
}
