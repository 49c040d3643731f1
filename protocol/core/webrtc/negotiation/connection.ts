// What the negotiation (machine.ts) knows about one RTCPeerConnection. A *round* is one offer and
// its answer. The first round opens the connection, and each ICE restart begins another.

import type { FrameOf } from '../../wire/frames.ts'

/** machine.ts and outgoing-signals.ts update these fields in place. */
export interface Connection {
  readonly id: number
  round: number
  /**
   * Our offer in this round, until it is answered. `frame` is set once the browser has created the
   * offer.
   */
  pendingOffer: { frame: FrameOf<'offer'> | undefined; resendAtMs: number } | undefined
  /** The peer's last round that we answered. The answer is kept in case it must be resent. */
  lastAnswer: { readonly round: number; frame: FrameOf<'answer'> | undefined } | undefined
  /** True once we have received a description from the peer. */
  hasPeerDescription: boolean
  isOpen: boolean
  /** True if the connection is open but the link receives nothing on it. */
  isSilent: boolean
  /** True if the connection is open but ICE reports it as disconnected. */
  isDisconnected: boolean
  /** The attempt or restart fails at this time. */
  deadlineMs: number | undefined
  /** ICE restarts at this time, unless the connection recovers. */
  restartAtMs: number | undefined
  /** Our candidates of this round, and how many of them were sent. */
  candidates: string[]
  candidatesSent: number
  /** When we next send candidates, or repeat them. */
  candidatesDueAtMs: number | undefined
}

export function newConnection(id: number, deadlineMs: number): Connection {
  return {
    id,
    round: 0,
    pendingOffer: undefined,
    lastAnswer: undefined,
    hasPeerDescription: false,
    isOpen: false,
    isSilent: false,
    isDisconnected: false,
    deadlineMs,
    restartAtMs: undefined,
    candidates: [],
    candidatesSent: 0,
    candidatesDueAtMs: undefined,
  }
}

/** An offer can be resent only once the browser has created it. */
export function offerResendAtMs({ pendingOffer }: Connection): number | undefined {
  return pendingOffer?.frame === undefined ? undefined : pendingOffer.resendAtMs
}

/** Returns true during the first attempt and during an ICE restart, which both have a deadline. */
export function isNegotiating({ deadlineMs }: Connection): boolean {
  return deadlineMs !== undefined
}

/** Cancels a planned ICE restart. One whose offer is still unanswered keeps its deadline. */
export function markWorking(connection: Connection): void {
  connection.isSilent = false
  connection.isDisconnected = false
  connection.restartAtMs = undefined

  if (connection.pendingOffer === undefined) {
    connection.deadlineMs = undefined
  }
}
