// Lets a feature hide members from one room of the application, as `block` hides a peer from all rooms.

import type { Room } from '../api.ts'
import type { Endpoint } from '../base/types.ts'
import { clientOf } from '../client.ts'

/** Hides the tabs for which `isExcluded` is true, now and when they arrive. Call it again when its answers change. */
export function excludeFromRoom(room: Pick<Room, 'name'>, isExcluded: (tab: Endpoint) => boolean): void {
  const view = clientOf(room).views.get(room.name)
  if (view?.api === room) view.refilter(isExcluded)
}
