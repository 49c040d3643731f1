// The ledger of one network's storage budgets, which put a ceiling on what clients can make the
// edge write (docs/decisions/0003-abuse.md).
//
// Every write is paid for in advance by a payer. The ledger counts the rows and bytes of each payer
// and of the whole network, and never grants more than what remains of their budgets. Like
// Cloudflare's own quotas, these counts are reset at 00:00 UTC. The ledger also remembers on which
// day the granted bytes expire, so that it can bound the total that is stored.
//
// The whole state is one small value, so a draw costs one written row. The ledger charges that row
// to the payer too.

import { DAY_MS } from '../../base/units.ts'
import {
  ASSUMED_LIFETIME_DAYS,
  NETWORK_BUDGET,
  NETWORK_RESERVE,
  PAYER_BUDGET,
  PAYER_RESERVE,
  PAYER_SHARE_MIN,
  RATIONED_BYTES,
  REFILLS_PER_DAY,
  type Scales,
  SHRINK_THRESHOLD,
  STORED_BYTES_MAX,
  TYPICAL_WRITE,
} from './limits.ts'
import { type PackedAccount, splitAccount } from './payer.ts'

export interface Amount {
  /**
   * Written rows as Cloudflare counts them, including the writes needed to delete the data later.
   */
  readonly rows: number
  readonly bytes: number
}

export interface Cost extends Amount {
  /** How long the bytes are expected to stay in storage. */
  readonly retentionDays: number
}

export const NOTHING: Amount = { rows: 0, bytes: 0 }

export function plus(a: Amount, b: Amount): Amount {
  return { rows: a.rows + b.rows, bytes: a.bytes + b.bytes }
}

function times({ rows, bytes }: Amount, factor: number): Amount {
  return { rows: rows * factor, bytes: bytes * factor }
}

/** Returns true if `budget` has enough rows and enough bytes for `amount`. */
export function covers(budget: Amount, amount: Amount): boolean {
  return budget.rows >= amount.rows && budget.bytes >= amount.bytes
}

// ---- the ledger ---------------------------------------------------------------------------------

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

/** The part of the state that determines whether the network's budget is running out. */
export type LedgerTotals = Pick<LedgerState, 'day' | 'total' | 'expiring'>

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

  constructor(scales: Scales, state?: LedgerState | LedgerTotals) {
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

// ---- what may be written today ------------------------------------------------------------------

// The budgets of the network and of each payer start at the amounts in limits.ts, multiplied by the
// operator's `Scales`, and shrink for two reasons:
//
// - Full storage must not block all writes for months. As storage fills up, all byte budgets
//   therefore shrink to a sustainable rate.
// - A few payers must not use up the day for everyone. As the network's budget runs out, each
//   payer's budget therefore shrinks, which stops the heavy ones and leaves the rest to light ones.
//
// Each reason gives a factor of at most 1. The storage factor applies only to bytes:
//
//   network's budget = NETWORK_BUDGET × network's scale × storage factor
//   payer's budget   = PAYER_BUDGET   × payer's scale   × storage factor × payer factor

class DailyBudgets {
  /** Multiplies all byte budgets. It falls below 1 when storage is nearly full. */
  readonly storageFactor: number
  /** What all payers together may write today. */
  readonly network: Amount
  /** What one payer may write today, as long as the network's budget is plentiful. */
  readonly fullPayerBudget: Amount
  readonly #payerFactorMin: number

  /** `earlierBytes` is what is still in storage from earlier days. */
  constructor(scales: Scales, earlierBytes: number) {
    this.storageFactor = computeStorageFactor(earlierBytes / scales.network)
    this.network = this.#fitToStorage(times(NETWORK_BUDGET, scales.network))
    this.fullPayerBudget = this.#fitToStorage(times(PAYER_BUDGET, scales.payer))

    // Every payer keeps a small amount that does not grow with its budget, so we cancel a scale
    // above 1. Dividing by a smaller scale could raise the factor above 1.
    this.#payerFactorMin = PAYER_SHARE_MIN / Math.max(1, scales.payer)
  }

  /** Returns what one payer may write today, once all payers together have written `total`. */
  payerBudget(total: Amount): Amount {
    const { rowsFactor, bytesFactor } = this.#payerFactors(total)
    const { rows, bytes } = this.fullPayerBudget
    return { rows: rows * rowsFactor, bytes: bytes * bytesFactor }
  }

  /** Returns the fraction of its usual rows or bytes that a payer gets, whichever is smaller. */
  payerShare(total: Amount): number {
    const { rowsFactor, bytesFactor } = this.#payerFactors(total)
    return Math.min(rowsFactor, this.storageFactor * bytesFactor)
  }

  #fitToStorage({ rows, bytes }: Amount): Amount {
    return { rows, bytes: bytes * this.storageFactor }
  }

  #payerFactors(total: Amount): { rowsFactor: number; bytesFactor: number } {
    return {
      rowsFactor: this.#payerFactor(total.rows / this.network.rows),
      bytesFactor: this.#payerFactor(total.bytes / this.network.bytes),
    }
  }

  /** Returns how much of its budget a payer gets when this much of the network's is used. */
  #payerFactor(usedFraction: number): number {
    // `headroom` is 1 until `SHRINK_THRESHOLD` is reached, and then falls to 0.
    const unusedFraction = Math.max(0, 1 - usedFraction)
    const headroom = Math.min(1, unusedFraction / (1 - SHRINK_THRESHOLD))

    // The square makes budgets fall quickly at first, so that more is left for light payers.
    return Math.max(headroom ** 2, this.#payerFactorMin)
  }
}

