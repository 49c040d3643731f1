// A client that has been refused keeps a socket in a waiting room, so that `backend.revoke()` can
// still reach it. Each identity has one, to which the edge admits nobody else. The room hibernates,
// and wakes only to renew the socket's lease and pass.

import { WAITING_ROOM_PREFIX } from '../../protocol/core/access/login.ts'
import type { BaseWaypost } from '../core/api.ts'
import { getFeatureHost } from './feature-registry.ts'
import { meet } from './meet.ts'

/** `onClosed` is called if the edge ends the stay for good, for example with a ban. */
export function enterWaitingRoom(
  waypost: BaseWaypost,
  { onClosed }: { onClosed(): void },
): { leave(): void } {
  return meet(getFeatureHost(waypost, 'waiting-room'), WAITING_ROOM_PREFIX + waypost.id, {
    joinTimeoutMs: Number.POSITIVE_INFINITY,
    accept: async () => false, // The user's other pages may be here too.
    closed: onClosed,
  })
}
