// Keeps impostors out of rooms. For each member, the edge states an *access*: which user it is, and
// what it may do. A member whose key is not that user's is an *impostor*. We replace its access
// with one that has no user and no rights, and list it in `room.unapproved`. The application sees
// that milder word, because the member may be the real user with a new key.
//
// The feature `users` knows each user's key, and lets the application approve a new one. The client
// downloads it when it first meets a user, and then verifies the members again.

import type { KnownMember, MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import { oncePerMicrotask } from '../base/machine-runner.ts'
import { oncePer } from '../base/once-per.ts'
import type { WaypostClient } from '../client.ts'
import type { ListingRoom } from '../client-features.ts'
import { ALL_DENIED } from '../link/peer-link.ts'
import type { RoomView } from '../room/room-view.ts'

export function verifyAllMembers(client: WaypostClient): void {
  for (const { members, connection } of client.rooms.all) {
    for (const member of members) {
      verifyMember(client, connection, member)
    }
  }
}

/** Takes away the rights of a member that is not the user it claims to be, or restores them. */
export function verifyMember(
  client: WaypostClient,
  connection: ListingRoom,
  member: KnownMember,
): void {
  const { access } = member
  if (access === undefined) {
    return
  }

  // An impostor's access keeps the edge's original in `stated`. We always judge the original.
  const stated = access.stated ?? access
  const isImpostor = stated.userId !== undefined && hasWrongKey(client, member, stated.userId)
  const wasImpostor = access.isImpostor ?? false
  if (isImpostor === wasImpostor) {
    return
  }

  member.access = isImpostor ? toImpostorAccess(stated) : stated
  connection.machine.roster.access.set(member.connectionId, member.access)

  // Update which members the application sees. We defer that, because the room may be in the middle
  // of announcing its members.
  queueMicrotask(() => client.rooms.views.get(connection.name)?.refilter())
}

/** Until the feature `users` has loaded, we know no keys, and no key counts as wrong. */
function hasWrongKey(client: WaypostClient, member: KnownMember, userId: string): boolean {
  return client.features?.extensions.isImpostor?.(userId, member.id) ?? false
}

/** Returns an access with no rights and no user. It keeps `stated`, so that we can restore that. */
function toImpostorAccess(stated: MemberAccess): MemberAccess {
  return { denied: ALL_DENIED, user: '', isImpostor: true, stated }
}

/**
 * Schedules an update of `room.unapproved` if this member can have changed it. An update scans all
 * members, so doing one for every arrival would make joining take quadratic time.
 */
export function updateUnapproved(
  client: WaypostClient,
  roomName: string,
  member: KnownMember,
): void {
  const view = client.rooms.views.get(roomName)
  if (view !== undefined && (member.access?.isImpostor || view.unapproved.length > 0)) {
    const scheduleUpdate = getUpdateScheduler(view)
    scheduleUpdate()
  }
}

/**
 * Each view has one function that schedules an update of `view.unapproved`, which the application
 * reads as `room.unapproved`. Calls in quick succession share one update, in a microtask.
 */
const getUpdateScheduler = /* @__PURE__ */ oncePer((view: RoomView) =>
  oncePerMicrotask(() => {
    const unapproved = view.activeRoom.members
      .filter(({ access }) => access?.isImpostor)
      .map(({ id, connectionId, access }) => ({ id, connectionId, userId: access?.stated?.userId }))

    if (JSON.stringify(unapproved) !== JSON.stringify(view.unapproved)) {
      view.unapproved = unapproved
      view.shared.emit('unapproved')
    }
  }),
)
