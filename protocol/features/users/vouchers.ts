// Limits how many vouchers are issued.
//
// Identities are cheap, so a quota per identity alone would let each vouched identity vouch for
// more. Every voucher therefore also counts against the sponsor's address (or user, on an edge that
// requires tokens), and against a total for the network.

import { DAY_MS } from '../../core/base/units.ts'
import { integer } from '../../core/edge/settings/setting-types.ts'

/**
 * Maximum number of vouchers that a network issues in a day. This also bounds the size of the
 * stored counts.
 */
export const VOUCHERS_TOTAL_MAX = 1_000
export const VOUCHER_COST = { rows: 2, bytes: 128 }
/** The minimum age of an identity that vouches. */
export const VOUCH_AFTER_MS = DAY_MS

export const VOUCHER_SETTINGS = {
  VOUCHERS_PER_DAY: integer(
    '[Vouchers](guides/access.md#vouch-for-a-newcomer) that one peer, and one address or user, can get per day. 0 disables vouching',
    { default: 0, min: 0, max: VOUCHERS_TOTAL_MAX },
  ),
}

/**
 * A voucher that has been issued: the day since 1970, and the accounts that it counts against.
 * Those are the sponsor's identity, and its address or user.
 */
export type IssuedVoucher = { readonly day: number; readonly accounts: readonly string[] }

/**
 * Returns today's vouchers including a new one, or undefined if any of its accounts or the network
 * has used up its quota.
 */
export function addVoucher(
  issued: IssuedVoucher[],
  accounts: string[],
  quota: number,
  nowMs: number,
) {
  const day = Math.floor(nowMs / DAY_MS)
  const issuedToday = issued.filter((voucher) => voucher.day === day)
  const hasUsedQuota = (account: string) =>
    issuedToday.filter((voucher) => voucher.accounts.includes(account)).length >= quota

  if (issuedToday.length >= VOUCHERS_TOTAL_MAX || accounts.some(hasUsedQuota)) {
    return undefined
  }

  return [...issuedToday, { day, accounts }]
}
