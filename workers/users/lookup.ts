// Looks up a user in the directory, by user id or by peer id. The caller's token decides which of
// the two lookups it may make.
//
// This is the handler of GET /v1/users. The directory maps each user id to the peer id of the
// user's *identity*, which all of the user's devices share.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { allowedLookups } from '../../protocol/users/directory.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { findOwnerEntry, getUserShard } from './admission.ts'
import { findDeviceStore } from './devices.ts'

export async function findUser(c: EdgeContext): Promise<Response> {
  const { userId = '', peer, withDevice, keysOf } = c.req.query()

  // An edge without access control has no users, so every peer is a guest.
  const access = c.get('access')
  if (access === undefined) {
    return c.json({ isGuest: true })
  }

  // A client automatically looks up the user of every peer that it deals with. If its token allows
  // no lookups, we answer that the peer is unknown instead of returning an error.
  const allowed = allowedLookups(access)
  if (!allowed.byUser && peer) {
    return c.json({})
  }

  if (!allowed.byUser) {
    const message = "looking up users needs the right 'mail', or a `userId` with a room or document"
    return refuse(c, 403, 'not-allowed', message)
  }

  // This form asks only for the public keys that an identity has published.
  if (keysOf !== undefined) {
    return c.json({ keys: await getUserShard(c, keysOf).keysOf(keysOf as PeerId) })
  }

  const entry =
    peer === undefined
      ? await getUserShard(c, userId).entry(userId)
      : await findOwnerEntry(c, peer as PeerId)
  const deviceId = entry && withDevice ? await findLastSeenDevice(c, entry.id) : undefined

  // This token may not learn who the peer's user is, so it gets only the device.
  if (peer !== undefined && !allowed.byPeer) {
    return c.json({ deviceId })
  }

  // A peer without a user is either a guest, whose token names none, or has not enrolled yet.
  if (peer !== undefined && entry === undefined) {
    return c.json({ isGuest: await getUserShard(c, peer).isGuest(peer as PeerId) })
  }

  return c.json({
    user: entry && { userId: entry.userId, id: entry.id, previousIds: entry.previousIds },
    replacedAtMs: peer === undefined ? undefined : entry?.retiredAtMs?.[peer],
    deviceId,
  })
}

async function findLastSeenDevice(c: EdgeContext, identity: PeerId): Promise<string | undefined> {
  const devices = (await findDeviceStore(c)?.list(c, identity)) ?? []
  const active = devices.filter(({ replacedAtMs }) => replacedAtMs === undefined)
  const [lastSeen] = active.sort((one, other) => other.seenAtMs - one.seenAtMs)

  return lastSeen?.id
}

export async function isEnrolled(c: EdgeContext, userId: string): Promise<boolean> {
  return (await getUserShard(c, userId).entry(userId)) !== undefined
}
