// Keeps impostors out of rooms. For each member, the edge states an *access*: which user it is, and
// what it may do. A member whose key is not that user's is an *impostor*. We replace its access
// with one that has no user and no rights, and show it to the application in `room.unapproved`.
//
// The feature `users` knows each user's key, and lets the application approve a new one. The client
// downloads it when it first meets a user, and then verifies the members again.

import type { KnownMember, MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import { oncePerMicrotask } from '../base/machine-runner.ts'
import { oncePer } from '../base/once-per.ts'
import type { WaypostClient } from '../client.ts'
import { ALL_DENIED } from '../link/endpoint-rights.ts'
import type { RoomRelay } from '../link/relay.ts'
import type { RoomView } from '../room/room-view.ts'

/**
 * Maps each access that we have given to an impostor to the one that the edge had stated. To tell
 * whether we have replaced an access, we look here, because the edge could forge `isImpostor`.
 */
const statedAccessOfImpostor = new WeakMap<MemberAccess, MemberAccess>()

export function verifyAllMembers(client: WaypostClient): void {
  for (const { members, connection: relay } of client.rooms.all) {
    for (const member of members) {
      verifyMember(client, relay, member)
    }
  }
}

/** Takes away the rights of a member that is not the user it claims to be, or restores them. */
export function verifyMember(client: WaypostClient, relay: RoomRelay, member: KnownMember): void {
  const { access } = member
  if (access === undefined) {
    return
  }

  // An earlier check may have replaced the access, so we go by what the edge has stated.
  const stated = statedAccessOfImpostor.get(access) ?? access
  const isImpostor = stated.userId !== undefined && !mayBeUser(client, member, stated.userId)
  const wasImpostor = statedAccessOfImpostor.has(access)
  if (isImpostor === wasImpostor) {
    return
  }

  member.access = isImpostor ? toImpostorAccess(stated) : stated
  relay.machine.roster.access.set(member.connectionId, member.access)

  // Update which members the application sees. We defer that, because the room may be in the middle
  // of announcing its members.
  queueMicrotask(() => client.rooms.views.get(relay.name)?.refilter())
}

function mayBeUser(client: WaypostClient, member: KnownMember, userId: string): boolean {
  // We look up a peer's user by its connection id. A malicious edge could list this member under
  // another peer's connection id, and that peer would then pass for this user. So if we have a
  // verified link with that connection id, it must lead to this member.
  const link = client.links.all.get(member.connectionId)
  const linkedPeerId = link?.isUnverified ? undefined : link?.id
  if (linkedPeerId !== undefined && linkedPeerId !== member.id) {
    return false
  }

  const hasWrongKey = client.features?.extensions.isImpostor?.(userId, member.id)
  return !hasWrongKey
}

/**
 * Returns an access with no rights and no user, and remembers the one that it replaces. It keeps
 * the user id that the edge has stated only so that `room.unapproved` can show it.
 */
function toImpostorAccess(stated: MemberAccess): MemberAccess {
  const access = { denied: ALL_DENIED, user: '', isImpostor: true, statedUserId: stated.userId }
  statedAccessOfImpostor.set(access, stated)
  return access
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
 * Returns the function that schedules an update of `view.unapproved`, which the application reads
 * as `room.unapproved`. Each view has one such function, so a burst of calls causes one update.
 */
const getUpdateScheduler = /* @__PURE__ */ oncePer((view: RoomView) =>
  oncePerMicrotask(() => {
    const unapproved = view.active.members
      .filter(({ access }) => access?.isImpostor)
      .map(({ id, connectionId, access }) => ({ id, connectionId, userId: access?.statedUserId }))

    if (JSON.stringify(unapproved) !== JSON.stringify(view.unapproved)) {
      view.unapproved = unapproved
      view.shared.emit('unapproved')
    }
  }),
)
