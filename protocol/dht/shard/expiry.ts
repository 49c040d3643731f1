// Deletes the expired rows of a DHT shard by sweeping its tables one page at a time, whenever the
// shard's machine (machine.ts) wakes for it. An index on the expiry time would double the number of
// rows written, whereas an occasional scan of all rows costs only about 1% as much as those extra
// writes.

import { NEVER } from '../../core/base/units.ts'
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
 */
export const SHARD_SWEEP_PAUSE_MS = 900_000

const FIRST_PAGE: SweepCursor = { table: 'records', after: undefined }

export interface SweepResult {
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
  /** The position of the next page, or undefined if no sweep is in progress. */
  #cursor: SweepCursor | undefined
  /** Number of rows that the current sweep has left in place so far. */
  #keptRows = 0
  /** The earliest time at which a known row may be deleted. */
  #earliestEndMs = NEVER
  /** No page is swept before this time. It is undefined until a row is added or a sweep runs. */
  #notBeforeMs: number | undefined
  /**
   * True until the first page has been swept. After a restart, an alarm set by the previous
   * instance may fire for rows that this instance knows nothing about.
   */
  #hasNeverSwept = true

  constructor(store: ShardStore, config: ShardConfig) {
    this.#store = store
    this.#config = config
  }

  /** When the next page should be swept. */
  get dueAtMs(): number {
    const isSweeping = this.#cursor !== undefined
    const notBeforeMs = this.#notBeforeMs ?? 0
    return isSweeping ? notBeforeMs : Math.max(this.#earliestEndMs, notBeforeMs)
  }

  /** Records that a new row may be deleted at `endsAtMs`. */
  onRowAdded(endsAtMs: number, nowMs: number): void {
    this.#notBeforeMs ??= nowMs + SHARD_SWEEP_PAUSE_MS
    this.#earliestEndMs = Math.min(this.#earliestEndMs, endsAtMs)
  }

  isDue(nowMs: number): boolean {
    return this.#hasNeverSwept || this.dueAtMs <= nowMs
  }

  /** Sweeps one page. Throws if the store throws. */
  sweepPage(nowMs: number): SweepResult {
    const cursor = this.#cursor ?? FIRST_PAGE
    if (cursor === FIRST_PAGE) {
      this.#keptRows = 0
      this.#earliestEndMs = NEVER
    }

    const swept = this.#store.atomically(() => {
      const page = this.#store.sweep(cursor, SHARD_SWEEP_ROWS, nowMs)
      const quota = new Quota(this.#store, this.#config)

      // Give the space of each deleted row back to its owner's quota.
      for (const { owner, bytes, head } of page.deleted) {
        quota.addUsage(owner, -1, -bytes)

        // The rows of one provider list share its signed header, which the last of them frees.
        if (head !== undefined) {
          quota.releaseHead(head, 1)
        }
      }

      quota.flush()
      return page
    })

    this.#hasNeverSwept = false
    this.#keptRows += swept.keptCount
    this.#earliestEndMs = Math.min(this.#earliestEndMs, swept.earliestEndMs)
    this.#cursor = swept.next

    const isComplete = swept.next === undefined
    this.#notBeforeMs = isComplete ? nowMs + SHARD_SWEEP_PAUSE_MS : nowMs
    return { deleted: swept.deleted.length, kept: this.#keptRows, isComplete }
  }

  /**
   * Abandons any sweep in progress, and schedules a new one to start after `SHARD_SWEEP_PAUSE_MS`.
   */
  restart(nowMs: number): void {
    this.#cursor = FIRST_PAGE
    this.#notBeforeMs = nowMs + SHARD_SWEEP_PAUSE_MS
  }
}
