// A *payer* is the account that is charged for a write to storage: an IP address, or a user who has
// logged in. A write that revokes access may also draw on the payer's *reserve* (reserves.ts).
//
// A payer travels as one number, in socket tags and in calls between objects. That number is the
// account's id, plus `PAYER_ACCOUNTS` if the write may use the reserve.

import { PAYER_ACCOUNTS } from './limits.ts'

interface PayerParts {
  readonly accountId: number
  readonly mayUseReserve: boolean
}

export function splitPayer(payer: number): PayerParts {
  return { accountId: payer % PAYER_ACCOUNTS, mayUseReserve: payer >= PAYER_ACCOUNTS }
}

/** Returns the same payer, with permission to draw on its reserve. */
export function withReserve(payer: number | undefined): number | undefined {
  return payer === undefined ? undefined : splitPayer(payer).accountId + PAYER_ACCOUNTS
}
