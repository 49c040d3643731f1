// The types with which the edge closes the sockets of a user whose access has been revoked.
//
// A socket stays open while its lease is valid (lease.ts), which is enough when a token merely
// expires. A revocation must take effect sooner. Each socket therefore remembers its token, and the
// objects that hold the user's sockets check those tokens again. Decision 13 has the details.

/** The token with which a user's socket was admitted, reduced to what a revocation depends on. */
export interface TokenInfo {
  readonly userId: string
  readonly issuedAtMs: number
  readonly loggedInAtMs?: number | undefined
  /** True if the socket's peer is the user's identity, so that its ban can find the user. */
  readonly isEnrolled?: boolean
}

/**
 * `busy` means that the check has failed. With `too-many-open`, the user has sockets in too many
 * objects, and with `too-many-opened`, has had them in too many today.
 */
export type TokenStatus = 'valid' | 'revoked' | 'busy' | 'too-many-open' | 'too-many-opened'

/**
 * After a revocation, all of the user's sockets have this long to renew their leases. It allows an
 * honest device three round trips on a slow network: a refusal, a new token, and the renewal.
 */
export const RENEWAL_GRACE_MS = 5_000

/**
 * How long a caller waits for a revocation. That changes the key of every room's document that the
 * user has read, which can be thousands.
 */
export const REVOCATION_TIMEOUT_MS = 300_000

export interface RevokedUser {
  readonly userId: string
  /** The user's identities. Hidden rooms know absent members only by these. */
  readonly peerIds: readonly string[]
}

export interface ObjectAddress {
  readonly binding: string
  readonly name: string
}

export function includesObject(
  objects: readonly ObjectAddress[],
  { binding, name }: ObjectAddress,
): boolean {
  return objects.some((object) => object.name === name && object.binding === binding)
}

/** The methods of an object with sockets. The first two return true if the user has one there. */
export interface SocketHolder {
  hasSocketsOf(userId: string): boolean
  /** Makes the user's sockets prove their access again, and closes those that cannot. */
  recheckSockets(user: RevokedUser): boolean | Promise<boolean>
  /** Makes a room or a document apply the current bans. Resolves to false if that has failed. */
  refreshBans(): Promise<boolean>
}
