// A write to storage is charged to the budget of its payer. The totals are kept in a central
// ledger. To avoid calling it for each write, an isolate draws a little more than it needs, and
// keeps the rest as that payer's *allowance*. budget.ts makes the calls to the ledger.
//
// An `Amount` counts rows and bytes separately, so an allowance can lack one and have the other.
//
// An allowance exists only in memory, so what is left of it is wasted when the isolate ends. To
// keep that waste small, a payer's first draw covers only the current write. Each later draw also
// requests an *advance*: half of what the payer has spent here so far, up to `ADVANCE_MAX`.

import { type Amount, covers, NOTHING, plus } from './amount.ts'
import { ADVANCE_MAX } from './limits.ts'

/** What to request from the ledger for a payment that the allowance does not cover. */
export interface Shortfall {
  /** The part of the cost that the allowance could not pay. */
  readonly missing: Amount
  /** The extra amount that refills the allowance for later writes. */
  readonly advance: Amount
}

interface LedgerRefusal {
  /** The amount that the ledger refused to grant. */
  readonly missing: Amount
  /** Describes the budget that has run out. */
  readonly exhausted: string
  readonly untilMs: number
}

export class Allowance {
  #unspent = NOTHING
  #spent = NOTHING
  #lastRefusal: LedgerRefusal | undefined

  /**
   * Deducts a cost at once, so that other requests cannot spend the same amount while we wait for
   * the ledger. Returns undefined if the allowance has covered all of it.
   */
  spendAvailable(cost: Amount): Shortfall | undefined {
    const isCovered = covers(this.#unspent, cost)
    const missing = minus(cost, this.#unspent)
    const refillTo = targetAllowance(this.#spent)

    this.#unspent = minus(this.#unspent, cost)
    this.#spent = plus(this.#spent, cost)

    return isCovered ? undefined : { missing, advance: minus(refillTo, this.#unspent) }
  }

  /** Undoes `spendAvailable`, after the ledger has refused the missing part. */
  undoSpend(cost: Amount, { missing }: Shortfall): void {
    this.#unspent = plus(this.#unspent, minus(cost, missing))
    this.#spent = minus(this.#spent, cost)
  }

  /** Takes back a cost that was paid in full. */
  refund(cost: Amount): void {
    this.#unspent = plus(this.#unspent, cost)
    this.#spent = minus(this.#spent, cost)
  }

  addAdvance(advance: Amount): void {
    this.#unspent = plus(this.#unspent, advance)
  }

  rememberRefusal(refusal: LedgerRefusal): void {
    this.#lastRefusal = refusal
  }

  /** Returns the ledger's recent refusal, if this cost would need at least as large a draw. */
  findRefusal(cost: Amount, nowMs: number): LedgerRefusal | undefined {
    const refusal = this.#lastRefusal
    if (refusal === undefined || refusal.untilMs <= nowMs) {
      return undefined
    }

    // If we would lack at least as much as the ledger has just refused, asking again is pointless.
    return covers(minus(cost, this.#unspent), refusal.missing) ? refusal : undefined
  }
}

/** Subtracts `b` from `a`, but never goes below zero. */
function minus(a: Amount, b: Amount): Amount {
  return { rows: Math.max(0, a.rows - b.rows), bytes: Math.max(0, a.bytes - b.bytes) }
}

/** Returns how much to hold in advance for a payer that has spent this much in this isolate. */
function targetAllowance(spent: Amount): Amount {
  return {
    rows: Math.min(ADVANCE_MAX.rows, Math.floor(spent.rows / 2)),
    bytes: Math.min(ADVANCE_MAX.bytes, Math.floor(spent.bytes / 2)),
  }
}
