// Handles GET /v1/users, the lookups in the user directory.
//
//   ?userId=…   answers with the `user`
//   ?peer=…     answers with the `user` who has or had that identity, or else with `isGuest`
//   ?keysOf=…   answers with the public `keys` of that identity
//
// With `withDevice`, the first two also name the user's most recently seen device. What is unknown
// is left out of the answer.

import * as v from 'valibot'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  allowedLookups,
  type UserEntry,
  type UserRecord,
} from '../../../protocol/features/users/directory.ts'
import { KEYS_LENGTH } from '../../../protocol/features/users/published-keys.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import { refuse } from '../../core/refusal.ts'
import { type Json, route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { AUTHENTICATED } from './admission.ts'
import { findDeviceStore } from './devices.ts'
import { findOwnerEntry, getDirectoryShard } from './directory.ts'

export const userFields = { userId: v.string(), id: s.peerId, previousIds: v.array(s.peerId) }
export const keys = s.described(
  "An identity's signed public keys",
  v.optional(v.pipe(v.string(), v.maxLength(KEYS_LENGTH), v.regex(/^[\w-]*$/))),
)

const Answer = v.object({
  user: v.optional(s.titled('User', userFields)),
  isGuest: s.described('The peer may send mail without a user', v.optional(v.boolean())),
  replacedAtMs: s.described('When this peer id was replaced', v.optional(s.ms)),
  keys,
  deviceId: v.optional(s.peerId),
})
type Answer = Json<typeof Answer>

export const lookupRoutes: Routes = {
  'GET /v1/users': route({
    summary: 'Look up a user by user id, or by the peer id of a current or replaced identity',
    access: AUTHENTICATED,
    priority: 'normal',
    query: {
      network: s.network,
      userId: v.optional(v.pipe(v.string(), v.maxLength(512))),
      peer: v.optional(s.peerId),
      keysOf: s.described('Return only the published keys of this identity', v.optional(s.peerId)),
      withDevice: s.described(
        'Also return the most recently seen device',
        v.optional(v.literal('1')),
      ),
    },
    responses: {
      200: s.json('The user, if one has enrolled', Answer),
    },
    async handler(c) {
      // Without any parameter, we look up a user id that nobody has.
      const { userId = '', peer, keysOf: identity, withDevice } = c.req.valid('query')
      const wantsDevice = withDevice !== undefined

      // An edge without access control has no users, so every peer is a guest.
      const access = c.get('access')
      if (access === undefined) {
        return c.json({ isGuest: true })
      }

      const { mayLookUp, mayNameOwner } = allowedLookups(access)
      if (!mayLookUp) {
        // A client automatically looks up the user of every peer that it deals with, so we answer
        // that the peer is unknown instead of returning an error.
        if (peer !== undefined) {
          return c.json({})
        }

        const message =
          "looking up users needs the right 'mail', or a `userId` with a room or document"
        return refuse(c, 403, 'not-allowed', message)
      }

      if (identity !== undefined) {
        return c.json({ keys: await getDirectoryShard(c, identity).publishedKeys(identity) })
      }

      if (peer !== undefined) {
        return c.json(await findByPeer(c, peer, { wantsDevice, mayNameOwner }))
      }

      return c.json(await findByUserId(c, userId, { wantsDevice }))
    },
  }),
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
