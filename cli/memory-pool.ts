// Bounds the memory that clients of `waypost serve` can occupy with what they send. Their
// unfinished WebSocket messages and the bodies of their unanswered requests share one pool of a
// fixed size. When it is full, holders are evicted until the rest fits.

import type { AddressGroup } from './http-connections.ts'

/** Twice the largest message that workerd accepts. */
export const POOL_BYTES = 64 * 2 ** 20
/** Each chunk is charged this much extra, so that sending single bytes gains nothing. */
const CHUNK_OVERHEAD_BYTES = 512

/** A WebSocket or a request. */
export interface Holder {
  readonly address: AddressGroup
  /** Must free the memory. The pool has already released it. */
  evict(): void
}

export class MemoryPool {
  /** What each holder has, and when the oldest of those bytes arrived. */
  readonly #holdings = new Map<Holder, { bytes: number; readonly sinceMs: number }>()
  #totalBytes = 0

  /** Counts one chunk against the pool. That may evict any holder, including this one. */
  charge(holder: Holder, chunkBytes: number): void {
    const bytes = chunkBytes + CHUNK_OVERHEAD_BYTES
    const holding = this.#holdings.get(holder) ?? { bytes: 0, sinceMs: performance.now() }
    holding.bytes += bytes
    this.#holdings.set(holder, holding)
    this.#totalBytes += bytes

    while (this.#totalBytes > POOL_BYTES) {
      const evicted = this.#chooseOneToEvict() ?? holder
      this.release(evicted)
      evicted.evict()
    }
  }

  release(holder: Holder): void {
    this.#totalBytes -= this.#holdings.get(holder)?.bytes ?? 0
    this.#holdings.delete(holder)
  }

  /**
   * Returns the holder with the largest product of bytes and waiting time. If only time counted, an
   * attacker's large messages could push out a slow user's small one. If only size counted, many
   * small messages that never end could keep out every larger one.
   *
   * Many small and recent holders would still push out a slow user's upload. So an address that has
   * most of the pool displaces only itself.
   */
  #chooseOneToEvict(): Holder | undefined {
    const dominant = this.#findDominantAddress()
    const nowMs = performance.now()
    let costliest: Holder | undefined
    let highestCost = 0

    for (const [holder, { bytes, sinceMs }] of this.#holdings) {
      // The extra millisecond gives a cost to bytes that have only just arrived.
      const heldMs = nowMs - sinceMs + 1
      const cost = bytes * heldMs
      const isCandidate = dominant === undefined || holder.address === dominant
      if (isCandidate && cost > highestCost) {
        costliest = holder
        highestCost = cost
      }
    }

    return costliest
  }

  /** Returns the address that holds more than half of the bytes, if there is one. */
  #findDominantAddress(): AddressGroup | undefined {
    const bytesByAddress = new Map<AddressGroup, number>()

    for (const [{ address }, { bytes }] of this.#holdings) {
      const sum = (bytesByAddress.get(address) ?? 0) + bytes
      if (sum > this.#totalBytes / 2) {
        return address
      }

      bytesByAddress.set(address, sum)
    }

    return undefined
  }
}
