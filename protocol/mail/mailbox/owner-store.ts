// The types for what an owner keeps in its mailbox: the rules for who may write, and its prekeys.

/**
 * Stores an owner's access rules and prekeys. Every method either succeeds completely, or throws
 * and changes nothing.
 */
export interface OwnerStore {
  /** True if the owner has ever opened the mailbox. Reading this writes nothing. */
  readonly opened: boolean
  open(): void
  access(): AccessRules
  setAccess(rules: AccessRules): void
  /**
   * Returns the signed part of the newest publication, or undefined if nothing has been published.
   */
  newestHead(): Uint8Array | undefined
  /**
   * Stores a publication and clears the recorded draws. Earlier publications are deleted, but the
   * most recent of them is retained if `keepsPrevious` is set.
   */
  publish(head: Uint8Array, oneTimePrekeys: readonly Uint8Array[], keepsPrevious: boolean): void
  /** Returns the requests that have received a one-time prekey since the last publication. */
  draws(): readonly PrekeyDraw[]
  /**
   * Removes the oldest one-time prekey, records the draw, and returns the prekey with the signed
   * part of its publication. Returns undefined if none are left.
   */
  drawOneTime(
    draw: PrekeyDraw,
  ): { readonly head: Uint8Array; readonly oneTime: Uint8Array } | undefined
  /** How many one-time prekeys can still be drawn. */
  readonly oneTimeLeft: number
}

export interface AccessRules {
  /** The access keys that identify contacts. Each is `ACCESS_KEY_BYTES` long. */
  readonly keys: readonly Uint8Array[]
  /** Whether senders without an access key may write, with a proof of work. */
  readonly strangers: boolean
}

/** A sender's request for a one-time prekey. */
export interface PrekeyDraw {
  /** A number derived from the sender's network address, if the edge limits each address. */
  readonly source: number | undefined
  /** The challenge for which the request has a valid proof of work, if any. */
  readonly challenge: string | undefined
}

export interface PrekeyDrawResult {
  /** The signed part of the publication. It is missing if the owner has published nothing. */
  readonly head?: Uint8Array | undefined
  readonly oneTime?: Uint8Array | undefined
  /** True if repeating the request with a proof of work may yield a one-time prekey. */
  readonly proofOfWorkNeeded?: boolean
}
