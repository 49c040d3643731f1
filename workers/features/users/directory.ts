// Reads the user directory of a request's network. Every request needs its answers, so each isolate
// caches them briefly.

import { KIB } from '../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { UserEntry } from '../../../protocol/features/users/directory.ts'
import { ENTRY_CACHE_MS } from '../../../protocol/features/users/limits.ts'
import {
  directoryShard,
  findOwner,
  type UserState,
} from '../../../protocol/features/users/shards.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { SharedLoads } from '../../core/shared-loads.ts'

/**
 * What we charge to a user's allowance for an entry with this much data. The rows allow for
 * the entry, for the record that leads from its identity back to the user, and for listing both of
 * their shards for backups.
 */
export function entryCost(bytes: number) {
  return { rows: 6, bytes: KIB + bytes }
}

/** Returns the shard that is responsible for `key`, which is usually a user id or a peer id. */
export function getDirectoryShard(c: EdgeContext, key: string) {
  return directoryShard(c.env, c.get('network'), key)
}

/** Returns the entry of the user whose current or replaced identity this is. */
export function findOwnerEntry(c: EdgeContext, id: PeerId): Promise<UserEntry | undefined> {
  return findOwner(c.env, c.get('network'), id)
}

/** An entry takes up to about 8 kB, so this bounds each of the isolate's caches to 8 MB. */
const CACHED_MAX = 1_000
/** Each user's entry and revocations, by user id. */
const stateByUser = new SharedLoads<UserState>('the user directory', CACHED_MAX)
/** The entry that has or had each identity, by peer id. */
const entryByPeer = new SharedLoads<UserEntry | undefined>('the user directory', CACHED_MAX)

export function cachedUserState(c: EdgeContext, userId: string): Promise<UserState> {
  return readCached(c, stateByUser, userId, () => getDirectoryShard(c, userId).userState(userId))
}

export function cachedOwnerEntry(c: EdgeContext, id: PeerId): Promise<UserEntry | undefined> {
  return readCached(c, entryByPeer, id, () => findOwnerEntry(c, id))
}

/** An enrolment's later calls to other objects take about this long at Cloudflare anyway. */
const OWN_READ_AGE_MS_MAX = 250
/** The uncached state that each request has read for its own user, and when that arrived. */
const ownReads = new WeakMap<Request, { readonly state: UserState; readonly atMs: number }>()

/**
 * Resolves to the state of the request's user, bypassing the isolate's cache. The access check and
 * the handler share one read. The body arrives between them, so a caller could hold it back until
 * its token has been revoked. After such a delay, we read again.
 */
export async function currentUserState(c: EdgeContext, userId: string): Promise<UserState> {
  const earlier = ownReads.get(c.req.raw)
  if (earlier !== undefined && Date.now() - earlier.atMs <= OWN_READ_AGE_MS_MAX) {
    return earlier.state
  }

  invalidateCachedUser(c, userId)
  const state = await cachedUserState(c, userId)
  ownReads.set(c.req.raw, { state, atMs: Date.now() })

  return state
}

/**
 * Lets the request's own read count as made now, after waiting for another shard. A thief may be
 * able to slow that shard down, so only a short wait is excused.
 */
export function excuseWait(c: EdgeContext): void {
  const earlier = ownReads.get(c.req.raw)
  if (earlier !== undefined) {
    const atMs = Math.min(Date.now(), earlier.atMs + OWN_READ_AGE_MS_MAX)
    ownReads.set(c.req.raw, { ...earlier, atMs })
  }
}

function readCached<Value>(
  c: EdgeContext,
  cache: SharedLoads<Value>,
  key: string,
  load: () => Promise<Value>,
) {
  const loadWithTime = async () => ({ atMs: Date.now(), value: await load() })
  return cache.get(`${c.get('network')}/${key}`, ENTRY_CACHE_MS, loadWithTime)
}

/**
 * Applies a change of a user's entry to this isolate at once. Other isolates follow within
 * `ENTRY_CACHE_MS`.
 */
export function invalidateCachedUser(
  c: EdgeContext,
  userId: string,
  ids: readonly PeerId[] = [],
): void {
  stateByUser.delete(`${c.get('network')}/${userId}`)
  for (const id of ids) {
    entryByPeer.delete(`${c.get('network')}/${id}`)
  }
}
