// Decides when changes of our own presence are sent. A cursor can change hundreds of times a second, so changes are merged, and most of
// them travel as datagrams: a lost packet then delays nothing. The last change is always repeated reliably.

/** Changes are at least this far apart: 60 a second, as screens show them. */
const INTERVAL_MS = 1_000 / 60
/** In a large room where everyone moves at once, the edge forwards at most this many changes a second. */
const DELIVERIES_PER_SECOND = 5_000
/** However large the room is, changes are not further apart than this. */
const INTERVAL_MAX_MS = 2_000
/** At most one change in this time is sent reliably. */
const RELIABLE_INTERVAL_MS = 250

export class PresencePacer {
  /** `unconfirmed`: the newest state has left only as a datagram. */
  #state: 'settled' | 'changed' | 'unconfirmed' = 'settled'
  #sentAtMs = Number.NEGATIVE_INFINITY
  #reliableAtMs = Number.NEGATIVE_INFINITY

  changed(): void {
    this.#state = 'changed'
  }

  /** `audience` is the number of members to whom the edge forwards each change. Returns Infinity if there is nothing to send. */
  dueAtMs(audience: number): number {
    if (this.#state === 'settled') return Number.POSITIVE_INFINITY
    if (this.#state === 'unconfirmed') return this.#reliableAtMs + RELIABLE_INTERVAL_MS
    const forwardingMs = (audience ** 2 * 1_000) / DELIVERIES_PER_SECOND
    return Math.max(0, this.#sentAtMs + Math.min(Math.max(INTERVAL_MS, forwardingMs), INTERVAL_MAX_MS))
  }

  /** Returns how to send the presence now, or undefined if it is not due. */
  take(
    audience: number,
    nowMs: number,
  ): { readonly isNew: boolean; readonly isReliable: boolean } | undefined {
    if (this.dueAtMs(audience) > nowMs) return undefined
    const isNew = this.#state === 'changed'
    const isReliable = nowMs - this.#reliableAtMs >= RELIABLE_INTERVAL_MS
    this.#state = isReliable ? 'settled' : 'unconfirmed'
    this.#sentAtMs = nowMs
    if (isReliable) this.#reliableAtMs = nowMs
    return { isNew, isReliable }
  }
}
