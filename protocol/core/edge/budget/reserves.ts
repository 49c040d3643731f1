// Each *payer* (a user or an address) has a daily budget for writes to storage. Someone who steals
// a user's device could spend that budget, so that the user cannot afford to revoke its access.
// Writes that revoke access may therefore fall back on a small *reserve*, which no others can
// touch. The ledger (machine.ts) calls these functions once the ordinary budget has run out.
//
// The thief could use up the reserve too, so it is *refilled* when the user signs the thief out. As
// a last resort, the application's server can give a user a *credit*. That is one more reserve,
// which does not count towards the limit that all reserves share.

import { type Amount, covers, NOTHING, plus } from './amount.ts'
import { DEPLOYMENT_RESERVE, PAYER_RESERVE, PAYERS, REFILLS_PER_DAY } from './limits.ts'

/** The part of the ledger's state that concerns reserves. It is reset every day. */
export interface ReserveState {
  /** What has been drawn from all reserves today. It is not part of the ledger's `total`. */
  reserveTotal: Amount
  reserves: Map<number, Reserve>
  /** What has been drawn from the credit of each payer that has one. */
  credits: Map<number, Amount>
}

/** Why a payer's reserve should be reset: the user has revoked access, perhaps after a theft. */
export interface Refill {
  /** Whether the user's logins have ended, or only tokens, which a thief may be able to renew. */
  readonly cause: 'tokens' | 'logins'
  /**
   * If one login has signed out all others, this is the time at which that login began, which
   * identifies it. Each such login gets only one refill, however often it signs the others out.
   */
  readonly sparedLoginMs?: number | undefined
  /** True if the application's server has decided this by itself, and not for a login. */
  readonly isByServer?: boolean | undefined
}

interface Reserve {
  readonly used: Amount
  readonly refills: readonly Refill[]
}

const UNUSED_RESERVE: Reserve = { used: { rows: 0, bytes: 0 }, refills: [] }

/**
 * Marks a payer as allowed to draw on its reserve. Ordinary payers are numbered below `PAYERS`, and
 * the mark consists of adding `PAYERS`. The permission thus reaches every function and object that
 * the payer is passed to, without another parameter.
 */
export function withReserve(payer: number | undefined): number | undefined {
  return payer === undefined ? undefined : withoutReserve(payer) + PAYERS
}

export function withoutReserve(payer: number): number {
  return payer % PAYERS
}

export function hasReserve(payer: number): boolean {
  return payer >= PAYERS
}

export function unusedReserves(): ReserveState {
  return { reserveTotal: NOTHING, reserves: new Map(), credits: new Map() }
}

/** Draws on the payer's reserve. Returns false if it, or the deployment's, has too little left. */
export function drawReserve(
  state: ReserveState,
  payer: number,
  amount: Amount,
  scale: number,
): boolean {
  const reserve = state.reserves.get(payer) ?? UNUSED_RESERVE
  const used = plus(reserve.used, amount)
  const total = plus(state.reserveTotal, amount)

  const scaled = ({ rows, bytes }: Amount) => ({ rows: rows * scale, bytes: bytes * scale })
  if (!covers(scaled(PAYER_RESERVE), used) || !covers(scaled(DEPLOYMENT_RESERVE), total)) {
    return false
  }

  state.reserves.set(payer, { ...reserve, used })
  state.reserveTotal = total
  return true
}

/**
 * Draws on the payer's credit, if it has one. `BUDGET_SCALE` does not apply, because replacing a
 * stolen identity takes the same writes on every plan.
 */
export function drawCredit({ credits }: ReserveState, payer: number, amount: Amount): boolean {
  const used = credits.get(payer)
  if (used === undefined || !covers(PAYER_RESERVE, plus(used, amount))) {
    return false
  }

  credits.set(payer, plus(used, amount))
  return true
}

/** Resets a payer's reserve, or grants a credit. Returns true if the state has changed. */
export function resetReserve(state: ReserveState, payer: number, refill: Refill): boolean {
  if (refill.isByServer) {
    state.credits.set(payer, NOTHING)
    return true
  }

  const { used, refills } = state.reserves.get(payer) ?? UNUSED_RESERVE
  const sameCause = refills.filter(({ cause }) => cause === refill.cause)
  const isRepeated =
    refill.sparedLoginMs !== undefined &&
    sameCause.some(({ sparedLoginMs }) => sparedLoginMs === refill.sparedLoginMs)

  // Refills are limited, because a thief can ask for them too. An unused reserve must not cost one.
  const isUnused = used.rows === 0
  const hasNoRefillsLeft = sameCause.length >= REFILLS_PER_DAY
  if (isUnused || isRepeated || hasNoRefillsLeft) {
    return false
  }

  state.reserves.set(payer, { used: NOTHING, refills: [...refills, refill] })
  return true
}
