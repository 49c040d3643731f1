// Keeps *impostors* out of rooms. For each member, the edge states an *access*: which user it is,
// and what it may do. We do not take the edge's word for it, and a member whose key is not that
// user's is an impostor. We replace its access with one that has no user and no rights, and list it
// in `room.unapproved`, until its key is approved.

import type { KnownMember, MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import { oncePerMicrotask } from '../base/machine-runner.ts'
import { oncePer } from '../base/once-per.ts'
import type { WaypostClient } from '../client.ts'
import { ALL_DENIED } from '../link/peer-link.ts'
import type { Relay } from '../link/relay-path.ts'
import type { RoomView } from '../room/room-view.ts'

/** Replaces the access of an impostor, so that its link carries nothing for the application. */
const IMPOSTOR_ACCESS: MemberAccess = { denied: ALL_DENIED, user: '', isImpostor: true }

/** Maps each access that we have assigned to the one that the edge had stated. */
const statedAccess = new WeakMap<MemberAccess, MemberAccess>()

/** Takes away the rights of a member that is not the user it claims to be, or restores them. */
export function checkForImpostor(client: WaypostClient, room: Relay, member: KnownMember): void {
  const { access, id, connectionId } = member
  if (access === undefined) {
    return
  }

  // An earlier check may have replaced the access, so we go by what the edge has stated.
  const stated = statedAccess.get(access) ?? access

  // A link finds its user through its connection id. By listing this member under the connection id
  // of another peer's link, a malicious edge could pass that peer off as this member's user.
  const link = client.links.all.get(connectionId)
  const isOtherPeer = link !== undefined && !link.isUnverified && link.id !== id
  const isImpostor =
    stated.userId !== undefined &&
    (isOtherPeer || client.features?.extensions.isImpostor?.(stated.userId, id) === true)

  const wasImpostor = access !== stated
  if (isImpostor === wasImpostor) {
    return
  }

  member.access = isImpostor ? { ...IMPOSTOR_ACCESS, statedUserId: stated.userId } : stated
  statedAccess.set(member.access, stated)
  room.machine.roster.access.set(connectionId, member.access)

  // Update which members the application sees. We defer that, because the room may be in the middle
  // of announcing its members.
  queueMicrotask(() => client.views.get(room.name)?.tracker.refilter())
}

/**
 * Schedules an update of `room.unapproved` if this member can have changed it. An update scans all
 * members, so doing one for every arrival would make joining take quadratic time.
 */
export function updateUnapproved(client: WaypostClient, room: string, member: KnownMember): void {
  const view = client.views.get(room)
  if (view !== undefined && (member.access?.isImpostor || view.unapproved.length > 0)) {
    const scheduleUpdate = getUpdater(view)
    scheduleUpdate()
  }
}

/** Returns a room's update function. However often that is called, it runs once per microtask. */
const getUpdater = /* @__PURE__ */ oncePer((view: RoomView) =>
  oncePerMicrotask(() => {
    const unapproved = view.activeRoom.members
      .filter(({ access }) => access?.isImpostor)
      .map(({ id, connectionId, access }) => ({ id, connectionId, userId: access?.statedUserId }))

    if (JSON.stringify(unapproved) !== JSON.stringify(view.unapproved)) {
      view.unapproved = unapproved
      view.shared.emit('unapproved')
    }
  }),
)
