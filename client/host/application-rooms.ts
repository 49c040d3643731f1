// Gives a feature access to all rooms that the application has joined. A feature that works on a
// single room uses room-access.ts instead.

import { oncePer } from '../core/base/once-per.ts'
import { getClient } from '../runtime/client.ts'
import type { FeatureHost } from './feature-host.ts'
import { getFeatureName, getRegistry } from './feature-registry.ts'
import { listLinksByRoom, type RoomLinks } from './link-measurements.ts'
import { createRoomAccess, type RoomAccess } from './room-access.ts'

export interface ApplicationRooms {
  /** Returns the room with this name, or undefined if the application has not joined it. */
  get(name: string): RoomAccess | undefined
  /** The rooms that the application has joined. */
  readonly all: readonly RoomAccess[]
  /**
   * Calls the handler when a member arrives in or departs from any of the application's rooms, or
   * when such a room closes.
   */
  onMembersChange(handler: () => void): void
}

/** Returns the same object on every call for a host. */
export const getRooms = /* @__PURE__ */ oncePer((host: FeatureHost): ApplicationRooms => {
  const client = getClient(host.waypost)

  return {
    get(name) {
      const room = client.peering?.findRoom(name)
      return room && createRoomAccess(client, name, room)
    },
    get all() {
      return (client.peering?.joinedRooms ?? []).map((room) =>
        createRoomAccess(client, room.name, room),
      )
    },
    onMembersChange: (handler) => getRegistry(client).watchMembers(handler),
  }
})

/**
 * Returns the client's connections to peers, grouped by room. Unlike `getRooms`, this also includes
 * hidden rooms, which features have joined for their own use.
 */
export function listRoomLinks(host: FeatureHost): RoomLinks[] {
  // Each result has a `sendToEdge`, which reaches the edge's handler of the same name as the
  // feature.
  const edgeHandler = getFeatureName(host)
  const { peering } = getClient(host.waypost)

  return peering === undefined ? [] : listLinksByRoom(peering, edgeHandler)
}
