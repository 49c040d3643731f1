// Looks up a user in the directory, by user id or by peer id. The caller's token decides which of
// the two lookups it may make.
//
// This is the handler of GET /v1/users. The directory maps each user id to the peer id of the
// user's *identity*, which all of the user's devices share.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { allowedLookups, type UserEntry, type UserRecord } from '../../protocol/users/directory.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { findDeviceStore } from './devices.ts'
import { findOwnerEntry, getUserShard } from './directory.ts'

export async function findUser(c: EdgeContext): Promise<Response> {
  const { userId = '', peer, keysOf } = c.req.query()

  // An edge without access control has no users, so every peer is a guest.
  const access = c.get('access')
  if (access === undefined) {
    return c.json({ isGuest: true })
  }

  // A token that allows no lookups by user id allows none by peer id either.
  const allowed = allowedLookups(access)
  if (!allowed.byUser) {
    // A client automatically looks up the user of every peer that it deals with, so we answer that
    // the peer is unknown instead of returning an error.
    if (peer) {
      return c.json({})
    }

    const message = "looking up users needs the right 'mail', or a `userId` with a room or document"
    return refuse(c, 403, 'not-allowed', message)
  }

  // This form asks only for the public keys that an identity has published.
  if (keysOf !== undefined) {
    return c.json({ keys: await getUserShard(c, keysOf).keysOf(keysOf as PeerId) })
  }

  return peer === undefined
    ? findByUserId(c, userId)
    : findByPeer(c, peer as PeerId, { mayNameUser: allowed.byPeer })
}

async function findByUserId(c: EdgeContext, userId: string): Promise<Response> {
  const entry = await getUserShard(c, userId).entry(userId)
  const deviceId = await findDeviceIfAsked(c, entry)

  return c.json({ user: entry && toPublicRecord(entry), deviceId })
}

async function findByPeer(
  c: EdgeContext,
  peer: PeerId,
  { mayNameUser }: { readonly mayNameUser: boolean },
): Promise<Response> {
  const entry = await findOwnerEntry(c, peer)
  const deviceId = await findDeviceIfAsked(c, entry)
  if (!mayNameUser) {
    return c.json({ deviceId })
  }

  // A peer without a user is either a guest, whose token names none, or not in the directory yet.
  if (entry === undefined) {
    return c.json({ isGuest: await getUserShard(c, peer).isGuest(peer) })
  }

  return c.json({ user: toPublicRecord(entry), replacedAtMs: entry.retiredAtMs?.[peer], deviceId })
}

function toPublicRecord({ userId, id, previousIds }: UserEntry): UserRecord {
  return { userId, id, previousIds }
}

/** Resolves to the user's most recently seen device, if the request has `withDevice`. */
async function findDeviceIfAsked(
  c: EdgeContext,
  entry: UserEntry | undefined,
): Promise<string | undefined> {
  if (entry === undefined || !c.req.query('withDevice')) {
    return undefined
  }

  const devices = (await findDeviceStore(c)?.list(c, entry.id)) ?? []
  const active = devices.filter(({ replacedAtMs }) => replacedAtMs === undefined)
  const [lastSeen] = active.sort((one, other) => other.seenAtMs - one.seenAtMs)

  return lastSeen?.id
}

export async function isEnrolled(c: EdgeContext, userId: string): Promise<boolean> {
  return (await getUserShard(c, userId).entry(userId)) !== undefined
}
