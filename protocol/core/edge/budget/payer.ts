// Says who is charged for a write to storage. That is usually an *account*, which stands for an IP
// address or for a user who has logged in. A write that revokes access may also draw on the
// account's *reserve* (reserves.ts).

import { PAYER_ACCOUNTS } from './limits.ts'

/**
 * An account, or the reason why no account is charged. An account travels as one number, which is
 * its id, plus `PAYER_ACCOUNTS` if the write may use the reserve.
 */
export type Payer =
  | number
  /** The client's IP address is unknown, as in local development, so nothing is limited. */
  | 'local'
  /** The price of another write has included this one. */
  | 'prepaid'
  /** The edge writes this for its own purposes, and no client has asked for it. */
  | 'edge'

/** How a socket or a stored record holds its payer. It has no account if the client was local. */
export interface StoredPayer {
  readonly payer?: number | undefined
}

interface PayerParts {
  readonly accountId: number
  readonly mayUseReserve: boolean
}

export function isAccount(payer: Payer): payer is number {
  return typeof payer === 'number'
}

export function payerOf(stored: StoredPayer): Payer {
  return stored.payer ?? 'local'
}

/** Returns the value to store, from which `payerOf` restores a client's payer. */
export function accountOf(payer: Payer): number | undefined {
  return isAccount(payer) ? payer : undefined
}

export function splitPayer(payer: number): PayerParts {
  return { accountId: payer % PAYER_ACCOUNTS, mayUseReserve: payer >= PAYER_ACCOUNTS }
}

/** Returns the same payer, with permission to draw on its reserve. */
export function withReserve(payer: Payer): Payer {
  return isAccount(payer) ? splitPayer(payer).accountId + PAYER_ACCOUNTS : payer
}
