// The ledger of the storage budgets, which put a ceiling on what clients can make the edge write
// (docs/decisions/0003-abuse.md).
//
// Every write is paid for in advance by a payer, which is an address or, on a closed edge, a user.
// The ledger counts the rows and bytes of each payer and of the whole deployment. Like Cloudflare's
// own quotas, these counts are reset at 00:00 UTC. The ledger also remembers on which day the
// granted bytes expire, so that it can bound the total that is stored. It never grants more than
// what remains of a budget.
//
// A few payers must not use up the day for everyone. As the deployment's budget runs out, each
// payer's budget therefore shrinks, which stops the heavy ones and leaves the rest to light ones.
//
// Full storage must not block all writes for months. As storage fills up, the daily byte budgets
// therefore shrink to a sustainable rate.
//
// A user must always be able to revoke access, for example that of a stolen device. Such writes may
// exceed these budgets, by drawing on a reserve (reserves.ts).
//
// A *draw* is a request for part of a budget. The whole state is one small value, so a draw costs
// one written row. The ledger charges that row to the payer too.

import { DAY_MS } from '../../base/units.ts'
import { type Amount, type Cost, covers, NOTHING, plus } from './amount.ts'
import {
  DEPLOYMENT_BUDGET,
  PAYER_BUDGET,
  PAYER_SHARE_MIN,
  RETENTION_DAYS_MAX,
  SHRINK_THRESHOLD,
  STORED_BYTES_MAX,
  STORED_RESERVE_BYTES,
  TYPICAL_WRITE,
} from './limits.ts'
import {
  drawCredit,
  drawReserve,
  hasReserve,
  type Refill,
  type ReserveState,
  resetReserve,
  unusedReserves,
  withoutReserve,
} from './reserves.ts'

export { type Amount, type Cost, covers, NOTHING, plus } from './amount.ts'
export { hasReserve, type Refill, withReserve } from './reserves.ts'

/** A backup does not record when its data expires, so the ledger assumes this lifetime. */
const RESTORED_DAYS = 30

export interface LedgerState extends ReserveState {
  /** The current day, counted from 1970 in UTC. */
  day: number
  /** What has been granted today, in total and to each payer. */
  total: Amount
  payers: Map<number, Amount>
  /** The number of stored bytes that expire on each day. */
  expiring: Map<number, number>
}

/**
 * The result of a draw. On success, `advance` is the amount granted in addition to the cost. On
 * failure, `exhausted` describes the budget that has run out.
 */
export type Draw = { readonly advance: Amount } | { readonly exhausted: string }

/** The row that the ledger itself writes for each draw. */
const LEDGER_ROW: Amount = { rows: 1, bytes: 0 }

export function utcDayNumber(nowMs: number): number {
  return Math.floor(nowMs / DAY_MS)
}

export function untilTomorrowMs(nowMs: number): number {
  return DAY_MS - (nowMs % DAY_MS)
}

function unusedBudgets(): Omit<LedgerState, 'day' | 'expiring'> {
  return { total: NOTHING, payers: new Map(), ...unusedReserves() }
}

export class Ledger {
  readonly state: LedgerState
  /** The setting `BUDGET_SCALE`, which multiplies the budgets. */
  readonly #scale: number

  constructor(scale: number, state?: LedgerState) {
    this.#scale = scale
    this.state = { day: 0, expiring: new Map(), ...unusedBudgets(), ...state }
  }

  /**
   * Grants the cost if the budgets can cover it, and adds the requested advance if they can cover
   * both. An advance lets the caller pay for later writes without another draw. The host must store
   * the state before it reports a grant. The payer may be marked with `withReserve`.
   */
  draw(markedPayer: number, cost: Cost, wantedAdvance: Amount, nowMs: number): Draw {
    this.#advanceDay(nowMs)

    const payer = withoutReserve(markedPayer)
    const needed = plus(cost, LEDGER_ROW)

    const exhausted = this.#findExhaustedBudget(payer, needed)
    if (exhausted === undefined) {
      const advance = this.#grant(payer, needed, wantedAdvance)
      this.#recordStored(needed.bytes + advance.bytes, cost.retentionDays)
      return { advance }
    }

    if (!hasReserve(markedPayer)) {
      return { exhausted }
    }

    // Try the payer's reserve, and then the extra one that the application's server can grant.
    // Neither gives an advance.
    const isGranted =
      drawReserve(this.state, payer, needed, this.#scale) || drawCredit(this.state, payer, needed)
    if (!isGranted) {
      return { exhausted: `${exhausted}, and so is the reserve for recovering from a theft` }
    }

    this.#recordStored(needed.bytes, cost.retentionDays)
    return { advance: NOTHING }
  }

  /** Charges the budgets, and returns the advance that they could afford on top of `needed`. */
  #grant(payer: number, needed: Amount, wantedAdvance: Amount): Amount {
    const canAffordAdvance =
      this.#findExhaustedBudget(payer, plus(needed, wantedAdvance)) === undefined
    const advance = canAffordAdvance ? wantedAdvance : NOTHING
    const granted = plus(needed, advance)

    const { state } = this
    state.total = plus(state.total, granted)
    state.payers.set(payer, plus(state.payers.get(payer) ?? NOTHING, granted))

    return advance
  }

  /** Resets a payer's reserve, or grants a credit. Returns true if the state has changed. */
  refillReserve(payer: number, refill: Refill, nowMs: number): boolean {
    this.#advanceDay(nowMs)
    return resetReserve(this.state, payer, refill)
  }

