// A *waiting room* is an empty room, in which a client that has been refused keeps a socket so that
// `backend.revoke()` can still reach it. The room hibernates, and wakes only to renew the lease.

import { WAITING_ROOM_PREFIX } from '../protocol/core/access/login.ts'
import type { Waypost } from './core/api.ts'
import { getFeatureHost } from './core/host/feature-registry.ts'
import { meet } from './core/host/meet.ts'

export function enterWaitingRoom(waypost: Waypost): { leave(): void } {
  // Nobody else knows the name, so nobody can join or fill the room.
  const name = WAITING_ROOM_PREFIX + crypto.randomUUID()

  return meet(getFeatureHost(waypost, 'waiting-room'), name, {
    joinTimeoutMs: Number.POSITIVE_INFINITY,
    accept: async () => false,
  })
}
