// Sends our offers, answers and ICE candidates to the peer, for the negotiation in machine.ts.
// These *signals* travel through the room and can be lost, so we keep them and repeat them. A
// *round* is one offer and its answer.
//
// This class has no state of its own. It records what has been sent, and when to repeat it, in the
// `Connection` that machine.ts passes in.

import { NEVER } from '../../base/units.ts'
import type { SignalFrame } from '../../wire/frames.ts'
import { type Connection, isNegotiating } from './connection.ts'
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

export class OutgoingSignals {
  readonly send: (frame: SignalFrame) => void

  constructor(send: (frame: SignalFrame) => void) {
    this.send = send
  }

  sendOffer(connection: Connection, { round, sdp }: Description, nowMs: number): void {
    // We may have abandoned this offer while the browser was creating it.
    if (connection.pendingOffer === undefined || connection.round !== round) {
      return
    }

    const frame = { kind: 'offer', connection: connection.id, round, sdp } as const
    connection.pendingOffer = { frame, resendAtMs: nowMs + SIGNAL_RESEND_MS }
    this.send(frame)
    this.sendCandidates(connection, nowMs)
  }

  sendAnswer(connection: Connection, { round, sdp }: Description, nowMs: number): void {
    // A newer offer may have arrived while the browser was creating this answer.
    if (connection.lastAnswer?.round !== round) {
      return
    }

    const frame = { kind: 'answer', connection: connection.id, round, sdp } as const
    connection.lastAnswer.frame = frame
    this.send(frame)
    this.sendCandidates(connection, nowMs)
  }

  onLocalCandidate(connection: Connection, candidate: string, nowMs: number): void {
    const isFirstReflexive = isReflexive(candidate) && !connection.candidates.some(isReflexive)
    const isUrgent = connection.candidates.length === 0 || isFirstReflexive
    const waitMs = isUrgent ? 0 : CANDIDATE_GATHER_MS

    connection.candidates.push(candidate)
    connection.candidatesDueAtMs = Math.min(connection.candidatesDueAtMs ?? NEVER, nowMs + waitMs)
  }

  /**
   * Sends our ICE candidates, but only after the offer or answer that they belong to. Candidates
   * are not acknowledged, so all are repeated until the connection opens.
   */
  sendCandidates(connection: Connection, nowMs: number): void {
    connection.candidatesDueAtMs = undefined

    // An offer or answer has no `frame` until the browser has created it.
    const description = connection.pendingOffer ?? connection.lastAnswer
    const isBeingCreated = description !== undefined && description.frame === undefined
    if (isBeingCreated) {
      return
    }

    // Without new candidates we repeat the old ones, but only while ICE is trying to connect.
    const hasSentAll = connection.candidatesSent === connection.candidates.length
    if (hasSentAll) {
      if (!isNegotiating(connection)) {
        return
      }
      connection.candidatesSent = 0
    }

    if (connection.candidates.length === 0) {
      return
    }

    const candidates = connection.candidates.slice(connection.candidatesSent)
    this.send({ kind: 'candidates', connection: connection.id, candidates })
    connection.candidatesSent = connection.candidates.length

    if (isNegotiating(connection)) {
      connection.candidatesDueAtMs = nowMs + SIGNAL_RESEND_MS
    }
  }

  /** Repeats everything that the peer may have missed. */
  resendAll(connection: Connection, nowMs: number): void {
    const { pendingOffer, lastAnswer, round } = connection
    if (pendingOffer?.frame !== undefined) {
      pendingOffer.resendAtMs = nowMs + SIGNAL_RESEND_MS
      this.send(pendingOffer.frame)
    } else if (!isNegotiating(connection)) {
      // The connection is open, and no restart is in progress.
      return
    } else if (lastAnswer?.round === round && lastAnswer.frame !== undefined) {
      this.send(lastAnswer.frame)
    }

    connection.candidatesSent = 0
    this.sendCandidates(connection, nowMs)
  }
}

/** A reflexive candidate is our public address, as a STUN server sees it. */
function isReflexive(candidate: string): boolean {
  return candidate.includes(' typ srflx')
}
