// The summary of a DHT shard: its row count, and what it knows about its parent. The shard's
// machine (machine.ts) keeps it in memory, and saves it as a single row from time to time.
//
// A shard that has split keeps its rows until they expire, and is *drained* once it has none left.

import { isRoot } from '../key-space.ts'
import type { ShardConfig } from './config.ts'
import type { ShardStore } from './types.ts'

/** The saved row count may be off by this fraction of the count at which a shard splits. */
const COUNT_ERROR_FRACTION = 1 / 64
/** A shard is small if that error could be more than an eighth of its row count. */
const SMALL_SHARD_FACTOR = 8

/**
 * What is known about the parent. `unknown`: it has not been asked yet. `split`: it may still have
 * rows. `drained`: it has no rows left, or this is a root shard.
 */
type ParentState = 'unknown' | 'split' | 'drained'

/** Changes are kept in memory until `save`. Every method propagates the store's errors. */
export class ShardSummary {
  readonly #store: ShardStore
  #rowCount: number
  #parent: ParentState
  #isDrained: boolean
  /** How far `rowCount` may differ from the saved count before it is saved again. */
  readonly #countErrorMax: number
  #savedRowCount: number
  #hasCheckedLoadedCount = false

  constructor(prefix: string, store: ShardStore, config: ShardConfig) {
    const saved = store.state()
    this.#rowCount = saved.records
    this.#parent = isRoot(prefix) || saved.isParentDrained ? 'drained' : 'unknown'
    this.#isDrained = saved.isDrained

    this.#store = store
    this.#countErrorMax = Math.max(1, Math.floor(config.DHT_SPLIT_RECORDS * COUNT_ERROR_FRACTION))
    this.#savedRowCount = saved.records
  }

  /** Approximate number of rows, counting both records and providers. */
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

  /** Call this once the transaction that added the rows has committed. */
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

  save(): void {
    this.#write(this.#rowCount)
  }

  /**
   * Call this inside a transaction that adds rows. It saves only after a substantial change,
   * because saving every one would double the cost of a `put`. If the transaction rolls back, the
   * saved count merely stays stale for longer.
   */
  saveIfCountIsStale(uncommittedRows: number): void {
    const countAfterCommit = this.#rowCount + uncommittedRows
    if (Math.abs(countAfterCommit - this.#savedRowCount) >= this.#countErrorMax) {
      this.#write(countAfterCommit)
    }
  }

  /** On the first call, a small shard replaces the count that it loaded with an exact one. */
  correctLoadedCount(): void {
    const isSmall = this.#rowCount < SMALL_SHARD_FACTOR * this.#countErrorMax
    if (isSmall && !this.#hasCheckedLoadedCount) {
      this.#rowCount = this.#store.countRows()
    }

    this.#hasCheckedLoadedCount = true
  }

  #write(rowCount: number): void {
    this.#store.setState({
      records: rowCount,
      isParentDrained: this.#parent === 'drained',
      isDrained: this.#isDrained,
    })

    this.#savedRowCount = rowCount
  }
}
