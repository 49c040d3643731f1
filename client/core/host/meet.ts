// Lets a feature join a room and meet other peers there, without the application seeing them. A
// *link* is the encrypted connection to one member of the room.

import { isReservedName } from '../../../protocol/core/base/names.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { JOIN_WITHIN_MS } from '../../../protocol/core/room/client/limits.ts'
import { getClient, type WaypostClient } from '../client.ts'
import { ActiveRoom } from '../room/active-room.ts'
import type { FeatureHost } from './feature-host.ts'
import { Meeting } from './meeting.ts'
import { type MemberSelection, SelectiveMeeting } from './selective-meeting.ts'

/**
 * Joins a room in which every member gets a link. The room is shared with other meetings of the
 * same name, and with the application if that is already there. If the application joins later, the
 * meeting closes, and its links continue in the application's room.
 */
export function meet(host: FeatureHost, name: string): Meeting
/**
 * Joins a room in which only some members get a link. The room is the caller's own, and its name
 * must begin with `waypost/`.
 *
 * @example
 * const meeting = meet(host, 'waypost/echo', { accept: async ({ id }) => friends.has(id) })
 */
export function meet(host: FeatureHost, name: string, selection: MemberSelection): SelectiveMeeting
export function meet(host: FeatureHost, name: string, selection?: MemberSelection): Meeting {
  const client = getClient(host.waypost)
  return selection ? meetSelected(client, name, selection) : meetEveryone(client, name)
}

function meetEveryone(client: WaypostClient, name: string): Meeting {
  const joinedRoom = client.rooms.byName.get(name)
  const room = joinedRoom ?? client.makeRoom(name)
  const meeting = new Meeting(client, room)

  if (client.isClosed) {
    meeting.leave()
  } else if (joinedRoom === undefined) {
    room.start()
  }

  return meeting
}

function meetSelected(client: WaypostClient, name: string, selection: MemberSelection): Meeting {
  // The application could join a room of any other name, and it needs a link to every member.
  if (!isReservedName(name)) {
    throw new RangeError(`meet: to select members, the name must begin with 'waypost/'`)
  }

  // Unlike `client.makeRoom`, this does not list the room under its name for others to share.
  const room = new ActiveRoom(name, client, {
    metadata: selection.metadata ?? NO_BYTES,
    firstJoinWithinMs: selection.joinTimeoutMs ?? JOIN_WITHIN_MS,
    dropsLostMembers: true,
    onConnecting() {}, // The code for direct connections can wait until a member is chosen.
  })
  room.keepsLinksInUse = selection.keepsLinks ?? false
  const meeting = new SelectiveMeeting(client, room, selection)

  if (client.isClosed) {
    meeting.leave()
  } else {
    room.start()
  }

  return meeting
}
