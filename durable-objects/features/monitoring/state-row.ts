// Limits the database rows that clients can make the metrics service write. Each payer has a daily
// allowance of rows. Whatever exceeds it goes into a single state row, together with the alerts.
// Cloudflare bills each row that is written, so this one is normally written at most once a minute
// (docs/decisions/0023-metrics-and-backups.md). Until it is, a timer keeps the object awake, so
// nothing is lost.
//
// The row consists of parts. Each class restores its own part, changes it in place, and then asks
// for a save.

import { MINUTE_MS } from '../../../protocol/core/base/units.ts'
import {
  METRICS_ALLOWANCE_ROWS,
  UNATTRIBUTED_PAYER,
} from '../../../protocol/core/edge/budget/limits.ts'
import { utcDayNumber } from '../../../protocol/core/edge/budget/machine.ts'
import { isAccount, type Payer } from '../../../protocol/core/edge/budget/payer.ts'
import { addMetrics, type Metrics } from '../../../protocol/core/edge/metrics.ts'

const ROW_KEY = 'backlog'
/**
 * Interval at which the row is saved. The interval cannot be longer, because Cloudflare may
 * evict an object after 70 s without a request, even if a timer is pending.
 */
const SAVE_EVERY_MS = 60_000

interface Part {
  readonly fields: object
  readonly beforeSave: (() => void) | undefined
}

export class StateRow {
  readonly #kv: SyncKvStorage
  /** The row as it was when the object woke up. */
  readonly #loaded: Record<string, unknown>
  readonly #parts: Part[] = []
  /** This class's own part of the row. It is stored, so that the limit survives hibernation. */
  readonly #rateLimit: { nextSaveAtMs: number }
  #isSaveScheduled = false

  constructor(kv: SyncKvStorage) {
    this.#kv = kv
    this.#loaded = kv.get<Record<string, unknown>>(ROW_KEY) ?? {}
    this.#rateLimit = this.restore({ nextSaveAtMs: 0 })
  }

  /**
   * Returns an object with the stored values of these fields, or else their defaults. Every save
   * stores what that object then holds. No two parts may have a field of the same name.
   */
  restore<Fields extends object>(
    defaults: Fields,
    { beforeSave }: { beforeSave?: () => void } = {},
  ): Fields {
    const stored = Object.entries(this.#loaded).filter(([name]) => name in defaults)
    const fields: Fields = { ...defaults, ...Object.fromEntries(stored) }

    this.#parts.push({ fields, beforeSave })
    return fields
  }

  /**
   * Saves the row within a minute. This is rate-limited, so it is safe to call for untrusted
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
    }, this.#rateLimit.nextSaveAtMs - Date.now())
  }

  /**
   * Saves the row if the rate limit allows, and returns whether it was saved. Use this for
   * changes that are safe to lose.
   */
  saveIfDue(): boolean {
    if (Date.now() < this.#rateLimit.nextSaveAtMs) {
      return false
    }

    this.#rateLimit.nextSaveAtMs = Date.now() + SAVE_EVERY_MS
    this.save()
    return true
  }

  /** Saves the row immediately. The caller is responsible for limiting how often this is called. */
  save(): void {
    const row = {}
    for (const { fields, beforeSave } of this.#parts) {
      beforeSave?.()
      Object.assign(row, fields)
    }

    this.#kv.put(ROW_KEY, row)
  }
}

// ---- allowances ---------------------------------------------------------------------------------

// Counting each payer's rows exactly would take a second row for every report. Instead, one row in
// sixteen is chosen at random and counted sixteen times.

const ROWS_PER_SAMPLE = 16

interface Usage {
  /** The day to which `spent` applies. */
  day: number
  /** The estimated number of row writes that each payer has caused during the day. */
  spent: Map<number, number>
}

export class Allowances {
  readonly #stateRow: StateRow
  /** Restored from the state row, which stores it again whenever the row is saved. */
  readonly #usage: Usage
  readonly #dailyRowsPerPayer: number

  /** `payerScale` is the multiplier that the operator has set for the budgets of one payer. */
  constructor(stateRow: StateRow, payerScale: number) {
    this.#stateRow = stateRow
    this.#usage = stateRow.restore<Usage>({ day: 0, spent: new Map() })
    this.#dailyRowsPerPayer = METRICS_ALLOWANCE_ROWS * payerScale
  }

