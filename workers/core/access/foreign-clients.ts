// Admits the clients of other libraries. They have no pass and cannot renew a lease, so a closed edge gives their sockets a fixed end.

import { TOKEN_LENGTH_MAX } from '../../../protocol/core/access/access.ts'
import { DEFAULT_NETWORK } from '../../../protocol/core/names.ts'
import type { EdgeContext } from '../feature.ts'
import { accessMode, allowedAccess } from './authorization.ts'

/** A revoked user keeps its socket for at most this time. */
const SOCKET_LIFETIME_MS = 3_600_000

/**
 * Resolves to the time after which the socket must neither send nor receive, or to the reason for a refusal. On an open edge the time is
 * Infinity. `room` is the name that the token must allow. The token is the query parameter `token`, because these clients set no headers.
 */
export async function admitForeignClient(
  c: EdgeContext,
  room: string,
  token = c.req.query('token'),
): Promise<number | string> {
  if (accessMode(c) === 'open') return Number.POSITIVE_INFINITY
  if (token !== undefined && token.length > TOKEN_LENGTH_MAX) return 'the token is too long'
  const access = await allowedAccess(c, '', token, {
    network: c.get('network') ?? DEFAULT_NETWORK,
    room,
    right: 'join',
  })
  if (typeof access === 'string') return access
  if (access.rights?.includes('send') === false) return "the user lacks the right 'send'"
  return Math.min(access.expiresAt?.getTime() ?? Number.POSITIVE_INFINITY, Date.now() + SOCKET_LIFETIME_MS)
}