  #recordStored(bytes: number, retentionDays: number): void {
    const { day, expiring } = this.state
    const expiresOn = day + retentionDays + 1
    expiring.set(expiresOn, (expiring.get(expiresOn) ?? 0) + bytes)
  }

  /**
   * Counts bytes that an administrator has restored from a backup. They belong to no payer, and are
   * never refused.
   */
  recordRestored(bytes: number, nowMs: number): void {
    const { expiring } = this.state
    const expiresOn = utcDayNumber(nowMs) + RESTORED_DAYS
    expiring.set(expiresOn, (expiring.get(expiresOn) ?? 0) + bytes)
  }

  /**
   * Records that bytes were deleted before their expiry. They are subtracted from the bytes that
   * expire soonest, so the ledger may overestimate the stored total but never underestimates it.
   */
  release(bytes: number): void {
    const { expiring } = this.state
    const soonestFirst = [...expiring].sort(([oneDay], [otherDay]) => oneDay - otherDay)
    let remaining = bytes

    for (const [day, stored] of soonestFirst) {
      expiring.set(day, Math.max(0, stored - remaining))
      remaining = Math.max(0, remaining - stored)
    }
  }

  /** Describes the deployment budget that has run out, or returns undefined if none has. */
  describeExhausted(nowMs: number): string | undefined {
    this.#advanceDay(nowMs)
    return this.#findExhaustedBudget(undefined, TYPICAL_WRITE)
  }

  get storedBytes(): number {
    return [...this.state.expiring.values()].reduce((sum, bytes) => sum + bytes, 0)
  }

  /** Returns the fraction of its usual rows or bytes that a payer gets, whichever is smaller. */
  payerShare(nowMs: number): number {
    this.#advanceDay(nowMs)
    const { rows, bytes } = this.state.total
    const storageShare = this.#storageShare()
    const deployment = this.#scaleBudget(DEPLOYMENT_BUDGET, storageShare)

    const rowShare = this.#shrunkShare(rows / deployment.rows)
    const byteShare = storageShare * this.#shrunkShare(bytes / deployment.bytes)
    return Math.min(rowShare, byteShare)
  }

  /** Applies the deployment's `BUDGET_SCALE` to a budget, and reduces its bytes to `byteShare`. */
  #scaleBudget({ rows, bytes }: Amount, byteShare = 1): Amount {
    return { rows: rows * this.#scale, bytes: bytes * this.#scale * byteShare }
  }

  /** Returns the fraction of the daily byte budgets that the remaining storage allows. */
  #storageShare(): number {
    // The last `STORED_RESERVE_BYTES` of storage are handed out in daily slices, which are small
    // enough to last until the oldest data expires. Today may use one slice, plus whatever earlier
    // days have left free of the remaining storage.
    const earlierBytes = this.storedBytes - this.state.total.bytes
    const freeBytes = STORED_BYTES_MAX - STORED_RESERVE_BYTES - earlierBytes / this.#scale
    const todayBytes = Math.max(0, freeBytes) + STORED_RESERVE_BYTES / (RETENTION_DAYS_MAX + 1)

    return Math.min(1, todayBytes / DEPLOYMENT_BUDGET.bytes)
  }

  /** Describes the budget that cannot cover `amount`, or returns undefined if all of them can. */
  #findExhaustedBudget(payer: number | undefined, amount: Amount): string | undefined {
    const storageShare = this.#storageShare()
    const storageNote =
      storageShare < 1 ? '; it has been reduced because storage is nearly full' : ''

    const deploymentBudget = this.#scaleBudget(DEPLOYMENT_BUDGET, storageShare)
    const total = plus(this.state.total, amount)
    if (!covers(deploymentBudget, total)) {
      return `the edge's daily storage budget is used up${storageNote}`
    }

    if (payer === undefined) {
      return undefined
    }

    const usedUp = 'the daily storage budget of this address or user is used up'
    const payerBudget = this.#scaleBudget(PAYER_BUDGET, storageShare)
    const used = plus(this.state.payers.get(payer) ?? NOTHING, amount)
    if (!covers(payerBudget, used)) {
      return usedUp + storageNote
    }

    // The payer is within its usual budget, but that shrinks as the deployment's runs out.
    const shrunkBudget = {
      rows: payerBudget.rows * this.#shrunkShare(total.rows / deploymentBudget.rows),
      bytes: payerBudget.bytes * this.#shrunkShare(total.bytes / deploymentBudget.bytes),
    }
    if (!covers(shrunkBudget, used)) {
      return `${usedUp}; it has been reduced because the edge's own is running out`
    }

    return undefined
  }

  /** Returns how much of its budget a payer gets when this much of the deployment's is used. */
  #shrunkShare(usedFraction: number): number {
    // `headroom` is 1 until `SHRINK_THRESHOLD` is reached, and then falls to 0.
    const unusedFraction = Math.max(0, 1 - usedFraction)
    const headroom = Math.min(1, unusedFraction / (1 - SHRINK_THRESHOLD))

    // Every payer keeps a small amount, which does not grow with the scale.
    const shareMin = PAYER_SHARE_MIN / Math.max(1, this.#scale)
    return Math.max(headroom ** 2, shareMin)
  }

  /** On a new day, resets the daily budgets and forgets the bytes that have expired. */
  #advanceDay(nowMs: number): void {
    const { state } = this
    const day = utcDayNumber(nowMs)
    if (day <= state.day) {
      return
    }

    Object.assign(state, { day, ...unusedBudgets() })

    for (const expiresOn of state.expiring.keys()) {
      if (expiresOn <= day) {
        state.expiring.delete(expiresOn)
      }
    }
  }
}
