// For features that are functions of a room, not of a client: finds the room's client and its members.

import type { Room, Waypost } from '../api.ts'
import type { Endpoint } from '../base/types.ts'
import { clientOf } from '../client.ts'

export interface RoomAccess {
  readonly waypost: Waypost
  /** The other members now, with their rights. Empty after the room has closed. */
  readonly tabs: readonly Endpoint[]
  readonly password: string | undefined
  /** Throws `not-allowed` if this user lacks the right `send` in the room. */
  requireSend(): void
}

/** `caller` names the feature's function in the error. */
export function accessOf(room: Pick<Room, 'name' | 'state'>, caller: string): RoomAccess {
  if (typeof room?.name !== 'string' || typeof room.state !== 'string')
    throw new TypeError(`${caller}: the first argument must be a room, from await waypost.join()`)
  const client = clientOf(room)
  return {
    waypost: client.api,
    password: client.rooms.get(room.name)?.password,
    requireSend: () =>
      client.rooms.get(room.name)?.connection.machine.roster.requireRight(client.parts.identity, 'send'),
    get tabs() {
      const view = client.views.get(room.name)
      return view?.api === room ? view.everyone : []
    },
  }
}
