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
 * Fetches the group's current key, and resolves if it is worth presenting to the edge. Otherwise it
 * throws a `SyncFailure`, which ends the connection. `admission` counts the attempts, and decides
 * when to pause or give up.
 */
export async function renewRoomKey(
  connection: LogConnection,
  admission: RoomKeyAdmission,
  membership: Membership,
  group: GroupAccess,
): Promise<void> {
  // `self` holds the group's key here, so its id changes with that key.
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

  const isNew = !equalBytes(membership.self.id, oldKeyId)
  if (admission.handleRoomKey({ isNew }) === 'pause') {
    throw new SyncFailure('refused', { refusal: deniedKeyRefusal() })
  }
}
