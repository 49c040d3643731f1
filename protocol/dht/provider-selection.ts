// Chooses the providers of a key that an answer names, and the one that a full list evicts.
// A provider sets its own creation time and lifetime, so neither gives it an advantage.

import { type Random, randomU32 } from '../core/base/machine-interface.ts'
import { rendezvousOrder } from '../core/base/rendezvous-hash.ts'

export class ProviderSelection {
  readonly #random: Random
  #salt: string | undefined

  constructor(random: Random) {
    this.#random = random
  }

  /** Returns a random sample. Only its first half prefers the region `near`, so one region cannot hide the others. */
  sample<Row extends { readonly region: string }>(rows: readonly Row[], limit: number, near: string): Row[] {
    const shuffled = rows
      .map((row) => ({ row, at: this.#random() }))
      .sort((a, b) => a.at - b.at)
      .map(({ row }) => row)
    const nearby = shuffled.filter(({ region }) => region === near).slice(0, Math.ceil(limit / 2))
    return [...new Set([...nearby, ...shuffled])].slice(0, limit)
  }

  /**
   * Returns an expired provider, or else the first in a random order that stays the same. With a new
   * draw each time, an attacker could repeat its writes until all honest providers are gone.
   */
  toEvict(byPeer: ReadonlyMap<string, { readonly expiresAtMs: number }>, nowMs: number): string {
    for (const [peer, { expiresAtMs }] of byPeer) if (expiresAtMs <= nowMs) return peer
    this.#salt ??= `${randomU32(this.#random)}`
    return rendezvousOrder([...byPeer.keys()], this.#salt)[0] ?? ''
  }
}
