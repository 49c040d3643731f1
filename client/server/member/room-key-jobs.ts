// The backend's jobs that grant, revoke and rotate the keys of the rooms' documents. The *backend*
// is the Durable Object that acts for the application's server. `RoomKeys` has the logic, and this
// file connects it to the object's storage, alarm and Waypost client.
//
// `RoomKeys` writes to the object's storage directly, and not through the client. Most revoked
// users have no room's key, and revoking them then does not have to open the client.

import type { JobInput } from '../../../protocol/server/jobs.ts'
import { oncePer, wallClockMs } from '../../core/index.ts'
import { groupSeed, withRoomRoster } from '../../documents/room-admin.ts'
import type { MemberAccess } from './member-access.ts'
import { RoomKeys } from './room-keys.ts'

export const getRoomKeys = oncePer(
  (member: MemberAccess) =>
    new RoomKeys({
      store: member.host.store,
      safeguard: member.host.safeguard,
      restoreId: member.host.restoreId,
      nowMs: wallClockMs,
      wakeAt: (atMs) => member.runLater({ name: 'rotateRoomKeys', input: {} }, atMs),
      withRoster: (room, work) =>
        member.withSession(({ waypost }) => withRoomRoster(waypost, room, work)),
      deriveSeed: (epoch, role) =>
        member.withSession(({ waypost }) => groupSeed(waypost, epoch, role)),
    }),
)

export function grantRoomKey(member: MemberAccess, request: JobInput<'grantRoomKey'>) {
  return getRoomKeys(member).grant(request)
}

export function revokeRoomKeys(member: MemberAccess, input: JobInput<'revokeRoomKeys'>) {
  return getRoomKeys(member).revoke(input.userId, input.end)
}

export function withdrawRoomKey(member: MemberAccess, input: JobInput<'withdrawRoomKey'>) {
  return getRoomKeys(member).withdraw(input.userId, input.room)
}

export function rotateRoomKeys(member: MemberAccess) {
  return getRoomKeys(member).rotateDue()
}
