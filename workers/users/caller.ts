// What a request's verified credentials say about its caller. The *pass* proves the caller's peer
// id. Its `access` comes from its token, or from the application's `authorize` hook.

import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { mayReplaceIdentity } from '../../protocol/users/token-rules.ts'
import { accessMode } from '../core/access/authorization.ts'
import type { EdgeContext } from '../core/feature.ts'

/** Counts as earlier than every revocation. */
const UNKNOWN_ISSUE_TIME_MS = 0

/**
 * Returns when the caller's access was granted. An `authorize` hook that names no time vouches for
 * the user right now, while a token without `iat` may be arbitrarily old.
 */
export function issuedAtMs(c: EdgeContext): number {
  const issuedAt = c.get('access')?.issuedAt
  if (issuedAt) {
    return issuedAt.getTime()
  }

  return accessMode(c) === 'hook' ? Date.now() : UNKNOWN_ISSUE_TIME_MS
}

/** Returns the peer id that the caller's pass proves. */
export function callerId(c: EdgeContext): PeerId {
  return peerIdText(c.get('pass').subject)
}

export function callerMayReplace(c: EdgeContext): boolean {
  return mayReplaceIdentity(c.get('access') ?? {})
}
