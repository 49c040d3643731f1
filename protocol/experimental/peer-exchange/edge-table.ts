// Holds the edges that peers have recommended through peer exchange (machine.ts), which the client
// can turn to if its own edges fail. A peer that recommends an edge is its "referrer".
//
// A client cannot tell good edges from bad ones. It therefore ranks edges by their number of
// referrers, and lets each referrer vouch for only a few edges.

import { pickOne } from '../../core/base/containers/collections.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import {
  EDGE_REFERRERS_MAX,
  REFERRED_EDGE_RETENTION_MS,
  REFERRED_EDGES_STORED_MAX,
} from '../../core/failover/limits.ts'

/**
 * An edge that peers have recommended. Clients use such an edge only when no other edge responds.
 */
export interface ReferredEdge {
  readonly url: string
  /** Some of the peers that recommended this edge, oldest first. */
  readonly referrers: readonly string[]
  readonly referredAtMs: number
}

/**
 * Maximum number of edges that one referrer can vouch for. If it recommends another edge, its
 * recommendation of the oldest one is dropped.
 */
export const PEX_EDGES_PER_REFERRER_MAX = 3

export class EdgeTable {
  readonly #edges = new Map<string, ReferredEdge>()
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  /** All edges, sorted by descending number of referrers and then by order of arrival. */
  get all(): readonly ReferredEdge[] {
    return [...this.#edges.values()].sort(
      (one, other) => other.referrers.length - one.referrers.length,
    )
  }

  /**
   * Restores the stored edges that have not expired. Their number was already limited when they
   * were stored.
   */
  restore(edges: readonly ReferredEdge[], nowMs: number): void {
    for (const edge of edges) {
      if (nowMs - edge.referredAtMs < REFERRED_EDGE_RETENTION_MS) {
        this.#edges.set(edge.url, edge)
      }
    }
  }

  /** Records a recommendation. Returns true if the edge is new or has gained a referrer. */
  add(url: string, referrer: string, nowMs: number): boolean {
    const { referrers = [] } = this.#edges.get(url) ?? {}
    const isNewReferrer = !referrers.includes(referrer) && referrers.length < EDGE_REFERRERS_MAX

    // A referrer at its limit gives up its oldest recommendation for this one.
    const recommended = this.#recommendedBy(referrer)
    if (isNewReferrer && recommended.length >= PEX_EDGES_PER_REFERRER_MAX) {
      this.#removeReferrer(recommended[0] as ReferredEdge, referrer)
    }

    const isNewEdge = referrers.length === 0
    if (isNewEdge && this.#edges.size >= REFERRED_EDGES_STORED_MAX) {
      this.#evictOne()
    }

    this.#edges.set(url, {
      url,
      referrers: isNewReferrer ? [...referrers, referrer] : referrers,
      referredAtMs: nowMs,
    })

    return isNewReferrer
  }

  /** Withdraws the recommendations of a dishonest referrer. Returns true if it had made any. */
  forgetReferrer(referrer: string): boolean {
    const recommended = this.#recommendedBy(referrer)
    for (const edge of recommended) {
      this.#removeReferrer(edge, referrer)
    }

    return recommended.length > 0
  }

  expire(nowMs: number): void {
    for (const [url, { referredAtMs }] of this.#edges) {
      if (nowMs - referredAtMs >= REFERRED_EDGE_RETENTION_MS) {
        this.#edges.delete(url)
      }
    }
  }

  #recommendedBy(referrer: string): ReferredEdge[] {
    return [...this.#edges.values()].filter(({ referrers }) => referrers.includes(referrer))
  }

  /** Withdraws one recommendation. An edge that has none left is removed. */
  #removeReferrer(edge: ReferredEdge, referrer: string): void {
    const referrers = edge.referrers.filter((other) => other !== referrer)
    if (referrers.length === 0) {
      this.#edges.delete(edge.url)
    } else {
      this.#edges.set(edge.url, { ...edge, referrers })
    }
  }

  /**
   * Evicts a random edge among those with the fewest referrers, so that an attacker gains nothing
   * by recommending its edges first or last.
   */
  #evictOne(): void {
    const edges = [...this.#edges.values()]
    const fewest = Math.min(...edges.map(({ referrers }) => referrers.length))
    const weakest = edges.filter(({ referrers }) => referrers.length === fewest)

    const evicted = pickOne(weakest, this.#random)
    if (evicted !== undefined) {
      this.#edges.delete(evicted.url)
    }
  }
}
