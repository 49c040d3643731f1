// Gives a feature access to one of the rooms that the application has joined. The feature can list
// its members, hide some of them from the application, and emit events on the room.

import type { Fields, Peer, Room, RoomEvents, Waypost } from '../api.ts'
import type { Listeners } from '../base/listeners.ts'
import type { Endpoint } from '../base/types.ts'
import { admitContent } from '../channels/admit-content.ts'
import { getClient, type WaypostClient } from '../client.ts'

/** A room that the application has passed to a feature. */
export interface ApplicationRoom extends RoomAccess {
  /** Aborted when that room closes. Its reason is the `closed` error for the feature's calls. */
  readonly signal: AbortSignal
}

export interface RoomAccess {
  readonly name: string
  readonly waypost: Waypost
  /**
   * The other members' running clients, with their rights. Each read returns the current list,
   * which is empty after the room has closed.
   */
  readonly members: readonly Endpoint[]
  /**
   * Returns true if the member cannot be reached through the edge, because its socket or ours is
   * lost.
   */
  isCutOff(member: Endpoint): boolean
  readonly password: string | undefined
  /** Throws `not-allowed` if this user lacks the right `send` in the room. */
  requireSend(): void
  /**
   * Hides from the application the members for which `isExcluded` is true, including those who join
   * later. Call this again whenever the predicate's results change.
   */
  exclude(isExcluded: (member: Endpoint) => boolean): void
  /**
   * Lets the feature emit a room event from a member, once the application has seen that member
   * join. Does nothing if the member lacks the right to send.
   */
  emitFrom(
    member: Endpoint,
    emit: (listeners: Pick<Listeners<RoomEvents<Fields>>, 'emit'>, from: Peer<Fields>) => void,
  ): void
  /** Like `emitFrom`, but for local events about a member, which need no right to send. */
  emitAbout: RoomAccess['emitFrom']
}

/**
 * Returns access to a room that the application passed to a feature. If the argument is not a room,
 * the error message names the function `caller`.
 *
 * @example
 * const access = getApplicationRoom(room, 'openPoll')
 * const { peers } = getFeatureHost(access.waypost, 'poll')
 * const ask = () => access.members.map((to) => peers.send(to, question, { mayHandshake: true }))
 */
export function getApplicationRoom(
  room: Pick<Room, 'name' | 'state' | 'signal'>,
  caller: string,
): ApplicationRoom {
  if (typeof room?.name !== 'string' || typeof room.state !== 'string') {
    throw new TypeError(`${caller}: the first argument must be a room, from await waypost.join()`)
  }

  const isOpen = room.state !== 'closed'
  const access = createRoomAccess(getClient(room), room.name, isOpen)
  return Object.assign(access, { signal: room.signal })
}

/** The result stays valid for as long as any handle keeps the room open. */
export function createRoomAccess(client: WaypostClient, name: string, isOpen = true): RoomAccess {
  // The view holds the members and listeners that the application sees. We do not look it up for a
  // closed room, because the application may have joined a new room with the same name.
  const view = isOpen ? client.views.get(name) : undefined

  // The machine tracks the room's socket, and the edge's list of members (the roster).
  const getMachine = () => client.rooms.get(name)?.connection.machine

  return {
    name,
    waypost: client.api,
    get members() {
      return view?.members.current ?? []
    },
    isCutOff: ({ connectionId }) => !getMachine()?.canReach(connectionId),
    password: client.rooms.get(name)?.password,
    requireSend: () => getMachine()?.roster.requireRight(client.parts.identity, 'send'),
    exclude: (isExcluded) => view?.tracker.exclude(isExcluded),
    emitFrom: (member, emit) => {
      if (view !== undefined) {
        const refuse = () => client.dropped('not-allowed')
        admitContent(view, member, (peer) => emit(view.shared, peer), refuse)
      }
    },
    // The event passes through the same queue as the member's messages, so it follows its `join`.
    emitAbout: (member, emit) =>
      view?.gate.admit({
        from: member,
        size: 0,
        waitsForJoinEvent: true,
        proceed: ({ snapshot }) => emit(view.shared, snapshot as Peer<Fields>),
        refuse: () => {}, // The application does not see this member.
      }),
  }
}
