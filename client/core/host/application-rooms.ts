// Gives a feature access to all rooms that the application has joined. A feature that works on a
// single room uses room-access.ts instead.

import { oncePer } from '../base/once-per.ts'
import { getClient } from '../client.ts'
import type { FeatureHost } from './feature-host.ts'
import { getFeatureName, getRegistry } from './feature-registry.ts'
import { listJoinedRooms, type RoomLinks } from './link-measurements.ts'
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

export const getRooms = /* @__PURE__ */ oncePer((host: FeatureHost): ApplicationRooms => {
  const client = getClient(host.waypost)

  return {
    get: (name) => (client.views.has(name) ? createRoomAccess(client, name) : undefined),
    get all() {
      return [...client.views.keys()].map((name) => createRoomAccess(client, name))
    },
    onMembersChange: (handler) => getRegistry(client).onMembersChange(handler),
  }
})

/**
 * Returns this client's links by room. Unlike `getRooms`, this includes the rooms in which features
 * meet, and the groups of topic meshes.
 */
export function listRoomLinks(host: FeatureHost): RoomLinks[] {
  return listJoinedRooms(getClient(host.waypost), getFeatureName(host))
}
