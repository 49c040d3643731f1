// Says who is charged for a write to storage. That is usually an account, which stands for an IP
// address or for a user who has logged in.

/**
 * Names are hashed to this many accounts, so that even among millions no two are likely to meet.
 */
export const PAYER_ACCOUNTS = 2 ** 48

/**
 * A write for a `recovery` ends someone's access, and may use the reserve. An `automatic` one is
 * made by a client without its user asking, such as a receipt for someone else's mail. One for
 * `consensus` stores a decision that the members of an agreement make by themselves.
 */
const PURPOSES = ['ordinary', 'recovery', 'automatic', 'consensus'] as const

/** The account that is charged for one write, and what that write may draw on. */
export interface ChargedAccount {
  /** From 0 to `PAYER_ACCOUNTS - 1`. */
  readonly accountId: number
  /** True for a user who has logged in, and false for an address. */
  readonly isUser: boolean
  readonly purpose: (typeof PURPOSES)[number]
}

/** A `ChargedAccount` as it is stored and sent. The id is in its lowest 48 bits. */
export type PackedAccount = number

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

export function packAccount({ accountId, isUser, purpose }: ChargedAccount): PackedAccount {
  const kind = 2 * PURPOSES.indexOf(purpose) + Number(isUser)
  return kind * PAYER_ACCOUNTS + accountId
}

export function splitAccount(packed: PackedAccount): ChargedAccount {
  const kind = Math.floor(packed / PAYER_ACCOUNTS)
  const purpose = PURPOSES[Math.floor(kind / 2)] ?? 'ordinary'

  return { accountId: packed % PAYER_ACCOUNTS, isUser: kind % 2 === 1, purpose }
}

/** Returns the same payer, for a write with this purpose. */
export function withPurpose(payer: Payer, purpose: ChargedAccount['purpose']): Payer {
  return isAccount(payer) ? packAccount({ ...splitAccount(payer), purpose }) : payer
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
