// A shard's row count and its knowledge about its parent, which its machine (machine.ts) keeps in
// memory and saves as a single row. A shard that has split keeps its rows until they expire, and is
// "drained" once it has none left.

import { isRoot } from '../key-space.ts'
import type { ShardConfig } from './config.ts'
import type { ShardStore } from './types.ts'

/**
 * What is known about the parent. `unknown`: it has not been asked yet. `split`: it may still have
 * rows. `drained`: it has no rows left, or this is a root shard.
 */
type ParentState = 'unknown' | 'split' | 'drained'

/** Changes are kept in memory until `save`. Every method propagates the store's errors. */
export class TrackedState {
  readonly #store: ShardStore
  #rowCount: number
  #parent: ParentState
  #isDrained: boolean
  /** How far `rowCount` may drift from the saved count before it is saved again. */
  readonly #driftMax: number
  #savedRowCount: number
  #mayRecount = true

  constructor(prefix: string, store: ShardStore, config: ShardConfig) {
    const saved = store.state()
    this.#rowCount = saved.records
    this.#parent = isRoot(prefix) || saved.isParentDrained ? 'drained' : 'unknown'
    this.#isDrained = saved.isDrained

    this.#store = store
    this.#driftMax = Math.max(1, Math.floor(config.DHT_SPLIT_RECORDS / 64))
    this.#savedRowCount = saved.records
  }

  /** Approximate number of records and providers. */
  get rowCount(): number {
    return this.#rowCount
  }

  get parent(): ParentState {
    return this.#parent
  }

  /** True once a sweep has found this shard empty after its split. */
  get isDrained(): boolean {
    return this.#isDrained
  }

  onRowsAdded(count: number): void {
    this.#rowCount += count
  }

  onRowsDeleted(count: number): void {
    this.#rowCount = Math.max(0, this.#rowCount - count)
  }

  /** A complete sweep has counted every row, which corrects our estimate. */
  onRowsCounted(count: number, { hasSplit }: { readonly hasSplit: boolean }): void {
    this.#rowCount = count

    if (hasSplit && count === 0) {
      this.#isDrained = true
    }
  }

  onParentSplit(): void {
    if (this.#parent === 'unknown') {
      this.#parent = 'split'
    }
  }

  onParentDrained(): void {
    this.#parent = 'drained'
  }

  /** Inside a transaction, pass the row count that will apply once it has committed. */
  save(rowCount = this.#rowCount): void {
    this.#store.setState({
      records: rowCount,
      isParentDrained: this.#parent === 'drained',
      isDrained: this.#isDrained,
    })

    this.#savedRowCount = rowCount
  }

  /** Saves only after a substantial change. Saving every one would double the cost of a `put`. */
  saveIfDrifted(rowCount: number): void {
    if (Math.abs(rowCount - this.#savedRowCount) >= this.#driftMax) {
      this.save(rowCount)
    }
  }

  /**
   * The count that was loaded may be off by the permitted drift. That error is too large for a
   * small shard, which therefore counts its rows exactly on the first call.
   */
  recountOnceIfSmall(): void {
    const isSmall = this.#rowCount < 8 * this.#driftMax
    if (this.#mayRecount && isSmall) {
      this.#rowCount = this.#store.countRows()
    }

    this.#mayRecount = false
  }
}
