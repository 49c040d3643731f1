// Chooses which providers of a key to return, and which to evict when the key has too many. Providers set their own creation
// time and lifetime, so neither may influence the choice.

import { type Random, randomU32 } from '../core/base/machine-interface.ts'
import { shuffled } from '../core/base/random.ts'
import { rendezvousOrder } from '../core/base/rendezvous-hash.ts'

export class ProviderSelection {
  readonly #random: Random
  #salt: string | undefined

  constructor(random: Random) {
    this.#random = random
  }

  /**
   * Returns a random sample. At most half of it is reserved for the region `near`, so that one region cannot crowd out the
   * others.
   */
  sample<Row extends { readonly region: string }>(rows: readonly Row[], limit: number, near: string): Row[] {
    const candidates = shuffled(rows, this.#random)
    const nearby = candidates.filter(({ region }) => region === near).slice(0, Math.ceil(limit / 2))
    return [...new Set([...nearby, ...candidates])].slice(0, limit)
  }

  /**
   * Returns an expired provider if there is one, and otherwise the first in a random but fixed order. If the choice were drawn
   * afresh each time, an attacker could keep writing until every honest provider had been evicted.
   */
  toEvict(byPeer: ReadonlyMap<string, { readonly expiresAtMs: number }>, nowMs: number): string {
    for (const [peer, { expiresAtMs }] of byPeer) if (expiresAtMs <= nowMs) return peer
    this.#salt ??= `${randomU32(this.#random)}`
    return rendezvousOrder([...byPeer.keys()], this.#salt)[0] ?? ''
  }
}
