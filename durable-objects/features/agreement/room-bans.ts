// The members of a room can ban someone by voting in the room's *agreement*, a shared log of
// decisions. This file runs in the signaling room and enforces those bans. ban-forwarder.ts sends
// each ban here after its votes have been verified, and the room stores it, so that a join needs
// no call to another object.
//
// Bans are enforced in the rooms of AGREEMENT_ROOMS, unless they have a password.

import type { Lease } from '../../../protocol/core/access/lease.ts'
import { hasPasswordTag } from '../../../protocol/core/base/names.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { findRoomSetting, type RoomLists } from '../../../protocol/features/agreement/settings.ts'
import type { BanTest, ObservedRoom, Refusal, RoomObserver } from '../../core/feature.ts'

/**
 * Pairs of a key, such as `ban/carol`, and a flag that is true to impose the ban or false to lift
 * it.
 */
export type BanChanges = readonly (readonly [key: string, isBanned: boolean])[]

const BANNED: Refusal = { code: 'not-allowed', retryAfterMs: 0 }

/** A socket's *lease* is its time-limited access, and describes its user as JSON. */
export function readUserId(lease: Pick<Lease, 'user'> | undefined): string | undefined {
  return lease && (JSON.parse(lease.user) as { userId?: string }).userId
}

/**
 * Returns the room's ban enforcement, or undefined if the edge does not enforce bans in this room.
 */
export function enforceBans(room: ObservedRoom): RoomObserver | undefined {
  // The object's name is the network, a separator, and the room's name.
  const roomName = (room.ctx.id.name ?? '').slice(room.network.length + 1)

  const setting = findRoomSetting(room.env as RoomLists, roomName)
  if (setting !== 'AGREEMENT_ROOMS' || hasPasswordTag(roomName)) {
    return undefined
  }

  const { kv } = room.ctx.storage
  const isBanned: BanTest = (peer, lease) => {
    const ids = [peerIdText(peer), readUserId(lease)]
    return ids.some((id) => id !== undefined && kv.get(`ban/${id}`) === true)
  }

  // A ban may arrive more than once, and a read is cheaper than a write.
  const storeBan = (key: string) => {
    if (kv.get(key) !== true) {
      kv.put(key, true)
    }
  }

  return {
    observe() {}, // Bans do not depend on what happens in the room.
    checkJoin: ({ peer }, lease) => (isBanned(peer, lease) ? BANNED : undefined),
    // The agreement's object calls this with new decisions, and repeats all bans when it starts.
    onObjectMessage(changes) {
      for (const [key, isImposed] of changes as BanChanges) {
        if (isImposed) {
          storeBan(key)
        } else {
          kv.delete(key)
        }
      }

      // Remove the members that are banned now.
      room.banWhere(isBanned, BANNED)
    },
  }
}
