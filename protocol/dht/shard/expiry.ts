// Deletes the expired rows of a DHT shard by sweeping its tables one page at a time, whenever the
// shard's machine (machine.ts) wakes for it. An index on the expiry time would double the number of
// rows written, whereas an occasional scan of all rows costs only about 1% as much as those extra
// writes.

import { HOUR_MS, NEVER } from '../../core/base/units.ts'
import type { ShardConfig } from './config.ts'
import { Quota } from './quota.ts'
import type { ShardStore, SweepCursor } from './types.ts'

/**
 * Number of rows that a sweep examines at a time. Each such page takes a few milliseconds, during
 * which the shard answers no requests.
 */
const SHARD_SWEEP_ROWS = 1_000
/**
 * Minimum time between sweeps. Expired records are never served, so deleting them is not urgent.
 * The pause also bounds the five rows that each sweep's alarm and report write, for which nobody is
 * charged: sixteen shards write at most 1,920 of them a day.
 */
export const SHARD_SWEEP_PAUSE_MS = HOUR_MS

const FIRST_PAGE: SweepCursor = { table: 'records', after: undefined }

type SweepState =
  /** The next sweep starts once a row may be deleted. */
  | { readonly kind: 'idle' }
  /** The next sweep starts whether or not a row is known to be due. */
  | { readonly kind: 'ordered' }
  | { readonly kind: 'running'; readonly nextPage: SweepCursor }

interface SweepResult {
  /** Number of rows that this page deleted. */
  readonly deleted: number
  /** Number of rows that this page and the earlier ones of its sweep have left in place. */
  readonly kept: number
  /** True if this was the last page. */
  readonly isComplete: boolean
}

export class ExpirySweeper {
  readonly #store: ShardStore
  readonly #config: ShardConfig
  #state: SweepState = { kind: 'idle' }
  /** Number of rows that the current sweep has left in place so far. */
  #keptRows = 0
  /** The earliest time at which a known row may be deleted. */
  #nextDeleteAtMs = NEVER
  /** No page is swept before this time. It is undefined until a row is added or a sweep runs. */
  #notBeforeMs: number | undefined
  #hasSweptSinceLoading = false

  constructor(store: ShardStore, config: ShardConfig) {
    this.#store = store
    this.#config = config
  }

  /** When the next page should be swept. An idle sweeper waits until a row may be deleted. */
  get dueAtMs(): number {
    const isIdle = this.#state.kind === 'idle'
    const notBeforeMs = this.#notBeforeMs ?? 0
    return isIdle ? Math.max(this.#nextDeleteAtMs, notBeforeMs) : notBeforeMs
  }

  /** Records that a new row may be deleted at `deleteAtMs`. */
  onRowAdded(deleteAtMs: number, nowMs: number): void {
    this.#notBeforeMs ??= nowMs + SHARD_SWEEP_PAUSE_MS
    this.#nextDeleteAtMs = Math.min(this.#nextDeleteAtMs, deleteAtMs)
  }

  /**
   * The first wake after the shard was loaded always sweeps. Its alarm may have been set by an
   * earlier instance, for rows that `dueAtMs` knows nothing about.
   */
  shouldSweepOnWake(nowMs: number): boolean {
    return !this.#hasSweptSinceLoading || this.dueAtMs <= nowMs
  }

  /** Sweeps one page. Throws if the store throws. */
  sweepPage(nowMs: number): SweepResult {
    let cursor = FIRST_PAGE
    if (this.#state.kind === 'running') {
      cursor = this.#state.nextPage
    } else {
      this.#keptRows = 0
      this.#nextDeleteAtMs = NEVER
    }

    const swept = this.#store.atomically(() => {
      const page = this.#store.sweep(cursor, SHARD_SWEEP_ROWS, nowMs)
      const quota = new Quota(this.#store, this.#config)

      for (const row of page.deleted) {
        quota.refundRow(row)
      }

      quota.flush()
      return page
    })

    this.#hasSweptSinceLoading = true
    this.#keptRows += swept.keptCount
    this.#nextDeleteAtMs = Math.min(this.#nextDeleteAtMs, swept.nextDeleteAtMs)

    const nextPage = swept.next
    const isComplete = nextPage === undefined
    this.#state = isComplete ? { kind: 'idle' } : { kind: 'running', nextPage }
    this.#notBeforeMs = isComplete ? nowMs + SHARD_SWEEP_PAUSE_MS : nowMs
    return { deleted: swept.deleted.length, kept: this.#keptRows, isComplete }
  }

  /** Orders a whole new sweep after the pause, even if no row is known to be due by then. */
  startOverAfterPause(nowMs: number): void {
    this.#state = { kind: 'ordered' }
    this.#notBeforeMs = nowMs + SHARD_SWEEP_PAUSE_MS
  }
}
