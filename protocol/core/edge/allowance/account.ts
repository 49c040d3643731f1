// One account of the ledger, which limits what a user or an address makes the edge write in a day
// (docs/decisions/0003-abuse.md). Nothing adds the accounts up, because Cloudflare's plan or
// spending limit bounds their sum. Like Cloudflare's own quotas, they are renewed at 00:00 UTC.
//
// Someone who steals a user's device could spend the allowance, so that the user cannot afford to
// revoke its access. Writes that revoke access may therefore fall back on a small reserve. The
// thief could use that up too, so it is refilled when the thief is signed out.

import { DAY_MS } from '../../base/units.ts'
import { DAILY_ALLOWANCES, REFILLS_PER_DAY, RESERVE, UPLOAD_SHARE_MAX } from './limits.ts'
import type { ChargedAccount } from './payer.ts'

export interface Cost {
  /** Written rows as Cloudflare counts them, including those that delete the data later. */
  readonly rows: number
  readonly bytes: number
}

export const NOTHING: Cost = { rows: 0, bytes: 0 }

export function plus(a: Cost, b: Cost): Cost {
  return { rows: a.rows + b.rows, bytes: a.bytes + b.bytes }
}

/** Returns true if `available` has enough rows and enough bytes for `cost`. */
export function covers(available: Cost, cost: Cost): boolean {
  return available.rows >= cost.rows && available.bytes >= cost.bytes
}

export function utcDayNumber(nowMs: number): number {
  return Math.floor(nowMs / DAY_MS)
}

export function untilTomorrowMs(nowMs: number): number {
  return DAY_MS - (nowMs % DAY_MS)
}

/** What an account has used on one day. It is stored in one row. */
export interface AccountState {
  readonly day: number
  readonly used: Cost
  /** What has been drawn from the reserve since its last refill. */
  readonly reserveUsed: Cost
  readonly refills: readonly Refill[]
}

/** Describes how access was revoked, for example that of a stolen device. */
export interface Refill {
  /**
   * What was revoked. A user logs in on each device, and each login obtains short-lived tokens. A
   * thief who is logged in can get new tokens, so only ending the logins locks that thief out.
   */
  readonly cause: 'tokens' | 'logins'
  /** If one login has ended all the others, this identifies it by the time at which it began. */
  readonly sparedLoginMs?: number | undefined
  /** True if the application's server has revoked the access by itself, and not for a user. */
  readonly isByServer?: boolean | undefined
}

interface GrantedDraw {
  /** What the caller may spend on later writes, without another draw. */
  readonly advance: Cost
  /** The sum of the cost, the advance and the account's own row. */
  readonly charged: Cost
}

/** A refused draw says what has run out, and after a `;` what to do about it. */
export type Draw = GrantedDraw | { readonly exhausted: string }

export function isGranted(draw: Draw): draw is GrantedDraw {
  return 'advance' in draw
}

/** A draw also pays for storing the account, so that many small ones gain an attacker nothing. */
export const ACCOUNT_ROW: Cost = { rows: 1, bytes: 0 }

function refusal(problem: string, advice = 'raise ALLOWANCE_SCALE, or wait until 00:00 UTC'): Draw {
  return { exhausted: `the daily allowance of this address or user ${problem}; ${advice}` }
}

/** Who draws on an account, and what for. */
type Drawer = Pick<ChargedAccount, 'isUser' | 'purpose'>

/** Returns true if the write has an allowance apart from its payer's ordinary one. */
const hasOwnAllowance = ({ isUser, purpose }: Drawer) =>
  purpose === 'consensus' || (isUser && purpose === 'automatic')

/** Names the account in the ledger. */
export function accountName(account: ChargedAccount): string {
  const { accountId, purpose } = account
  return hasOwnAllowance(account) ? `${accountId}/${purpose}` : `${accountId}`
}

export class Account {
  /** A change replaces this value, which the host must then store before it answers. */
  state: AccountState
  readonly #scale: number

