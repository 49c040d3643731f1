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
// An exhausted budget must not keep anyone from shutting a thief out. Such writes name their payer
// `withReserve`, and fall back on a small reserve that no other write can touch. Whatever a client
// can get, a thief or strangers can use up. So the application's server, and nobody else, can give
// a user a credit of one more reserve, which is drawn last and is part of no shared total.
//
// The whole state is one small value, so a draw costs one written row. The ledger charges that row
// to the payer too.

import { DAY_MS } from '../../base/units.ts'
import {
  DEPLOYMENT_BUDGET,
  DEPLOYMENT_RESERVE,
  LIGHT_USE,
  PAYER_BUDGET,
  PAYER_RESERVE,
  PAYERS,
  REFILLS_PER_DAY,
  RETENTION_DAYS_MAX,
  SHRINK_FROM,
  STORED_BYTES_MAX,
  STORED_RESERVE_BYTES,
  TYPICAL_WRITE,
} from './limits.ts'

/** A backup does not record when its data expires, so the ledger assumes this lifetime. */
const RESTORED_DAYS = 30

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

export interface LedgerState {
  day: number
  total: Amount
  payers: Map<number, Amount>
  /** The number of stored bytes that expire on each day. */
  expiring: Map<number, number>
  /** What has been drawn from the reserves today. It is not part of `total`. */
  reserveTotal: Amount
  reserves: Map<number, Reserve>
  /** What has been drawn from the credit of each payer that has one. */
  credits: Map<number, Amount>
}

export interface Refill {
  /** Whether the user's logins have ended, or only tokens, which a thief may be able to renew. */
  readonly cause: 'tokens' | 'logins'
  /** The login that has ended all others. It gets one refill, however often it does that. */
  readonly sparedLoginMs?: number | undefined
  /** True if the application's server has decided this by itself, and not for a login. */
  readonly isByServer?: boolean | undefined
}

interface Reserve {
  readonly used: Amount
  readonly refills: readonly Refill[]
}

const FULL_RESERVE: Reserve = { used: { rows: 0, bytes: 0 }, refills: [] }

/** Returns the number under which a payer may also draw on its reserve. */
export const withReserve = (payer: number | undefined) =>
  payer === undefined ? undefined : (payer % PAYERS) + PAYERS

export const hasReserve = (payer: number) => payer >= PAYERS

/**
 * The result of a draw. On success, `advance` is the amount granted in addition to the cost. On
 * failure, `exhausted` describes the budget that has run out.
 */
export type Draw = { readonly advance: Amount } | { readonly exhausted: string }

export const NOTHING: Amount = { rows: 0, bytes: 0 }
const LEDGER_ROW: Amount = { rows: 1, bytes: 0 }

export const dayOf = (nowMs: number) => Math.floor(nowMs / DAY_MS)
export const untilTomorrowMs = (nowMs: number) => DAY_MS - (nowMs % DAY_MS)
export const plus = (a: Amount, b: Amount): Amount => ({
  rows: a.rows + b.rows,
  bytes: a.bytes + b.bytes,
})
export const covers = (a: Amount, b: Amount) => a.rows >= b.rows && a.bytes >= b.bytes

const unusedBudgets = () => ({
  total: NOTHING,
  payers: new Map<number, Amount>(),
  reserveTotal: NOTHING,
  reserves: new Map<number, Reserve>(),
  credits: new Map<number, Amount>(),
})

export class Ledger {
  readonly state: LedgerState
  readonly #scale: number

  constructor(scale: number, state?: LedgerState) {
    this.#scale = scale
    this.state = { day: 0, expiring: new Map(), ...unusedBudgets(), ...state }
  }

  /**
   * Grants the cost if the budgets can cover it, and adds the requested advance if they can cover
   * both. The host must store the state before it reports a grant.
   */
  draw(account: number, cost: Cost, wanted: Amount, nowMs: number): Draw {
    this.#turnTo(nowMs)
    const payer = account % PAYERS
    const needed = plus(cost, LEDGER_ROW)

    const exhausted = this.#exhausted(payer, needed)
    if (exhausted !== undefined) {
      if (!hasReserve(account)) {
        return { exhausted }
      }

      if (!this.#drawReserve(payer, needed) && !this.#drawCredit(payer, needed)) {
        return { exhausted: `${exhausted}, and so is the reserve for recovering from a theft` }
      }

      this.#noteStored(needed.bytes, cost.retentionDays)
      return { advance: NOTHING }
    }

    const advance = this.#exhausted(payer, plus(needed, wanted)) === undefined ? wanted : NOTHING
    const granted = plus(needed, advance)
    const { state } = this
    state.total = plus(state.total, granted)
    state.payers.set(payer, plus(state.payers.get(payer) ?? NOTHING, granted))
    this.#noteStored(granted.bytes, cost.retentionDays)

    return { advance }
  }

  /** Returns true if the state has changed. */
  refillReserve(payer: number, refill: Refill, nowMs: number): boolean {
    this.#turnTo(nowMs)

    if (refill.isByServer) {
      this.state.credits.set(payer, NOTHING)
      return true
    }

    const { used, refills } = this.state.reserves.get(payer) ?? FULL_RESERVE
    const earlier = refills.filter(({ cause }) => cause === refill.cause)
    const isRepeated =
      refill.sparedLoginMs !== undefined &&
      earlier.some(({ sparedLoginMs }) => sparedLoginMs === refill.sparedLoginMs)
    if (used.rows === 0 || isRepeated || earlier.length >= REFILLS_PER_DAY) {
      return false
    }

    this.state.reserves.set(payer, { used: NOTHING, refills: [...refills, refill] })
    return true
  }

