// The queue of peers that claim to know more of an agreement's numbered decisions than we do.
// catch-up.ts asks them for those decisions, one peer at a time.

import { NEVER } from '../../../core/base/units.ts'

/** How long a peer has to answer before we ask the next one. */
const PEER_TIMEOUT_MS = 2_000

export class PeersAhead {
  /** The number of the decision that each peer claims to be working on, in the order of asking. */
  readonly #claims = new Map<string, number>()
  #nextRequestAtMs = 0
  /** The peer that we asked last, and the decision that we were working on then. */
  #lastRequest: { readonly peer: string; readonly ownNumber: number } | undefined

  /** When the next peer may be asked. */
  get dueAtMs(): number {
    return this.#claims.size > 0 ? this.#nextRequestAtMs : NEVER
  }

  add(peer: string, decisionNumber: number): void {
    this.#claims.set(peer, decisionNumber)
  }

  /** Ends the wait for the peer's answer, if that has got us further. */
  finishAnswer(peer: string, ownNumber: number): void {
    if (this.#lastRequest?.peer === peer && this.#lastRequest.ownNumber < ownNumber) {
      this.#lastRequest = undefined
      this.#nextRequestAtMs = 0
    }
  }

  /** Removes and returns the next peer to ask, unless the previous one still has time to answer. */
  takeIfDue(ownNumber: number, nowMs: number): string | undefined {
    const [peer] = this.#claims.keys()
    if (peer === undefined || nowMs < this.#nextRequestAtMs) {
      return undefined
    }

    this.#claims.delete(peer)
    this.#lastRequest = { peer, ownNumber }
    this.#nextRequestAtMs = nowMs + PEER_TIMEOUT_MS
    return peer
  }

  /** Forgets the peers that are no further than this decision. */
  forgetUpTo(decisionNumber: number): void {
    for (const [peer, claimed] of this.#claims) {
      if (claimed <= decisionNumber) {
        this.#claims.delete(peer)
      }
    }
  }
}
