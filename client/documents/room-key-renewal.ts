// In a room's document, all users with the same role share the key of one *group*. That key changes
// whenever somebody loses access, and the application's server hands out the current one.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { RoomKeyAdmission } from '../../protocol/documents/room-key-admission.ts'
import type { GroupAccess } from './access-types.ts'
import type { LogConnection } from './log-connection.ts'
import type { Membership } from './membership.ts'
import { deniedKeyRefusal } from './sync-errors.ts'
import { SyncFailure } from './sync-failure.ts'

/**
 * Call this when the edge has denied our key. It fetches the current one, and resolves if the
 * caller should try that. Otherwise it throws a `SyncFailure`, which ends the connection.
 * `admission` counts the attempts, and decides when to pause or give up.
 */
export async function renewRoomKey(
  connection: LogConnection,
  admission: RoomKeyAdmission,
  membership: Membership,
  group: GroupAccess,
): Promise<void> {
  // We act as the group, so `membership.self` is the group's key. `renewGroup` replaces it.
  const oldKeyId = membership.self.id

  try {
    await membership.renewGroup(group)
  } catch (error) {
    if (!(error instanceof WaypostError)) {
      throw error
    }

    connection.throwIfClosed()
    const { isPermanent, waitMs } = admission.handleRoomKeyFailure(error)
    throw new SyncFailure('refused', { refusal: { error, isPermanent }, waitMs })
  }

  connection.throwIfClosed()

  // The server may return the key that was just denied. After a few such answers, we pause.
  const isNew = !equalBytes(membership.self.id, oldKeyId)
  if (admission.handleRoomKey({ isNew }) === 'pause') {
    throw new SyncFailure('refused', { refusal: deniedKeyRefusal() })
  }
}
