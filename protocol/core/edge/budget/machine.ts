// The ledger of one network's storage budgets, which put a ceiling on what clients can make the
// edge write (docs/decisions/0003-abuse.md).
//
// Every write is paid for in advance by a *payer*, which is an address or a user who has logged in.
// The ledger counts the rows and bytes of each payer and of the whole network, and never grants
// more than what remains of their budgets (daily-budgets.ts). Like Cloudflare's own quotas, these
// counts are reset at 00:00 UTC. The ledger also remembers on which day the granted bytes expire,
// so that it can bound the total that is stored.
//
// A user must always be able to revoke access, for example that of a stolen device. Such writes may
// exceed the budgets by drawing on the payer's *reserve*, or else on a credit that the
// application's server has granted (reserves.ts).
//
// A *draw* is a request for part of a budget. The whole state is one small value, so a draw costs
// one written row. The ledger charges that row to the payer too.

import { DAY_MS } from '../../base/units.ts'
import { type Amount, type Cost, covers, NOTHING, plus } from './amount.ts'
import { DailyBudgets } from './daily-budgets.ts'
import { type Scales, TYPICAL_WRITE } from './limits.ts'
import { type PackedAccount, splitAccount } from './payer.ts'
import {
  drawCredit,
  drawReserve,
  grantCredit,
  type RefillReason,
  type ReserveState,
  refillReserve,
  unusedReserves,
} from './reserves.ts'

export { type Amount, type Cost, covers, NOTHING, plus } from './amount.ts'

/** A backup does not record when its data expires, so the ledger assumes this lifetime. */
const RESTORED_DAYS = 30

export interface LedgerState extends ReserveState {
  /** The current day, counted from 1970 in UTC. */
  day: number
  /** What has been granted today, in total and by account id, without reserves and credits. */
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

export function isGranted(draw: Draw): draw is { readonly advance: Amount } {
  return 'advance' in draw
}

export interface Refill extends RefillReason {
  /** True if the application's server has revoked the access by itself, and not for a user. */
  readonly isByServer?: boolean | undefined
}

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
  readonly #scales: Scales

  constructor(scales: Scales, state?: LedgerState) {
    this.#scales = scales
    this.state = { day: 0, expiring: new Map(), ...unusedBudgets(), ...state }
  }

  /**
   * Grants the cost if the budgets can cover it, and adds the requested advance if they can cover
   * both. An advance lets the caller pay for later writes without another draw. The host must store
   * the state before it reports a grant.
   */
  draw(payer: PackedAccount, cost: Cost, wantedAdvance: Amount, nowMs: number): Draw {
    this.#advanceDay(nowMs)

    const { accountId, mayUseReserve } = splitAccount(payer)
    const needed = plus(cost, LEDGER_ROW)

    // Bytes that are written late today are kept until late on their last day, so we count them
    // until the day after.
    const expiresOn = this.state.day + cost.retentionDays + 1

    const exhausted = this.#findExhaustedBudget(accountId, needed)
    if (exhausted === undefined) {
      const advance = this.#grant(accountId, needed, wantedAdvance)
      this.#recordStored(needed.bytes + advance.bytes, expiresOn)
      return { advance }
    }

    if (!mayUseReserve) {
      return { exhausted }
    }

    const isCovered =
      drawReserve(this.state, accountId, needed, this.#scales) ||
      drawCredit(this.state, accountId, needed)
    if (!isCovered) {
      return { exhausted: `${exhausted}, and so is the reserve for recovering from a theft` }
    }

    this.#recordStored(needed.bytes, expiresOn)
    return { advance: NOTHING }
  }

  /** Charges the budgets, and returns the advance that they could afford on top of `needed`. */
  #grant(accountId: number, needed: Amount, wantedAdvance: Amount): Amount {
    const canAffordAdvance =
      this.#findExhaustedBudget(accountId, plus(needed, wantedAdvance)) === undefined
    const advance = canAffordAdvance ? wantedAdvance : NOTHING
    const granted = plus(needed, advance)

    const { state } = this
    state.total = plus(state.total, granted)
    state.payers.set(accountId, plus(state.payers.get(accountId) ?? NOTHING, granted))

    return advance
  }

  /**
   * Call this after access has been revoked, since a thief may have used up the account's reserve.
   * A user's revocation may earn a refill, and one by the application's server earns a credit.
   * Returns true if the state has changed.
   */
  refillReserve(accountId: number, refill: Refill, nowMs: number): boolean {
    this.#advanceDay(nowMs)

    if (refill.isByServer) {
      grantCredit(this.state, accountId)
      return true
    }

    return refillReserve(this.state, accountId, refill)
  }

  /**
   * Counts bytes that an administrator has restored from a backup. They belong to no payer, and are
   * never refused.
   */
  recordRestored(bytes: number, nowMs: number): void {
    this.#recordStored(bytes, utcDayNumber(nowMs) + RESTORED_DAYS)
  }

  #recordStored(bytes: number, expiresOn: number): void {
    const { expiring } = this.state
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

  /** Describes the network budget that has run out, or returns undefined if none has. */
  describeExhausted(nowMs: number): string | undefined {
    this.#advanceDay(nowMs)
    return this.#findExhaustedBudget(undefined, TYPICAL_WRITE)
  }

  /** Returns what has been granted today, and what is still stored. */
  usage(nowMs: number): { readonly today: Amount; readonly storedBytes: number } {
    this.#advanceDay(nowMs)
    return { today: this.state.total, storedBytes: this.storedBytes }
  }

  get storedBytes(): number {
    return [...this.state.expiring.values()].reduce((sum, bytes) => sum + bytes, 0)
  }

  /**
   * Each payer's budget shrinks as the network's runs out. Returns the fraction that a payer
   * still gets, of its usual rows or of its usual bytes, whichever is smaller.
   */
  payerShare(nowMs: number): number {
    this.#advanceDay(nowMs)
    return this.#computeBudgets().payerShare(this.state.total)
  }

  #computeBudgets(): DailyBudgets {
    const earlierBytes = this.storedBytes - this.state.total.bytes
    return new DailyBudgets(this.#scales, earlierBytes)
  }

  /**
   * Describes the budget that cannot cover `amount`, or returns undefined if all of them can.
   * Without an account, only the network's budget is checked.
   */
  #findExhaustedBudget(accountId: number | undefined, amount: Amount): string | undefined {
    const budgets = this.#computeBudgets()
    const storageNote =
      budgets.storageFactor < 1 ? '; it has been reduced because storage is nearly full' : ''

    const total = plus(this.state.total, amount)
    if (!covers(budgets.network, total)) {
      return `the daily storage budget of this network is used up${storageNote}`
    }

    if (accountId === undefined) {
      return undefined
    }

    const usedUp = 'the daily storage budget of this address or user is used up'
    const used = plus(this.state.payers.get(accountId) ?? NOTHING, amount)
    if (!covers(budgets.fullPayerBudget, used)) {
      return usedUp + storageNote
    }

    // The payer's full budget would do, but it shrinks as the network's total grows.
    if (!covers(budgets.payerBudget(total), used)) {
      return `${usedUp}; it has been reduced because the network's own is running out`
    }

    return undefined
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
