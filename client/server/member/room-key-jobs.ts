// The backend's jobs that grant, revoke and rotate the keys of the rooms' documents. The *backend*
// is the Durable Object that acts for the application's server. `RoomKeys` has the logic, and this
// file connects it to the object's storage, alarm and Waypost client.
//
// `RoomKeys` writes to the object's storage directly, and not through the client. Most revoked
// users have no room's key, and revoking them then does not have to open the client.

import type { JobInput } from '../../../protocol/server/jobs.ts'
import { oncePer, wallClockMs } from '../../core/index.ts'
import { groupSeed, withRoomRoster } from '../../documents/room-admin.ts'
import type { JobContext } from './job-context.ts'
import { RoomKeys } from './room-keys.ts'

export const getRoomKeys = oncePer(
  (context: JobContext) =>
    new RoomKeys({
      store: context.host.store,
      safeguard: context.host.safeguard,
      restoreId: context.host.restoreId,
      nowMs: wallClockMs,
      wakeAt: (atMs) => context.runLater({ name: 'rotateRoomKeys', input: {} }, atMs),
      withRoster: (room, work) =>
        context.withSession(({ waypost }) => withRoomRoster(waypost, room, work)),
      deriveSeed: (epoch, role) =>
        context.withSession(({ waypost }) => groupSeed(waypost, epoch, role)),
    }),
)

export function grantRoomKey(context: JobContext, request: JobInput<'grantRoomKey'>) {
  return getRoomKeys(context).grant(request)
}

export function revokeRoomKeys(context: JobContext, input: JobInput<'revokeRoomKeys'>) {
  return getRoomKeys(context).revoke(input.userId, input.end)
}

export function withdrawRoomKey(context: JobContext, input: JobInput<'withdrawRoomKey'>) {
  return getRoomKeys(context).withdraw(input.userId, input.room)
}

export function rotateRoomKeys(context: JobContext) {
  return getRoomKeys(context).rotateDue()
}
