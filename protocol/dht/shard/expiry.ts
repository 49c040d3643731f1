// Deletes ended rows in sweeps, one page at a time. There is no index of end times, because it would double the
// rows to write. Reading all rows from time to time costs a hundredth of that.

import type { ShardConfig } from './config.ts'
import { SHARD_SWEEP_REST_MS, SHARD_SWEEP_ROWS } from './limits.ts'
import { Quota } from './quota.ts'
import type { ShardStore, SweepCursor } from './types.ts'

const START: SweepCursor = { table: 'records', after: undefined }

export interface SweepResult {
  readonly gone: number
  /** The number of remaining rows at the end of a sweep. Undefined before that. */
  readonly counted: number | undefined
}

export class ExpirySweeper {
  readonly #store: ShardStore
  readonly #config: ShardConfig
  /** The next page. Undefined between two sweeps. */
  #cursor: SweepCursor | undefined
  #counted = 0
  #earliestEndMs = Number.POSITIVE_INFINITY
  #restUntilMs = 0
  /** True until the first page. After a restart, an alarm of the previous run may ring for rows that this run does not know of. */
  #isFirst = true

  constructor(store: ShardStore, config: ShardConfig) {
    this.#store = store
    this.#config = config
  }

  get atMs(): number {
    return this.#cursor === undefined ? Math.max(this.#earliestEndMs, this.#restUntilMs) : this.#restUntilMs
  }

  noteEnd(endsAtMs: number, nowMs: number): void {
    if (this.#restUntilMs === 0) this.#restUntilMs = nowMs + SHARD_SWEEP_REST_MS
    this.#earliestEndMs = Math.min(this.#earliestEndMs, endsAtMs)
  }

  isDue(nowMs: number): boolean {
    return this.#isFirst || this.atMs <= nowMs
  }

  /** Sweeps one page. Throws if the store throws. */
  next(nowMs: number): SweepResult {
    const cursor = this.#cursor ?? START
    if (cursor === START) {
      this.#counted = 0
      this.#earliestEndMs = Number.POSITIVE_INFINITY
    }
    const swept = this.#store.atomically(() => {
      const page = this.#store.sweep(cursor, SHARD_SWEEP_ROWS, nowMs)
      const books = new Quota(this.#store, this.#config)
      for (const { owner, bytes, head } of page.gone) {
        books.note(owner, -1, -bytes)
        if (head !== undefined) books.releaseHead(head, 1)
      }
      books.flush()
      return page
    })
    this.#isFirst = false
    this.#counted += swept.left
    this.#earliestEndMs = Math.min(this.#earliestEndMs, swept.earliestEndMs)
    this.#cursor = swept.next
    this.#restUntilMs = nowMs + (swept.next === undefined ? SHARD_SWEEP_REST_MS : 0)
    return { gone: swept.gone.length, counted: swept.next === undefined ? this.#counted : undefined }
  }

  /** Starts a new sweep after a pause. */
  restart(nowMs: number): void {
    this.#cursor = START
    this.#restUntilMs = nowMs + SHARD_SWEEP_REST_MS
  }
}
