// The backend's jobs that grant, revoke and rotate the keys of the rooms' documents. The *backend*
// is the Durable Object that acts for the application's server. `RoomKeys` has the logic, and this
// file connects it to the object's storage, alarm and Waypost client.
//
// Only the work on a document needs a *session*, which is an open client. Most revoked users hold
// no room key, so revoking them touches nothing but the storage.

import type { JobInput } from '../../../protocol/server/jobs.ts'
import { oncePer, wallClockMs } from '../../core/index.ts'
import type { JobContext } from './job-context.ts'
import { RoomKeys } from './room-keys.ts'
import { groupSeed, RoomLog } from './room-log.ts'

export const getRoomKeys = oncePer(
  (context: JobContext) =>
    new RoomKeys({
      host: context.host,
      nowMs: wallClockMs,
      pay: (payer, cost) => context.host.pay(payer, cost),
      wakeAt: (atMs) => context.runLater({ name: 'rotateRoomKeys', input: {} }, atMs),
      withRoster: (room, work) =>
        context.withSession(async ({ waypost }) => {
          const log = await RoomLog.open(waypost, room, 'roster')
          return work(log).finally(() => log.close())
        }),
      // The seed is the secret that all users with this role share until the next rotation.
      deriveSeed: (epoch, role) =>
        context.withSession(({ waypost }) => groupSeed(waypost, epoch, role)),
    }),
)

export function grantRoomKey(context: JobContext, request: JobInput<'grantRoomKey'>) {
  return getRoomKeys(context).grant(request)
}

export function revokeAllRoomKeys(context: JobContext, input: JobInput<'revokeAllRoomKeys'>) {
  return getRoomKeys(context).revokeEverywhere(input.userId, input.cause)
}

export function revokeOneRoomKey(context: JobContext, input: JobInput<'revokeOneRoomKey'>) {
  return getRoomKeys(context).revokeInRoom(input.userId, input.room)
}

/** Finishes the rotations that were postponed or interrupted. */
export function rotateRoomKeys(context: JobContext) {
  return getRoomKeys(context).rotateDue()
}