/**
 * Returns the fraction of the usual daily bytes that storage can take today.
 *
 * The last `RATIONED_BYTES` of storage are set aside and handed out in equal daily rations. Today
 * may use one ration, plus whatever is free in the rest of storage. For example, once that rest is
 * full, only the ration of 5.5 MB is left of the usual 400 MB, which is a factor of 0.014. All
 * amounts here are those of a network with a scale of 1.
 */
function computeStorageFactor(earlierBytes: number): number {
  // The rations must last for today, and until the data that is stored today has expired.
  const rationBytes = RATIONED_BYTES / (ASSUMED_LIFETIME_DAYS + 1)
  const freeBytes = Math.max(0, STORED_BYTES_MAX - RATIONED_BYTES - earlierBytes)

  return Math.min(1, (freeBytes + rationBytes) / NETWORK_BUDGET.bytes)
}

// ---- reserves and credits -----------------------------------------------------------------------

// Someone who steals a user's device could spend the user's budget, so that the user cannot afford
// to revoke its access. Once the ordinary budget has run out, writes that revoke access may
// therefore fall back on a small reserve, which no others can touch.
//
// The thief could use up the reserve too, so it is refilled when the user signs the thief out. As a
// last resort, the application's server can give a user a credit. That is one more reserve, which
// does not count towards the limit that all reserves share.

/** The part of the ledger's state that concerns reserves. It is reset every day. */
interface ReserveState {
  /** What has been drawn from all reserves today. */
  reserveTotal: Amount
  /** Keyed by account id. */
  reserves: Map<number, Reserve>
  /** How much of its credit each account has used. An account without a credit has no entry. */
  credits: Map<number, Amount>
}

interface Reserve {
  /** What has been drawn since the last refill. */
  readonly used: Amount
  /** The revocations that have refilled this reserve today. */
  readonly refills: readonly RefillReason[]
}

/** Describes how a user has revoked access, for example that of a stolen device. */
interface RefillReason {
  /**
   * What was revoked. A user logs in on each device, and each login obtains short-lived tokens. A
   * thief who is logged in can get new tokens, so only ending the logins locks that thief out.
   */
  readonly cause: 'tokens' | 'logins'
  /** If one login has ended all the others, this identifies it by the time at which it began. */
  readonly sparedLoginMs?: number | undefined
}

const UNUSED_RESERVE: Reserve = { used: { rows: 0, bytes: 0 }, refills: [] }

function unusedReserves(): ReserveState {
  return { reserveTotal: NOTHING, reserves: new Map(), credits: new Map() }
}

/**
 * Draws on the account's reserve. Returns false if it, or the network's, has too little left.
 * Both limits are multiplied by `scales`, which the operator sets to suit their plan.
 */
function drawReserve(
  state: ReserveState,
  accountId: number,
  amount: Amount,
  scales: Scales,
): boolean {
  const reserve = state.reserves.get(accountId) ?? UNUSED_RESERVE
  const used = plus(reserve.used, amount)
  const total = plus(state.reserveTotal, amount)

  const fitsAccount = covers(times(PAYER_RESERVE, scales.payer), used)
  const fitsNetwork = covers(times(NETWORK_RESERVE, scales.network), total)
  if (!fitsAccount || !fitsNetwork) {
    return false
  }

  state.reserves.set(accountId, { ...reserve, used })
  state.reserveTotal = total
  return true
}

/** Refills the account's reserve. Returns false if the revocation does not earn a refill. */
function refillReserve(state: ReserveState, accountId: number, revocation: RefillReason): boolean {
  const { used, refills } = state.reserves.get(accountId) ?? UNUSED_RESERVE
  if (used.rows === 0) {
    return false // An unused reserve must not cost a refill.
  }

  // Refills are limited, because a thief can ask for them too. Each cause has its own limit, so a
  // thief who keeps revoking tokens cannot use up the refills for ending the logins.
  const sameCause = refills.filter(({ cause }) => cause === revocation.cause)
  if (sameCause.length >= REFILLS_PER_DAY) {
    return false
  }

  // A login gets only one refill, however often it ends the others.
  const login = revocation.sparedLoginMs
  if (login !== undefined && sameCause.some(({ sparedLoginMs }) => sparedLoginMs === login)) {
    return false
  }

  state.reserves.set(accountId, { used: NOTHING, refills: [...refills, revocation] })
  return true
}

/** Gives the account an unused credit, in place of any earlier one. */
function grantCredit({ credits }: ReserveState, accountId: number): void {
  const used = NOTHING
  credits.set(accountId, used)
}

/**
 * Draws on the account's credit, if it has one. A credit is not scaled, because replacing a stolen
 * identity takes the same writes on every plan.
 */
function drawCredit({ credits }: ReserveState, accountId: number, amount: Amount): boolean {
  const used = credits.get(accountId)
  if (used === undefined || !covers(PAYER_RESERVE, plus(used, amount))) {
    return false
  }

  credits.set(accountId, plus(used, amount))
  return true
}
