// Sends the offers, answers and ICE candidates of one connection to the peer. These *signals*
// travel through the room and can be lost, so we keep them and repeat them.
//
// A *round* is one offer and its answer. The first round opens the connection, and each ICE restart
// begins another. The browser creates our *description* (the offer or the answer) some time after
// the round has begun, and our candidates must not be sent before it.

import { earliest } from '../../base/deadlines.ts'
import type { SignalOf, SignalFrame } from '../../wire/signal-frames.ts'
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

/** The state of our latest offer, or of our latest answer. */
type DescriptionState<Kind extends 'offer' | 'answer'> =
  /** There is none. */
  | undefined
  /** The browser is still creating it. */
  | { readonly kind: 'creating'; readonly round: number }
  /** We have sent it in this frame, whose `kind` is 'offer' or 'answer'. */
  | SignalOf<Kind>

export class OutgoingSignals {
  readonly #connectionNumber: number
  readonly #owner: SignalsOwner
  #round = 0
  /** Our offer in this round, until the peer has answered it. */
  #offer: DescriptionState<'offer'>
  #resendAtMs: number | undefined
  /** Our latest answer. It outlasts its round, because the peer may still ask for it again. */
  #answer: DescriptionState<'answer'>
  /** Our candidates of this round. */
  #candidates: string[] = []
  #sentCandidateCount = 0
  #candidatesDueAtMs: number | undefined

  constructor(connectionNumber: number, owner: SignalsOwner) {
    this.#connectionNumber = connectionNumber
    this.#owner = owner
  }

  get round(): number {
    return this.#round
  }

  /** True from the start of our offer until the peer has answered it. */
  get isOffering(): boolean {
    return this.#offer !== undefined
  }

  /** When to call `sendCandidates`. */
  get candidatesDueAtMs(): number | undefined {
    return this.#candidatesDueAtMs
  }

  /** When to call `resendAll`, because our offer is still unanswered. */
  get resendAtMs(): number | undefined {
    return this.#resendAtMs
  }

  /** True if our latest answer belongs to this round, even if it is still being created. */
  isAnswerRound(round: number): boolean {
    return this.#answer?.round === round
  }

  beginOffer(): void {
    this.#beginRound(this.#round + 1)
    this.#offer = { kind: 'creating', round: this.#round }
  }

  /** Stops waiting for an answer to our offer. */
  endOffer(): void {
    this.#offer = undefined
    this.#resendAtMs = undefined
  }

  /** If we were offering too, the browser rolls back our offer when it accepts the peer's. */
  beginAnswer(round: number): void {
    this.#beginRound(round)
    this.#answer = { kind: 'creating', round }
  }

  #beginRound(round: number): void {
    this.endOffer()
    this.#round = round
    this.#candidates = []
    this.#sentCandidateCount = 0
  }

  sendOffer({ round, sdp }: Description, nowMs: number): void {
    // We may have abandoned this offer while the browser was creating it.
    if (this.#offer?.round !== round) {
      return
    }

    this.#offer = { kind: 'offer', connection: this.#connectionNumber, round, sdp }
    this.#resendAtMs = nowMs + SIGNAL_RESEND_MS
    this.#owner.send(this.#offer)
    this.sendCandidates(nowMs)
  }

  sendAnswer({ round, sdp }: Description, nowMs: number): void {
    // A newer offer may have arrived while the browser was creating this answer.
    if (!this.isAnswerRound(round)) {
      return
    }

    this.#answer = { kind: 'answer', connection: this.#connectionNumber, round, sdp }
    this.#owner.send(this.#answer)
    this.sendCandidates(nowMs)
  }

  /** The peer has repeated its offer, and must get our answer before any newer offer of ours. */
  resendAnswer(nowMs: number): void {
    if (this.#answer?.kind === 'answer') {
      this.#owner.send(this.#answer)
    }

    if (this.isOffering) {
      // Our newer offer has discarded the answer's candidates, so we can send only the offer's.
      this.sendCandidates(nowMs)
    } else {
      // The answer's candidates were probably lost together with it.
      this.#sendAllCandidates(nowMs)
    }
  }

  addCandidate(candidate: string, nowMs: number): void {
    const isFirstReflexive = isReflexive(candidate) && !this.#candidates.some(isReflexive)
    const isUrgent = this.#candidates.length === 0 || isFirstReflexive
    const waitMs = isUrgent ? 0 : CANDIDATE_GATHER_MS

    this.#candidates.push(candidate)
    this.#candidatesDueAtMs = earliest([this.#candidatesDueAtMs, nowMs + waitMs])
  }

  /**
   * Sends the candidates that we have not sent yet. The peer does not acknowledge candidates, so
   * while we are negotiating, a timer calls this again. If none is new by then, all are resent.
   */
  sendCandidates(nowMs: number): void {
    const hasNew = this.#sentCandidateCount < this.#candidates.length
    if (!hasNew && this.#owner.isNegotiating()) {
      this.#sendAllCandidates(nowMs)
    } else {
      this.#sendNewCandidates(nowMs)
    }
  }

  #sendNewCandidates(nowMs: number): void {
    this.#candidatesDueAtMs = undefined

    // While we have an open offer, the candidates belong to it, and otherwise to our answer.
    const description = this.#offer ?? this.#answer
    if (description?.kind === 'creating') {
      return // `sendOffer` or `sendAnswer` will send the candidates.
    }

    const isNegotiating = this.#owner.isNegotiating()
    const candidates = this.#candidates.slice(this.#sentCandidateCount)
    if (candidates.length === 0) {
      return
    }

    this.#owner.send({ kind: 'candidates', connection: this.#connectionNumber, candidates })
    this.#sentCandidateCount = this.#candidates.length

    if (isNegotiating) {
      this.#candidatesDueAtMs = nowMs + SIGNAL_RESEND_MS
    }
  }

  #sendAllCandidates(nowMs: number): void {
    this.#sentCandidateCount = 0
    this.#sendNewCandidates(nowMs)
  }

  /**
   * Repeats this round's offer or answer, and its candidates. That is needed only while an offer
   * that we have sent is unanswered, or while we are negotiating.
   */
  resendAll(nowMs: number): void {
    const offer = this.#offer
    const answer = this.#answer
    const isOfferSent = offer?.kind === 'offer'
    if (!isOfferSent && !this.#owner.isNegotiating()) {
      return
    }

    if (isOfferSent) {
      this.#resendAtMs = nowMs + SIGNAL_RESEND_MS
      this.#owner.send(offer)
    } else if (answer?.kind === 'answer' && answer.round === this.#round) {
      this.#owner.send(answer)
    }

    this.#sendAllCandidates(nowMs)
  }
}

/** A reflexive candidate is our public address, as a STUN server sees it. */
function isReflexive(candidate: string): boolean {
  return candidate.includes(' typ srflx')
}
