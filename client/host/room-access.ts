// Gives a feature access to one of the rooms that the application has joined. The feature can list
// its members, hide some of them from the application, and time its events about them.
//
// A member is an `Endpoint`, and a `RoomPeer` is the object that the application sees for it.

import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { lacks } from '../../protocol/rooms/client/roster.ts'
import type { Fields, ReadyBaseWaypost, Room, RoomPeer } from '../core/api.ts'
import type { Endpoint } from '../core/base/endpoint.ts'
import { admitContent } from '../core/channels/admit-content.ts'
import type { AppRoom } from '../rooms/app-room.ts'
import { getAppRoom } from '../rooms/room-handles.ts'
import { type Client, getClient } from '../runtime/client.ts'

/** Refers to one stay in a room. It does not follow a later join of the same name. */
export interface RoomAccess {
  readonly name: string
  readonly waypost: ReadyBaseWaypost
  /**
   * The members apart from us, with their rights, including those that the application has not seen
   * yet. Each read returns the current list, which is empty after the room has closed.
   */
  readonly members: readonly Endpoint[]
  /**
   * Returns the endpoint's member, if it is in this room and may send here. Check each message from
   * `host.peers` with this, because those come from anyone with whom we have a link.
   */
  findSender(from: Endpoint): Endpoint | undefined
  /**
   * Returns true if the member cannot be reached through the edge, because its socket or ours is
   * lost.
   */
  isCutOff(member: Endpoint): boolean
  /** Undefined if the room has none, or if it was already closed when this access was created. */
  readonly password: string | undefined
  /**
   * Throws `not-allowed` if this user lacks the right `send` in the room. It does not check whether
   * the room is still open.
   */
  requireSend(): void
  /**
   * Hides from the application the members for which `isExcluded` is true, including those who join
   * later. Call this again whenever the predicate's results change.
   */
  exclude(isExcluded: (member: Endpoint) => boolean): void
  /**
   * Lets the feature emit an event from a member, once the application has seen that member
   * join. Does nothing if the member lacks the right to send.
   */
  emitFrom(member: Endpoint, emit: EmitCallback): void
  /** Like `emitFrom`, but for local events about a member, which need no right to send. */
  emitAbout(member: Endpoint, emit: EmitCallback): void
}

/** `peer` is the member as the application sees it. */
type EmitCallback = (peer: RoomPeer<Fields>) => void

/** Access through the `Room` object that the application has passed to a feature. */
export interface RoomHandleAccess extends RoomAccess {
  /** Aborted when that object closes. Its reason is the `closed` error for the feature's calls. */
  readonly signal: AbortSignal
}

/**
 * Returns access to a room that the application passed to a feature. If the argument is not a room,
 * the error message names the function `caller`. The room must be ready, as it is in the `start` of
 * `shareResource`.
 *
 * @example
 * const access = getRoomAccess(room, 'openPoll')
 * const { peers } = getFeatureHost(access.waypost, 'poll')
 * const ask = () => access.members.map((to) => peers.send(to, question, { waitsForKeys: true }))
 */
export function getRoomAccess(
  room: Pick<Room, 'name' | 'state' | 'signal'>,
  caller: string,
): RoomHandleAccess {
  const appRoom = getAppRoom(room, caller)
  const client = getClient(appRoom.waypost)
  const joined = room.state !== 'closed' && appRoom.hasConnection ? appRoom : undefined

  return Object.assign(createRoomAccess(client, room.name, joined), { signal: room.signal })
}

/** `room` is undefined if the application has closed it. */
export function createRoomAccess(
  client: Client,
  name: string,
  room: AppRoom | undefined,
): RoomAccess {
  const getMachine = () => (room?.state === 'closed' ? undefined : room?.connection.machine)

  return {
    name,
    waypost: client.attachedApi,
    get members() {
      return room?.members.current ?? []
    },
    findSender: ({ id, connectionId }) => {
      // A peer can have several tabs open, and only some of them may be among the members.
      const member = room?.members.current.find((other) => other.connectionId === connectionId)
      return member?.id === id && !lacks(member, DENIED.send) ? member : undefined
    },
    isCutOff: ({ connectionId }) => !getMachine()?.canReach(connectionId),
    password: room?.password,
    requireSend: () => getMachine()?.roster.requireRight(client.parts.identity, 'send'),
    exclude: (isExcluded) => room?.exclude(isExcluded),
    emitFrom: (member, emit) => {
      if (room !== undefined) {
        // Like `afterJoin`, `admitContent` waits for the member's join. It also checks its right.
        const countDrop = () => client.dropped('not-allowed')
        admitContent(room, member, emit, countDrop)
      }
    },
    emitAbout: (member, emit) => {
      if (room !== undefined) {
        afterJoin(room, member, emit)
      }
    },
  }
}

/**
 * Calls back once the application has seen the member's `join` event, or never if the member stays
 * hidden. The callback waits in the same queue as the member's messages, like an empty message.
 */
function afterJoin(
  room: AppRoom,
  member: Endpoint,
  callback: (peer: RoomPeer<Fields>) => void,
): void {
  room.admit({
    from: member,
    size: 0,
    waitsForJoinEvent: true,
    proceed: ({ snapshot }) => callback(snapshot as RoomPeer<Fields>),
    reject: () => {},
  })
}
