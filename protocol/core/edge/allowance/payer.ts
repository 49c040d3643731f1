// Says who is charged for a write to storage. That is usually an account, which stands for an IP
// address or for a user who has logged in.

/**
 * Names are hashed to this many accounts, so that even among millions no two are likely to meet.
 */
export const PAYER_ACCOUNTS = 2 ** 48

/** The account that is charged for one write, and what that write may draw on. */
interface ChargedAccount {
  /** From 0 to `PAYER_ACCOUNTS - 1`. */
  readonly accountId: number
  readonly mayUseReserve: boolean
}

/**
 * A `ChargedAccount` as it is stored and sent: the id, plus `RESERVE_OFFSET` if the write may use
 * the reserve.
 */
export type PackedAccount = number

/** Greater than every account id. */
const RESERVE_OFFSET = PAYER_ACCOUNTS

/** An account, or the reason why no account is charged. */
export type Payer =
  | PackedAccount
  /** The client's IP address is unknown, as in local development, so nothing is limited. */
  | 'local'
  /** The price of another write has included this one. */
  | 'prepaid'
  /** The edge writes this for its own purposes, and no client has asked for it. */
  | 'edge'

export function isAccount(payer: Payer): payer is PackedAccount {
  return typeof payer === 'number'
}

export function splitAccount(packed: PackedAccount): ChargedAccount {
  return { accountId: packed % RESERVE_OFFSET, mayUseReserve: packed >= RESERVE_OFFSET }
}

/** Returns the same payer, with permission to draw on its reserve. */
export function withReserve(payer: Payer): Payer {
  return isAccount(payer) ? splitAccount(payer).accountId + RESERVE_OFFSET : payer
}

/**
 * The field in which a socket or a stored record remembers who pays for a client's later writes.
 * Only an account is stored, so every other payer comes back as `'local'`, which is free too.
 */
export interface StoredPayer {
  readonly payer?: PackedAccount | undefined
}

export function toStoredPayer(payer: Payer): { readonly payer: PackedAccount | undefined } {
  return { payer: isAccount(payer) ? payer : undefined }
}

export function fromStoredPayer(stored: StoredPayer): Payer {
  return stored.payer ?? 'local'
}