  /**
   * Charges the rows of one report to the payer. Returns false if it has no allowance left. `rows`
   * must not exceed `ROWS_PER_SAMPLE`. A report writes at most three.
   */
  tryCharge(payer: Payer, rows: number, nowMs: number): boolean {
    if (!isAccount(payer)) {
      return true
    }

    // No particular client caused the report, so there is no allowance to take its rows from.
    if (payer === UNATTRIBUTED_PAYER) {
      return false
    }

    const usage = this.#usage
    if (usage.day !== utcDayNumber(nowMs)) {
      usage.day = utcDayNumber(nowMs)
      usage.spent = new Map()
    }

    const spent = usage.spent.get(payer) ?? 0
    if (spent >= this.#dailyRowsPerPayer) {
      return false
    }

    // Each of the rows has a chance of one in sixteen to be sampled. A sample counts as sixteen
    // rows, plus the one that is written to record it.
    if (Math.random() * ROWS_PER_SAMPLE < rows) {
      usage.spent.set(payer, spent + ROWS_PER_SAMPLE + 1)
      this.#stateRow.save()
    }

    return true
  }
}

// ---- counts that wait ---------------------------------------------------------------------------

// A report within its payer's allowance is paid. The counts of unpaid reports wait here, summed by
// network, until the network's next paid report or the next flush.

/**
 * Minimum interval between two flushes of all waiting counts. There is no timer: a flush happens
 * only when a report adds to the counts that are waiting.
 */
const FLUSH_INTERVAL_MS = 10 * MINUTE_MS
/**
 * Maximum number of networks whose counts wait separately. Counts from further networks only go
 * into the deployment's totals.
 */
const WAITING_NETWORKS_MAX = 8
/** Counts under this name go only into the deployment's totals. */
export const NO_NETWORK = ''

export interface NetworkCounts {
  readonly network: string
  readonly counts: Metrics
}

interface Saved {
  /** The waiting counts, by network. */
  readonly counts: Map<string, Metrics>
  /** The time of the last flush. */
  countsTakenAtMs: number
}

export class WaitingCounts {
  readonly #stateRow: StateRow
  /** Restored from the state row, which stores it again whenever the row is saved. */
  readonly #saved: Saved

  constructor(stateRow: StateRow) {
    this.#stateRow = stateRow
    this.#saved = stateRow.restore<Saved>({ counts: new Map(), countsTakenAtMs: 0 })
  }

  /** Returns the counts to write now, which include these and all that wait for their network. */
  addPaid(network: string, counts: Metrics, nowMs: number): NetworkCounts[] {
    if (!this.#saved.counts.has(network)) {
      return [{ network, counts }]
    }

    this.#add(network, counts)

    const due = this.#isFlushDue(nowMs) ? this.#flush(nowMs) : [this.#take(network)]
    this.#stateRow.saveSoon()
    return due
  }

  /**
   * Returns the counts to write now, which are none unless a flush is due. The caller saves the
   * state row, once for everything that the unpaid report has changed.
   */
  addUnpaid(network: string, counts: Metrics, nowMs: number): NetworkCounts[] {
    const waiting = this.#saved.counts
    const hasOwnEntry = waiting.has(network) || waiting.size < WAITING_NETWORKS_MAX
    this.#add(hasOwnEntry ? network : NO_NETWORK, counts)

    return this.#isFlushDue(nowMs) ? this.#flush(nowMs) : []
  }

  #add(network: string, counts: Metrics): void {
    const waiting = this.#saved.counts
    waiting.set(network, addMetrics(waiting.get(network) ?? {}, counts))
  }

  #take(network: string): NetworkCounts {
    const counts = this.#saved.counts.get(network) ?? {}
    this.#saved.counts.delete(network)
    return { network, counts }
  }

  #isFlushDue(nowMs: number): boolean {
    return nowMs - this.#saved.countsTakenAtMs >= FLUSH_INTERVAL_MS
  }

  #flush(nowMs: number): NetworkCounts[] {
    this.#saved.countsTakenAtMs = nowMs
    return [...this.#saved.counts.keys()].map((network) => this.#take(network))
  }
}
