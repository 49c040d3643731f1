// Handles GET /v1/users, the lookups in the user directory.
//
//   ?userId=…   answers with the `user`
//   ?peer=…     answers with the `user` who has or had that identity, or else with `isGuest`
//   ?keysOf=…   answers with the public `keys` of that identity
//
// With `withDevice`, the first two also name the user's most recently seen device. What is unknown
// is left out of the answer.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  allowedLookups,
  type UserEntry,
  type UserRecord,
} from '../../../protocol/features/users/directory.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { refuse } from '../../core/refusal.ts'
import { findDeviceStore } from './devices.ts'
import { findOwnerEntry, getDirectoryShard } from './directory.ts'

interface Query {
  readonly userId?: string
  readonly peer?: PeerId
  readonly keysOf?: PeerId
  readonly withDevice?: '1'
}

interface Answer {
  readonly user?: UserRecord | undefined
  /** True if the peer has enrolled with a token that names no user. */
  readonly isGuest?: boolean
  /** When the user replaced this peer id. A recipient refuses later mail from it. */
  readonly replacedAtMs?: number | undefined
  readonly deviceId?: string | undefined
}

export async function findUser(c: EdgeContext): Promise<Response> {
  // The route's schema has validated these. Without any, we look up a user id that nobody has.
  const { userId = '', peer, keysOf: identity, withDevice } = c.req.query() as Query
  const wantsDevice = withDevice !== undefined

  // An edge without access control has no users, so every peer is a guest.
  const access = c.get('access')
  if (access === undefined) {
    return c.json({ isGuest: true })
  }

  const { mayLookUp, mayNameOwner } = allowedLookups(access)
  if (!mayLookUp) {
    // A client automatically looks up the user of every peer that it deals with, so we answer that
    // the peer is unknown instead of returning an error.
    if (peer !== undefined) {
      return c.json({})
    }

    const message = "looking up users needs the right 'mail', or a `userId` with a room or document"
    return refuse(c, 403, 'not-allowed', message)
  }

  if (identity !== undefined) {
    return c.json({ keys: await getDirectoryShard(c, identity).publishedKeys(identity) })
  }

  if (peer !== undefined) {
    return c.json(await findByPeer(c, peer, { wantsDevice, mayNameOwner }))
  }

  return c.json(await findByUserId(c, userId, { wantsDevice }))
}

async function findByUserId(
  c: EdgeContext,
  userId: string,
  { wantsDevice }: { readonly wantsDevice: boolean },
): Promise<Answer> {
  const entry = await getDirectoryShard(c, userId).entry(userId)
  if (entry === undefined) {
    return {}
  }

  const deviceId = wantsDevice ? await findLastSeenDevice(c, entry) : undefined
  return { user: toPublicRecord(entry), deviceId }
}

async function findByPeer(
  c: EdgeContext,
  peer: PeerId,
  { wantsDevice, mayNameOwner }: { readonly wantsDevice: boolean; readonly mayNameOwner: boolean },
): Promise<Answer> {
  // A peer without a user is either a guest, or not in the directory yet.
  const entry = await findOwnerEntry(c, peer)
  if (entry === undefined || entry.isErased) {
    return mayNameOwner ? { isGuest: await getDirectoryShard(c, peer).isGuest(peer) } : {}
  }

  const deviceId = wantsDevice ? await findLastSeenDevice(c, entry) : undefined
  if (!mayNameOwner) {
    return { deviceId }
  }

  const { retiredAtMs: replacedAtMsByPeer } = entry
  return { user: toPublicRecord(entry), replacedAtMs: replacedAtMsByPeer?.[peer], deviceId }
}

function toPublicRecord({ userId, id, previousIds }: UserEntry): UserRecord {
  return { userId, id, previousIds }
}

/** Leaves out the devices that have lost their mailbox to a newer one. */
async function findLastSeenDevice(c: EdgeContext, entry: UserEntry): Promise<string | undefined> {
  const devices = (await findDeviceStore(c)?.list(c, entry.id)) ?? []
  const active = devices.filter((device) => device.replacedAtMs === undefined)
  const [lastSeen] = active.sort((one, other) => other.seenAtMs - one.seenAtMs)

  return lastSeen?.id
}

export async function isEnrolled(c: EdgeContext, userId: string): Promise<boolean> {
  return (await getDirectoryShard(c, userId).entry(userId)) !== undefined
}
