// The key chains that we hold for one sender, oldest first. The newest stays until it is replaced. An older one is kept only for frames
// that are still in transit, and is erased when a frame of a newer one has been decrypted, or after `BROADCAST_REPLACED_MS`.

import { equalBytes } from '../base/bytes.ts'
import { BROADCAST_GENERATIONS_KEPT, BROADCAST_REPLACED_MS } from './limits.ts'
import type { ReceiverChain } from './receiver-chain.ts'

interface Generation {
  readonly chain: ReceiverChain
  /** Set when the next generation arrives. */
  eraseAtMs?: number
}

export class Generations {
  readonly #kept: Generation[] = []
  #erasedIds: Uint8Array[] = []

  get wakeAtMs(): number | undefined {
    return this.#kept[0]?.eraseAtMs
  }

  chain(id: Uint8Array): ReceiverChain | undefined {
    return this.#kept.find(({ chain }) => equalBytes(chain.id, id))?.chain
  }

  hasErased(id: Uint8Array): boolean {
    return this.#erasedIds.some((erased) => equalBytes(erased, id))
  }

  add(chain: ReceiverChain, nowMs: number): void {
    const replaced = this.#kept.at(-1)
    if (replaced !== undefined) replaced.eraseAtMs = nowMs + BROADCAST_REPLACED_MS
    this.#kept.push({ chain })
    if (this.#kept.length > BROADCAST_GENERATIONS_KEPT) this.#eraseOldest(1)
  }

  /** The room relays a sender's frames in order, so once this chain is in use, no frames of older ones will follow. */
  eraseBefore(chain: ReceiverChain): void {
    this.#eraseOldest(this.#kept.findIndex((generation) => generation.chain === chain))
  }

  eraseExpired(nowMs: number): void {
    while (this.wakeAtMs !== undefined && this.wakeAtMs <= nowMs) this.#eraseOldest(1)
  }

  eraseAll(): void {
    this.#eraseOldest(this.#kept.length)
  }

  #eraseOldest(count: number): void {
    for (const { chain } of this.#kept.splice(0, count)) {
      chain.erase()
      this.#erasedIds = [...this.#erasedIds, chain.id].slice(-BROADCAST_GENERATIONS_KEPT)
    }
  }
}