  #drawReserve(payer: number, amount: Amount): boolean {
    const { state } = this
    const reserve = state.reserves.get(payer) ?? FULL_RESERVE
    const used = plus(reserve.used, amount)
    const total = plus(state.reserveTotal, amount)

    const scaled = ({ rows, bytes }: Amount) => ({
      rows: rows * this.#scale,
      bytes: bytes * this.#scale,
    })
    if (!covers(scaled(PAYER_RESERVE), used) || !covers(scaled(DEPLOYMENT_RESERVE), total)) {
      return false
    }

    state.reserves.set(payer, { ...reserve, used })
    state.reserveTotal = total
    return true
  }

  /** A credit is not scaled, because a replacement costs the same on every plan. */
  #drawCredit(payer: number, amount: Amount): boolean {
    const { credits } = this.state
    const used = credits.get(payer)
    if (used === undefined || !covers(PAYER_RESERVE, plus(used, amount))) {
      return false
    }

    credits.set(payer, plus(used, amount))
    return true
  }

  #noteStored(bytes: number, retentionDays: number): void {
    const { day, expiring } = this.state
    const expiresOn = day + retentionDays + 1
    expiring.set(expiresOn, (expiring.get(expiresOn) ?? 0) + bytes)
  }

  /**
   * Counts bytes that an administrator has restored from a backup. They belong to no payer, and are
   * never refused.
   */
  restored(bytes: number, nowMs: number): void {
    const { expiring } = this.state
    const expiresOn = dayOf(nowMs) + RESTORED_DAYS
    expiring.set(expiresOn, (expiring.get(expiresOn) ?? 0) + bytes)
  }

  /**
   * Records that bytes were deleted before their expiry. They are subtracted from the bytes that
   * expire soonest, so the ledger may overestimate the stored total but never underestimates it.
   */
  release(bytes: number): void {
    const { expiring } = this.state
    let left = bytes

    for (const [day, stored] of [...expiring].sort(([a], [b]) => a - b)) {
      expiring.set(day, Math.max(0, stored - left))
      left = Math.max(0, left - stored)
    }
  }

  /** Describes the deployment budget that has run out, or returns undefined if none has. */
  exhausted(nowMs: number): string | undefined {
    this.#turnTo(nowMs)
    return this.#exhausted(undefined, TYPICAL_WRITE)
  }

  get storedBytes(): number {
    return [...this.state.expiring.values()].reduce((sum, bytes) => sum + bytes, 0)
  }

  /** Returns the fraction of its usual rows or bytes that a payer gets, whichever is smaller. */
  payerShare(nowMs: number): number {
    this.#turnTo(nowMs)
    const { rows, bytes } = this.state.total
    const share = this.#storageShare()

    return Math.min(
      this.#payerFraction(rows / (DEPLOYMENT_BUDGET.rows * this.#scale)),
      share * this.#payerFraction(bytes / (DEPLOYMENT_BUDGET.bytes * this.#scale * share)),
    )
  }

  /** Returns the fraction of the daily byte budgets that the remaining storage allows. */
  #storageShare(): number {
    const earlierBytes = this.storedBytes - this.state.total.bytes
    const roomBytes = STORED_BYTES_MAX - STORED_RESERVE_BYTES - earlierBytes / this.#scale
    const todayBytes = Math.max(0, roomBytes) + STORED_RESERVE_BYTES / (RETENTION_DAYS_MAX + 1)

    return Math.min(1, todayBytes / DEPLOYMENT_BUDGET.bytes)
  }

  #exhausted(payer: number | undefined, more: Amount): string | undefined {
    const { total } = this.state
    const share = this.#storageShare()
    const scaled = ({ rows, bytes }: Amount) => ({
      rows: rows * this.#scale,
      bytes: bytes * this.#scale * share,
    })
    const why = share < 1 ? '; it has been reduced because storage is nearly full' : ''

    const deployment = scaled(DEPLOYMENT_BUDGET)
    const newTotal = plus(total, more)
    if (!covers(deployment, newTotal)) {
      return `the edge's daily storage budget is used up${why}`
    }

    if (payer === undefined) {
      return undefined
    }

    const usedUp = 'the daily storage budget of this address or user is used up'
    const full = scaled(PAYER_BUDGET)
    const used = plus(this.state.payers.get(payer) ?? NOTHING, more)
    if (!covers(full, used)) {
      return usedUp + why
    }

    const shrunk = {
      rows: full.rows * this.#payerFraction(newTotal.rows / deployment.rows),
      bytes: full.bytes * this.#payerFraction(newTotal.bytes / deployment.bytes),
    }

    return covers(shrunk, used)
      ? undefined
      : `${usedUp}; it has been reduced because the edge's own is running out`
  }

  /** Returns how much of its budget a payer gets when this much of the deployment's is used. */
  #payerFraction(usedFraction: number): number {
    const left = Math.min(1, Math.max(0, 1 - usedFraction) / (1 - SHRINK_FROM))
    return Math.max(left ** 2, LIGHT_USE / Math.max(1, this.#scale))
  }

  #turnTo(nowMs: number): void {
    const { state } = this
    const day = dayOf(nowMs)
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
