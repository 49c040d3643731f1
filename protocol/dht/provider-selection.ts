// Chooses which providers of a key to return, and which to evict when the key has too many.
// Providers choose the creation time and lifetime of their own entries, so the selection must not
// favour newer or longer-lived entries.

import { shuffled } from '../core/base/containers/collections.ts'
import { type Random, randomU32 } from '../core/base/machine-interface.ts'
import { rendezvousOrder } from '../core/base/rendezvous-hash.ts'

export class ProviderSelection {
  readonly #random: Random
  /** Fixes the order of eviction. It is drawn on first use. */
  #salt: string | undefined

  constructor(random: Random) {
    this.#random = random
  }

  /**
   * Returns a random sample. Up to half of the sample is reserved for providers in the region
   * `near`, and the rest is drawn from all regions.
   */
  sample<Row extends { readonly region: string }>(
    rows: readonly Row[],
    limit: number,
    near: string,
  ): Row[] {
    const candidates = shuffled(rows, this.#random)
    const nearby = candidates.filter(({ region }) => region === near).slice(0, Math.ceil(limit / 2))
    // The set removes the second occurrence of each nearby provider.
    return [...new Set([...nearby, ...candidates])].slice(0, limit)
  }

  /**
   * Chooses an expired provider to evict. If none has expired, it chooses the first provider in a
   * random but fixed order. If the choice were drawn afresh each time, an attacker could keep
   * writing until every honest provider had been evicted.
   */
  chooseEviction(
    byPeer: ReadonlyMap<string, { readonly expiresAtMs: number }>,
    nowMs: number,
  ): string {
    for (const [peer, { expiresAtMs }] of byPeer) {
      if (expiresAtMs <= nowMs) {
        return peer
      }
    }

    this.#salt ??= `${randomU32(this.#random)}`
    return rendezvousOrder([...byPeer.keys()], this.#salt)[0] ?? ''
  }
}
