// Limits the new connections that a peer can start, and ignores late offers of closed ones.

import { FULL, take } from '../../base/token-bucket.ts'
import { OFFERS_BURST, OFFERS_PER_SECOND } from './limits.ts'

/** Closed connections that are remembered. A peer can have fewer in progress, because each takes a round trip or a timeout. */
const OVER_MAX = 8
const RATE = { perSecond: OFFERS_PER_SECOND, burst: OFFERS_BURST }

export class OfferLimit {
  /** Closed connections. Late frames must not open them again. */
  #over: number[] = []
  #paidUntilMs = FULL

  isOver(connection: number): boolean {
    return this.#over.includes(connection)
  }

  close(connection: number): void {
    this.#over = [...this.#over.slice(1 - OVER_MAX), connection]
  }

  /** Returns true if the peer may start another connection now. */
  admits(nowMs: number): boolean {
    const paid = take(this.#paidUntilMs, RATE, 1, nowMs)
    if (paid.ok) this.#paidUntilMs = paid.paidUntilMs
    return paid.ok
  }
}
