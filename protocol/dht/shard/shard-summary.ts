// What a shard knows about itself: its row count, the state of its parent, and the splits at or
// below it. The first two are kept in memory, and saved as a single row from time to time. Splits
// are stored at once, so that the shard can redirect callers straight to the right descendant. Each
// split is also reported to the parent, so that the root learns of all of them.

import { backoffMs } from '../../core/base/backoff.ts'
import { NEVER } from '../../core/base/units.ts'
import { isRoot } from '../key-space.ts'
import { DHT_TTL_MS_MAX } from '../limits.ts'
import { createRedirect } from '../shard-tree.ts'
import type { Moved } from '../types.ts'
import type { ShardConfig } from './config.ts'
import type { ShardStore, Split } from './types.ts'

/** The saved row count may be off by this fraction of the count at which a shard splits. */
const COUNT_ERROR_FRACTION = 1 / 64
/** A shard is small if that error could be more than an eighth of its row count. */
const SMALL_SHARD_FACTOR = 8

/**
 * What is known about the parent. `unknown`: it has not been asked yet. `split`: it may still have
 * rows. `drained`: it has no rows left, or this is a root shard.
 */
type ParentState = 'unknown' | 'split' | 'drained'

/**
 * Backoff for reporting a split to the parent. Until the report gets through, callers need one
 * extra redirect.
 */
const SHARD_SPLIT_REPORT_BASE_MS = 2_000
const SHARD_SPLIT_REPORT_MAX_MS = 300_000

const IMMEDIATELY = 0

/** Every method propagates the store's errors. */
export class ShardSummary {
  readonly #store: ShardStore
  #rowCount: number
  #parent: ParentState
  #isDrained: boolean
  /** How far `rowCount` may differ from the saved count before it is saved again. */
  readonly #countErrorMax: number
  #savedRowCount: number
  #hasCheckedLoadedCount = false

  readonly #ownPrefix: string
  /** The prefixes of the shards that have split. */
  readonly #splitPrefixes = new Set<string>()
  /** When this shard itself split. */
  #splitAtMs = NEVER

  /** The splits that the parent has not confirmed. */
  readonly #unreported = new Set<string>()
  #nextReportAtMs = IMMEDIATELY
  #reportTries = 0

  constructor(prefix: string, store: ShardStore, config: ShardConfig) {
    const saved = store.state()
    this.#rowCount = saved.records
    this.#parent = isRoot(prefix) || saved.isParentDrained ? 'drained' : 'unknown'
    this.#isDrained = saved.isDrained

    this.#store = store
    this.#countErrorMax = Math.max(1, Math.floor(config.DHT_SPLIT_RECORDS * COUNT_ERROR_FRACTION))
    this.#savedRowCount = saved.records

    this.#ownPrefix = prefix
    for (const split of store.splits()) {
      this.#rememberSplit(split)
    }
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
  onRowsCounted(count: number): void {
    this.#rowCount = count

    if (this.isSplit && count === 0) {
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

  // ---- splits -----------------------------------------------------------------------------------

  get isSplit(): boolean {
    return this.#splitPrefixes.has(this.#ownPrefix)
  }

  /** The time by which every row from before this shard's split has expired. */
  get rowsExpireAtMs(): number {
    return this.#splitAtMs + DHT_TTL_MS_MAX.value
  }

  /** Returns the redirect to the shards that now accept writes for this shard's keys. */
  createRedirect(): Moved {
    return createRedirect(this.#ownPrefix, this.#splitPrefixes)
  }

  /** Stores the splits that are new to us. If the store throws, nothing changes. */
  addSplits(prefixes: readonly string[], nowMs: number): void {
    const isNew = (prefix: string) =>
      prefix.startsWith(this.#ownPrefix) && !this.#splitPrefixes.has(prefix)
    const reported = !this.#hasParent // Without a parent, there is nothing left to report.
    const newSplits = prefixes.filter(isNew).map((prefix) => ({ prefix, atMs: nowMs, reported }))
    if (newSplits.length === 0) {
      return
    }

    this.#store.atomically(() => {
      for (const split of newSplits) {
        this.#store.putSplit(split)
      }

      // The writes that would trigger the next save end with a split, so save the row count now.
      this.save()
    })

    for (const split of newSplits) {
      this.#rememberSplit(split)
    }
  }

  get reportDueAtMs(): number {
    return this.#unreported.size === 0 ? NEVER : this.#nextReportAtMs
  }

  /** Returns the splits to report to the parent now. They come up again until it confirms them. */
  takeDueReport(nowMs: number): readonly string[] {
    if (this.reportDueAtMs > nowMs) {
      return []
    }

    this.postponeReport(nowMs)
    return [...this.#unreported]
  }

  /** Delays the next report, for longer after each unconfirmed one. */
  postponeReport(nowMs: number): void {
    const delayMs = backoffMs(
      this.#reportTries,
      SHARD_SPLIT_REPORT_BASE_MS,
      SHARD_SPLIT_REPORT_MAX_MS,
    )
    this.#reportTries++
    this.#nextReportAtMs = nowMs + delayMs
  }

  /** Records the parent's confirmation. If the store throws, a restart repeats the report. */
  markReported(prefixes: readonly string[]): void {
    for (const prefix of prefixes) {
      this.#unreported.delete(prefix)
    }

    this.#reportTries = 0

    this.#store.atomically(() => {
      for (const split of this.#store.splits()) {
        if (prefixes.includes(split.prefix)) {
          this.#store.putSplit({ ...split, reported: true })
        }
      }
    })
  }

  get #hasParent(): boolean {
    return !isRoot(this.#ownPrefix)
  }

  #rememberSplit({ prefix, atMs, reported }: Split): void {
    this.#splitPrefixes.add(prefix)

    if (prefix === this.#ownPrefix) {
      this.#splitAtMs = atMs
    }

    if (!reported && this.#hasParent) {
      this.#unreported.add(prefix)
      this.#reportTries = 0
      this.#nextReportAtMs = IMMEDIATELY
    }
  }
}
