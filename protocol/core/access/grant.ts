// A lease covers a token that expires. This file covers one that is revoked, which must close its
// sockets long before their leases end. Decision 13 explains the design.

/** The token with which a user's socket was admitted, reduced to what a revocation depends on. */
export interface Grant {
  readonly userId: string
  readonly issuedAtMs: number
  readonly loggedInAtMs?: number | undefined
}

/** `busy` means that the user has sockets in too many objects. */
export type GrantStatus = 'valid' | 'revoked' | 'busy'

/**
 * After a revocation, all of the user's sockets have this long to renew their leases. It allows an
 * honest device three round trips on a slow network: a refusal, a new token, and the renewal.
 */
export const RENEWAL_GRACE_MS = 5_000

export interface RevokedUser {
  readonly userId: string
  /** The user's identities. Hidden rooms know absent members only by these. */
  readonly peerIds: readonly string[]
}

export interface ObjectAddress {
  readonly binding: string
  readonly name: string
}

/** The methods that every object with sockets has. Both return true if the user has one there. */
export interface SocketHolder {
  hasSocketsOf(userId: string): boolean
  /** Makes the user's sockets prove their access again, and closes those that cannot. */
  recheckSockets(user: RevokedUser): boolean | Promise<boolean>
}
