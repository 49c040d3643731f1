// On a closed edge, a socket can outlive the access with which it was opened, so the client must
// keep renewing its lease.
//
// The Worker creates a lease after checking the user's access, and passes it in a header to the
// Durable Object that holds the socket. This file defines the lease, its lifetime and that header.

import { RECONNECT_GRACE_MS } from '../base/timeouts.ts'
import { integer } from '../edge/settings/setting-types.ts'
import { DENIED } from '../wire/frame-registry.ts'
import {
  type Access,
  type AccessNeed,
  isReadOnly,
  matches,
  type Right,
  userJson,
} from './access.ts'
import type { TokenInfo } from './revocation.ts'

export const ACCESS_LEASE_MS = integer(
  'On a closed edge, the longest time that a socket keeps working after its token expires or the `authorize` hook refuses it, in ms. If the hook returns an `expiresAt`, its answer can stand ten times as long, up to ten minutes',
  { default: 60_000, min: 1_000, max: 3_600_000 },
)

/** Carries a `Lease` from the Worker to an object, as URL-encoded JSON. */
export const LEASE_HEADER = 'x-waypost-lease'

export interface Lease {
  /** The only peer that can renew the lease. */
  readonly peer: string
  /**
   * The rights that the user lacks, as bits of `DENIED`. The room passes this and `user` on to its
   * members in an `access` frame.
   */
  readonly denied: number
  /** The user's id and claims, as JSON. */
  readonly user: string
  readonly lifetimeMs: number
  /** Set if the user's access `moderates` the room. */
  readonly isModerator?: boolean
  /**
   * Identifies the user's token, so that revoking it ends the lease. The Worker adds it to the
   * result of `createLease`, unless the token cannot be revoked, as that of a guest cannot.
   */
  readonly tokenInfo?: TokenInfo
}

/**
 * Returns the longest time before a token is verified again. Even a token that has not expired can
 * become invalid, because its signing key may be removed from `TOKEN_JWKS_URL`. The limit scales
 * with `ACCESS_LEASE_MS`, so that an operator who lowers that setting also lowers this one.
 */
function tokenLeaseMaxMs(accessLeaseMs: number): number {
  return Math.min(600_000, 10 * accessLeaseMs)
}

/**
 * Returns how long a new lease lasts, which is at least `accessLeaseMs`. It lasts longer if the
 * decision is known to hold for longer. A token's claims hold until it expires, and the answer
 * of the `authorize` hook until the `expiresAt` that it has set.
 */
export function leaseLifetimeMs(decisionHoldsMs: number, accessLeaseMs: number): number {
  const cappedMs = Math.min(decisionHoldsMs, tokenLeaseMaxMs(accessLeaseMs))
  return Math.max(accessLeaseMs, cappedMs)
}

/**
 * Returns how long before its expiry a lease should be renewed. The margin keeps a client from
 * losing the lease during a short outage.
 */
export function renewalMarginMs({ lifetimeMs }: Lease): number {
  return Math.min(RECONNECT_GRACE_MS, lifetimeMs / 2)
}

/** `access` is what the user may do, and `requested` names the socket's room or document. */
export function createLease(
  peer: string,
  access: Access,
  lifetimeMs: number,
  requested: AccessNeed,
): Lease {
  // Requests for Waypost's internal rooms have no `room`. Those rooms connect strangers. Their
  // members learn each other's rights in order to enforce them, but not each other's user ids.
  const isInternalRoom = requested.room === undefined
  const user = userJson(isInternalRoom ? {} : access)

  const isModerator =
    requested.room !== undefined && matches(access.moderates ?? [], requested.room)
  const denied = deniedBits(access, requested)

  return { peer, denied, user, lifetimeMs, ...(isModerator && { isModerator }) }
}

function deniedBits(access: Access, requested: AccessNeed): number {
  let denied: number = isReadOnly(access, requested) ? DENIED.send : 0

  // A user without a list of rights has all of them.
  if (access.rights === undefined) {
    return denied
  }

  for (const [right, bit] of Object.entries(DENIED)) {
    if (!access.rights.includes(right as Right)) {
      denied |= bit
    }
  }

  return denied
}

export function leaseHeader(lease: Lease | undefined): Record<string, string> {
  return lease === undefined ? {} : { [LEASE_HEADER]: encodeURIComponent(JSON.stringify(lease)) }
}

export function parseLease(header: string | null): Lease | undefined {
  return header === null ? undefined : JSON.parse(decodeURIComponent(header))
}