  constructor(stored: AccountState | undefined, scale: number, nowMs: number) {
    const day = utcDayNumber(nowMs)
    const isCurrent = stored !== undefined && stored.day >= day

    this.state = isCurrent ? stored : { day, used: NOTHING, reserveUsed: NOTHING, refills: [] }
    this.#scale = scale
  }

  /** Grants the cost if the allowance covers it, and the advance too if it covers both. */
  draw(cost: Cost, wantedAdvance: Cost, drawer: Drawer): Draw {
    const needed = plus(cost, ACCOUNT_ROW)

    for (const advance of [wantedAdvance, NOTHING]) {
      const charged = plus(needed, advance)
      const used = plus(this.state.used, charged)
      if (covers(this.#findLimit(drawer), used)) {
        this.state = { ...this.state, used }
        return { advance, charged }
      }
    }

    if (drawer.purpose !== 'recovery') {
      return refusal('is used up')
    }

    const reserveUsed = plus(this.state.reserveUsed, needed)
    if (!covers(this.#scaled(RESERVE), reserveUsed)) {
      return refusal('is used up, and so is the reserve for recovering from a theft')
    }

    this.state = { ...this.state, reserveUsed }
    return { advance: NOTHING, charged: needed }
  }

  /**
   * Grants the cost of a part of a file, provided that there is room for `remaining`, which is that
   * part and those still to come. An upload that cannot finish thus fails at its start. Without a
   * cost, this only checks.
   */
  drawForUpload(remaining: Cost, cost: Cost | undefined, { isUser }: Drawer): Draw {
    const uploadLimit = this.#scaled(
      DAILY_ALLOWANCES[isUser ? 'user' : 'address'],
      UPLOAD_SHARE_MAX,
    )
    if (!covers(uploadLimit, remaining)) {
      return refusal('is too small for this file', 'raise ALLOWANCE_SCALE at the edge')
    }

    if (!covers(uploadLimit, plus(this.state.used, remaining))) {
      return refusal('has no room left for this file')
    }

    return cost === undefined
      ? { advance: NOTHING, charged: NOTHING }
      : this.draw(cost, NOTHING, { isUser, purpose: 'ordinary' })
  }

  /** Call this after access has been revoked, since a thief may have used up the reserve. */
  refillReserve(refill: Refill): void {
    const { reserveUsed, refills } = this.state
    if (reserveUsed.rows === 0) {
      return // An unused reserve must not cost a refill.
    }

    if (refill.isByServer) {
      this.state = { ...this.state, reserveUsed: NOTHING }
      return
    }

    // A user's refills are limited, because a thief can ask for them too. Each cause has its own
    // limit, so a thief who keeps revoking tokens cannot use up the refills for ending the logins.
    const sameCause = refills.filter(({ cause }) => cause === refill.cause)

    // A login gets only one refill, however often it ends the others.
    const login = refill.sparedLoginMs
    const isRepeat = login !== undefined && sameCause.some((each) => each.sparedLoginMs === login)

    if (sameCause.length < REFILLS_PER_DAY && !isRepeat) {
      this.state = { ...this.state, reserveUsed: NOTHING, refills: [...refills, refill] }
    }
  }

  #findLimit({ isUser, purpose }: Drawer): Cost {
    if (purpose === 'consensus') {
      return this.#scaled(DAILY_ALLOWANCES.consensus)
    }

    const isAutomatic = purpose === 'automatic'
    return isUser
      ? this.#scaled(DAILY_ALLOWANCES[isAutomatic ? 'automatic' : 'user'])
      : this.#scaled(DAILY_ALLOWANCES.address, isAutomatic ? UPLOAD_SHARE_MAX : 1)
  }

  #scaled({ rows, bytes }: Cost, share = 1): Cost {
    return { rows: rows * this.#scale * share, bytes: bytes * this.#scale * share }
  }
}
