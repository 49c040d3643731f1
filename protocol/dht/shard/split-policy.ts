// Decides when a DHT shard, which stores the keys that begin with one prefix, should split into two
// children with longer prefixes. It does so when it holds too much, or gets too many requests.

import { SHARD_BITS_MAX } from '../key-space.ts'
import type { ShardConfig } from './config.ts'
import type { ShardStore } from './types.ts'

export class SplitPolicy {
  readonly #store: ShardStore
  readonly #config: ShardConfig
  /** False if the shard's prefix is already as long as a prefix may be. */
  readonly #canSplit: boolean
  /** Reading the database's size costs as much as a `get`, so we do so only after writes. */
  #isKnownToFit = false

  constructor(prefix: string, store: ShardStore, config: ShardConfig) {
    this.#store = store
    this.#config = config
    this.#canSplit = prefix.length < SHARD_BITS_MAX
  }

  onWritten(): void {
    this.#isKnownToFit = false
  }

  shouldSplit(rowCount: number, requestsPerSecond: number): boolean {
    if (!this.#canSplit) {
      return false
    }

    if (!this.#isKnownToFit && this.#isTooBig(rowCount)) {
      return true
    }

    this.#isKnownToFit = true
    return requestsPerSecond > this.#config.DHT_SPLIT_PER_SECOND
  }

  /** Returns true if the shard must refuse new rows, because it is too big and cannot split. */
  isFull(rowCount: number): boolean {
    return !this.#canSplit && this.#isTooBig(rowCount)
  }

  #isTooBig(rowCount: number): boolean {
    const { DHT_SPLIT_RECORDS, DHT_SPLIT_BYTES } = this.#config
    return rowCount > DHT_SPLIT_RECORDS || this.#store.bytes > DHT_SPLIT_BYTES
  }
}
