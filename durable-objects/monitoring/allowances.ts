// Limits the database rows that one client can make the metrics service write. The client that
// caused a report is its *payer*, and each payer has a daily allowance of rows.
//
// Counting each payer's rows exactly would take a second row for every report. Instead, one row in
// sixteen is chosen at random and counted sixteen times.

import {
  METRICS_ALLOWANCE_ROWS,
  UNATTRIBUTED_PAYER,
} from '../../protocol/core/edge/budget/limits.ts'
import { utcDayNumber } from '../../protocol/core/edge/budget/machine.ts'
import { isAccount, type Payer } from '../../protocol/core/edge/budget/payer.ts'
import type { StateRow } from './state-row.ts'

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
