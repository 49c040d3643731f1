// Limits the database rows that one client can make the metrics service write. The client that
// caused a report is its *payer*, and each payer has a daily allowance of rows.
//
// Counting each payer's rows exactly would take a second row for every report. Instead, one row in
// sixteen is chosen at random and counted sixteen times.

import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import {
  METRICS_ALLOWANCE_ROWS,
  UNATTRIBUTED_PAYER,
} from '../../protocol/core/edge/budget/limits.ts'
import { utcDayNumber } from '../../protocol/core/edge/budget/machine.ts'
import type { Backlog } from './backlog.ts'

const ROWS_PER_SAMPLE = 16

interface Usage {
  /** The day to which `spent` applies. */
  day: number
  /** The estimated number of row writes that each payer has caused during the day. */
  spent: Map<number, number>
}

export class Allowances {
  readonly #backlog: Backlog
  readonly #usage: Usage
  readonly #dailyRowsPerPayer: number

  constructor(backlog: Backlog, budgetScale: number) {
    this.#backlog = backlog
    this.#usage = backlog.addPart<Usage>({ day: 0, spent: new Map() })
    this.#dailyRowsPerPayer = METRICS_ALLOWANCE_ROWS * budgetScale
  }

  /** Charges these rows to the payer. Returns false if its allowance is already used up. */
  tryCharge(payer: Payer, rows: number, nowMs: number): boolean {
    // Reports without a payer are local or already paid for, and are not limited.
    if (payer === undefined) {
      return true
    }

    const usage = this.#usage
    if (usage.day !== utcDayNumber(nowMs)) {
      usage.day = utcDayNumber(nowMs)
      usage.spent = new Map()
    }

    const spent = usage.spent.get(payer) ?? 0
    const hasNoAllowance = payer === UNATTRIBUTED_PAYER // No particular client caused the report.
    if (hasNoAllowance || spent >= this.#dailyRowsPerPayer) {
      return false
    }

    // Each of the rows has a chance of one in sixteen to be sampled. A sample counts as sixteen
    // rows, plus the one that is written to record it.
    if (Math.random() * ROWS_PER_SAMPLE < rows) {
      usage.spent.set(payer, spent + ROWS_PER_SAMPLE + 1)
      this.#backlog.save()
    }

    return true
  }
}
