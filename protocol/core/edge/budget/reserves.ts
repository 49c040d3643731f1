// Each account (a user or an address) has a daily budget for writes to storage. Someone who steals
// a user's device could spend that budget, so that the user cannot afford to revoke its access.
// Writes that revoke access may therefore fall back on a small *reserve*, which no others can
// touch. The ledger (machine.ts) calls these functions once the ordinary budget has run out.
//
// The thief could use up the reserve too, so it is *refilled* when the user signs the thief out. As
// a last resort, the application's server can give a user a *credit*. That is one more reserve,
// which does not count towards the limit that all reserves share.

import { type Amount, covers, NOTHING, plus, times } from './amount.ts'
import { NETWORK_RESERVE, PAYER_RESERVE, REFILLS_PER_DAY, type Scales } from './limits.ts'

/** The part of the ledger's state that concerns reserves. It is reset every day. */
export interface ReserveState {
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
export interface RefillReason {
  /**
   * What was revoked. A user logs in on each device, and each login obtains short-lived tokens. A
   * thief who is logged in can get new tokens, so only ending the logins locks that thief out.
   */
  readonly cause: 'tokens' | 'logins'
  /** If one login has ended all the others, this identifies it by the time at which it began. */
  readonly sparedLoginMs?: number | undefined
}

const UNUSED_RESERVE: Reserve = { used: { rows: 0, bytes: 0 }, refills: [] }

export function unusedReserves(): ReserveState {
  return { reserveTotal: NOTHING, reserves: new Map(), credits: new Map() }
}

/**
 * Draws on the account's reserve. Returns false if it, or the network's, has too little left.
 * Both limits are multiplied by `scales`, which the operator sets to suit their plan.
 */
export function drawReserve(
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
export function refillReserve(
  state: ReserveState,
  accountId: number,
  revocation: RefillReason,
): boolean {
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
export function grantCredit({ credits }: ReserveState, accountId: number): void {
  const used = NOTHING
  credits.set(accountId, used)
}

/**
 * Draws on the account's credit, if it has one. A credit is not scaled, because replacing a stolen
 * identity takes the same writes on every plan.
 */
export function drawCredit({ credits }: ReserveState, accountId: number, amount: Amount): boolean {
  const used = credits.get(accountId)
  if (used === undefined || !covers(PAYER_RESERVE, plus(used, amount))) {
    return false
  }

  credits.set(accountId, plus(used, amount))
  return true
}
