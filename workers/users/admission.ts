// Reads the user directory, and refuses replaced identities and revoked tokens on every route of a
// closed edge.

import { serviceClient } from '../../protocol/core/edge/service-object.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import {
  type DirectoryService,
  ENTRY_CACHE_MS,
  shardName,
  type UserEntry,
} from '../../protocol/users/directory.ts'
import { hasEnded, type Logins } from '../../protocol/users/logins.ts'
import { accessMode } from '../core/access/authorization.ts'
import type { EdgeContext } from '../core/feature.ts'
import type { HttpRefusal } from '../core/refusal.ts'
import { SharedLoads } from '../core/shared-loads.ts'

const ERRORS = {
  'identity-conflict': [409, 'this user already has another identity'],
  'identity-foreign': [403, 'this identity belongs to another user'],
  'identity-replaced': [403, 'this identity has been replaced'],
  'not-allowed': [403, 'replacing an identity needs a token with `mayReplaceIdentity: true`'],
  'device-removed': [403, 'this device has been removed'],
  'too-many-devices': [
    409,
    'this user already has the maximum number of devices, and all are online',
  ],
  'token-stale': [
    403,
    'this needs a token that was issued (`iat`) within five minutes, and after the last removal of a device',
  ],
  'token-expired': [
    403,
    'the token was issued before a device was removed or the identity was replaced',
  ],
} as const

export type UserRefusal = keyof typeof ERRORS

export function refusalOf(code: UserRefusal): HttpRefusal {
  const [status, detail] = ERRORS[code]
  return [status, code, detail, { detail }]
}

export function shardOf(c: EdgeContext, key: string) {
  return serviceClient<DirectoryService>(c.env, 'users', shardName(c.get('network'), key))
}

/** Returns the entry of the user whose current or replaced identity this is. */
export async function ownerOf(c: EdgeContext, id: PeerId): Promise<UserEntry | undefined> {
  const userId = await shardOf(c, id).claimant(id)
  const entry = userId === undefined ? undefined : await shardOf(c, userId).entry(userId)
  return entry?.id === id || entry?.previousIds.includes(id) ? entry : undefined
}

/**
 * An `authorize` hook that names no time vouches for the user right now. A token without `iat` may
 * be arbitrarily old.
 */
export function issuedAtMs(c: EdgeContext): number {
  return c.get('access')?.issuedAt?.getTime() ?? (accessMode(c) === 'hook' ? Date.now() : 0)
}

/** An entry with a note takes about 8 kB, so this bounds the isolate's cache to 16 MB. */
const CACHED_MAX = 2_000
const copies = new SharedLoads<UserEntry | undefined>('the user directory', CACHED_MAX)
const loginCopies = new SharedLoads<Logins>("a user's logins", CACHED_MAX)

function cached(c: EdgeContext, key: string, load: () => Promise<UserEntry | undefined>) {
  const loaded = async () => ({ atMs: Date.now(), value: await load() })
  return copies.get(`${c.get('network')}/${key}`, ENTRY_CACHE_MS, loaded)
}

/**
 * Applies a change of a user's entry to this isolate at once. Other isolates follow within
 * `ENTRY_CACHE_MS`.
 */
export function entryChanged(c: EdgeContext, userId: string, ids: readonly PeerId[] = []): void {
  for (const key of [`user/${userId}`, ...ids]) copies.delete(`${c.get('network')}/${key}`)
  loginCopies.delete(`${c.get('network')}/${userId}`)
}

/** A token of an ended login is refused even if it is newer than the revocation that ended it. */
async function hasLoginEnded(c: EdgeContext): Promise<boolean> {
  const { userId, loggedInAt } = c.get('access') ?? {}
  if (userId === undefined || loggedInAt === undefined) {
    return false
  }

  const load = async () => ({ atMs: Date.now(), value: await shardOf(c, userId).logins(userId) })
  const logins = await loginCopies.get(`${c.get('network')}/${userId}`, ENTRY_CACHE_MS, load)
  return hasEnded(logins, loggedInAt.getTime())
}

export async function admitUser(
  c: EdgeContext,
  peer: Uint8Array,
): Promise<HttpRefusal | undefined> {
  if (c.get('access') === undefined) return undefined
  const [id, userId] = [peerIdText(peer), c.get('access')?.userId]
  // The owner of a mailbox is checked without the cache, or a thief could reopen it just after a
  // removal has closed it.
  if (userId !== undefined && c.req.param('id') === id) entryChanged(c, userId)
  const entry =
    userId === undefined
      ? undefined
      : await cached(c, `user/${userId}`, () => shardOf(c, userId).entry(userId))
  if (await hasLoginEnded(c)) return refusalOf('token-expired')
  const owner = entry?.id === id ? entry : await cached(c, id, () => ownerOf(c, id))
  if (owner !== undefined && owner.id !== id) return refusalOf('identity-replaced')
  if (owner !== undefined && owner.userId !== userId) return refusalOf('identity-foreign')
  return issuedAtMs(c) < (entry?.tokensFromMs ?? 0) ? refusalOf('token-expired') : undefined
}
