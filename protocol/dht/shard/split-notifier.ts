// A *shard* of the DHT stores the keys with one prefix. When it grows too large, it *splits* into
// two children. This class schedules the reports with which a shard tells its own parent about
// splits, and repeats them until the parent has confirmed them.

import { backoffMs } from '../../core/base/backoff.ts'
import { NEVER } from '../../core/base/units.ts'

/**
 * Backoff for reporting a split to the parent. Until the report gets through, callers need one
 * extra redirect.
 */
const SHARD_SPLIT_REPORT_BASE_MS = 2_000
const SHARD_SPLIT_REPORT_MAX_MS = 300_000

const IMMEDIATELY = 0

export class SplitNotifier {
  readonly #unreported = new Set<string>()
  #nextReportAtMs = IMMEDIATELY
  #tries = 0

  get dueAtMs(): number {
    return this.#unreported.size === 0 ? NEVER : this.#nextReportAtMs
  }

  add(prefix: string): void {
    this.#unreported.add(prefix)
    this.#tries = 0
    this.#nextReportAtMs = IMMEDIATELY
  }

  /** Returns the splits to report now, and schedules the next report. */
  takeDue(nowMs: number): string[] {
    if (this.dueAtMs > nowMs) {
      return []
    }

    this.postpone(nowMs)
    return [...this.#unreported]
  }

  recordConfirmation(prefixes: readonly string[]): void {
    for (const prefix of prefixes) {
      this.#unreported.delete(prefix)
    }

    this.#tries = 0
  }

  /** Delays the next report, for longer after each unconfirmed one. */
  postpone(nowMs: number): void {
    const delayMs = backoffMs(this.#tries, SHARD_SPLIT_REPORT_BASE_MS, SHARD_SPLIT_REPORT_MAX_MS)
    this.#tries++
    this.#nextReportAtMs = nowMs + delayMs
  }
}
