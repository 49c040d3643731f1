// Bounds the rows that the metrics service writes, however many reports anonymous clients trigger
// (docs/decisions/0023-metrics-and-backups.md).
//
// A *report* is the latest state of one *source*, such as a room. Its *payer* is the client that
// caused it, and each payer has a daily allowance of rows. Within that allowance, a report goes
// straight into the tables. Other reports wait in the *backlog*, a single row that is written at
// most once a minute. Nothing is missed meanwhile: reads include the backlog, and a timer keeps the
// object awake until it is saved.
//
// Alerts and counters share that row, because anonymous clients can trigger them too.
//
// Counting each payer's rows exactly would take a second row for every report. Instead, one row in
// sixteen is chosen at random and counted sixteen times.

import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import {
  METRICS_ALLOWANCE_ROWS,
  UNATTRIBUTED_PAYER,
} from '../../protocol/core/edge/budget/limits.ts'
import { utcDayNumber } from '../../protocol/core/edge/budget/machine.ts'
import type { Metrics } from '../../protocol/core/edge/metrics.ts'
import type { Alert } from '../../protocol/monitoring/alerts.ts'
import type { sources } from './schema.ts'

const STATE_KEY = 'backlog'
const ROWS_PER_SAMPLE = 16
/**
 * Interval at which the backlog is saved. The interval cannot be longer, because Cloudflare may
 * evict an object after 70 s without a request, even if a timer is pending.
 */
const SAVE_EVERY_MS = 60_000
/**
 * A row holds 2 MB, and a character can take two bytes. If the JSON exceeds this length, the oldest
 * sources are dropped.
 */
const SOURCES_LENGTH_MAX = 900_000

export type SourceRow = typeof sources.$inferSelect

export class Backlog {
  /** The contents of the row. Each part has one owner, which changes it and requests a save. */
  readonly state = {
    // Owned by this class.
    /** The day to which `spent` applies. */
    day: 0,
    /** The estimated number of row writes that each payer has caused during the day. */
    spent: new Map<number, number>(),
    /** The earliest time of the next rate-limited save. */
    nextSaveAtMs: 0,

    // Owned by `SourceTable`.
    /** Deferred reports, oldest first. Each one supersedes its source's row in the table. */
    sources: new Map<string, SourceRow>(),

    // Owned by `WaitingCounts`.
    /** Counters that have not been added to the stored history yet, by network. */
    counts: new Map<string, Metrics>(),
    /** When all of those were last added to it. */
    countsTakenAtMs: 0,

    // Owned by `Alerting`.
    alerts: [] as Alert[],
    /** The token bucket that limits how often the alarm for alerts is set. */
    alarmsPaidUntilMs: 0,
  }
  readonly #kv: SyncKvStorage
  readonly #dailyRowsPerPayer: number
  #isSaveScheduled = false

  constructor(kv: SyncKvStorage, budgetScale: number) {
    this.#kv = kv
    this.#dailyRowsPerPayer = METRICS_ALLOWANCE_ROWS * budgetScale
    Object.assign(this.state, kv.get(STATE_KEY))
  }

  /**
   * Charges these rows to the payer's allowance. Returns false if the allowance is already used up.
   */
  tryCharge(payer: Payer, rows: number, nowMs: number): boolean {
    // Reports without a payer are local or already paid for, and are not limited.
    if (payer === undefined) {
      return true
    }

    const { state } = this
    if (state.day !== utcDayNumber(nowMs)) {
      state.day = utcDayNumber(nowMs)
      state.spent = new Map()
    }

    const spent = state.spent.get(payer) ?? 0
    const hasNoAllowance = payer === UNATTRIBUTED_PAYER // No particular client caused the report.
    if (hasNoAllowance || spent >= this.#dailyRowsPerPayer) {
      return false
    }

    // Each of the rows has a chance of one in sixteen to be sampled. A sample counts as sixteen
    // rows, plus the one that `save` writes to record it.
    if (Math.random() * ROWS_PER_SAMPLE < rows) {
      state.spent.set(payer, spent + ROWS_PER_SAMPLE + 1)
      this.save()
    }

    return true
  }

  /**
   * Saves the state within a minute. This is rate-limited, so it is safe to call for untrusted
   * requests.
   */
  saveSoon(): void {
    if (this.#isSaveScheduled || this.saveIfDue()) {
      return
    }

    this.#isSaveScheduled = true
    setTimeout(() => {
      this.#isSaveScheduled = false
      this.saveSoon()
    }, this.state.nextSaveAtMs - Date.now())
  }

  /**
   * Saves the state if the rate limit allows, and returns whether it was saved. Use this for
   * changes that are safe to lose.
   */
  saveIfDue(): boolean {
    if (Date.now() < this.state.nextSaveAtMs) {
      return false
    }

    this.state.nextSaveAtMs = Date.now() + SAVE_EVERY_MS
    this.save()
    return true
  }

  /**
   * Saves the state immediately. The caller is responsible for limiting how often this is called.
   */
  save(): void {
    // Keep as many of the newest reports as fit into the row.
    let length = 0
    for (const [key, row] of [...this.state.sources].reverse()) {
      length += key.length + JSON.stringify(row).length
      if (length > SOURCES_LENGTH_MAX) {
        this.state.sources.delete(key)
      }
    }

    this.#kv.put(STATE_KEY, this.state)
  }
}
