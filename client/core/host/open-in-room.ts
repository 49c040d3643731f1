// Opens a feature in one of the application's rooms, and carries its messages within that room.
//
// `host.peers` delivers messages from anyone with whom we have a link, whichever room that came
// from. Here each message names its room, and reaches the feature only if its sender is a member of
// that room who may send there.

import { lacks } from '../../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import {
  encodeRoomFeatureMessage,
  tryDecodeRoomFeatureMessage,
} from '../../../protocol/core/wire/room-feature-message.ts'
import type { HandleEvents, Room } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { HandleWithEvents } from '../base/handles.ts'
import { oncePer } from '../base/once-per.ts'
import type { FeatureHost } from './feature-host.ts'
import { unreachableError } from './feature-peers.ts'
import { getFeatureHost } from './feature-registry.ts'
import { type OpenOptions, openHandle } from './open-handle.ts'
import type { Resource } from './resource.ts'
import { getApplicationRoom, type RoomAccess } from './room-access.ts'

type MessageHandler = (from: Endpoint, bytes: Uint8Array) => void

/** What the feature's instance in one room works with. */
export interface RoomContext<Events extends HandleEvents> {
  readonly host: FeatureHost
  readonly room: RoomAccess
  /** Emits events on all handles. Its `closed` signal aborts when the last of them closes. */
  readonly resource: Resource<Events>
  /**
   * Sends bytes to the feature in this room on one member. Resolves when the member has them, even
   * if it has not opened the feature, or has not yet seen us join and therefore drops them.
   *
   * @throws {WaypostError} `not-allowed` if we may not send in this room, or `peer-unreachable` if
   * `to` is not a member.
   */
  send(to: Endpoint, bytes: Uint8Array): Promise<void>
  /** Calls the handler for each message from a member who may send, until the resource ends. */
  onMessage(handler: MessageHandler): void
}

interface OpenInRoomOptions<Events extends HandleEvents, Instance, Api>
  extends Omit<OpenOptions<Events, Instance, Api>, 'title' | 'key' | 'parent' | 'create'> {
  /** The feature's name. It must not also send messages through `host.peers`. */
  readonly feature: string
  /** The function that the application has called, for error messages. */
  readonly caller: string
  create(context: RoomContext<Events>): Instance | Promise<Instance>
}

/**
 * Like `openHandle`, for a feature that has one instance in each room. All calls for a room share
 * that instance. Each handle has the state of the room, and closes with it. ../README.md has a
 * complete example.
 */
export async function openInRoom<
  Presence extends object,
  Events extends HandleEvents,
  Instance,
  Api extends object,
>(
  room: Room<Presence>,
  { feature, caller, create, api, ...options }: OpenInRoomOptions<Events, Instance, Api>,
): Promise<Api & HandleWithEvents<Events>> {
  const access = getApplicationRoom(room, caller)
  const host = getFeatureHost(access.waypost, feature)

  return openHandle<Events, { resource: Resource<Events>; instance: Instance }, Api>(host, {
    ...options,
    title: `${feature} in '${room.name}'`,
    key: room.name,
    parent: room,
    create: async (resource) => {
      const instance = await create(createContext(host, access, resource))
      return { resource, instance }
    },
    api: ({ resource, instance }, handle) => {
      // Each caller may have its own `Room` object, whose closing must not affect the others.
      const followState = () => {
        if (room.state !== 'closed') {
          resource.setState(room.state)
        }
      }

      handle.addCleanup(room.on('state', followState))
      followState()
      return api(instance, handle)
    },
  })
}

/** A peer can have several tabs open, and only some of them may be among the members. */
export function findMember(
  members: readonly Endpoint[],
  { id, connectionId }: Endpoint,
): Endpoint | undefined {
  return members.find((member) => member.connectionId === connectionId && member.id === id)
}

/** Routes the room's messages to the returned context until the resource ends. */
function createContext<Events extends HandleEvents>(
  host: FeatureHost,
  room: RoomAccess,
  resource: Resource<Events>,
): RoomContext<Events> {
  const openRooms = getOpenRooms(host)
  const openRoom: OpenRoom = { room, handlers: [] }

  openRooms.set(room.name, openRoom)
  resource.closed.addEventListener('abort', () => {
    if (openRooms.get(room.name) === openRoom) {
      openRooms.delete(room.name)
    }
  })

  return {
    host,
    room,
    resource,
    send: async (to, bytes) => {
      room.requireSend()
      if (findMember(room.members, to) === undefined) {
        throw unreachableError(to)
      }

      // A large room does not link its members in advance, hence `mayHandshake`.
      const message = encodeRoomFeatureMessage({ room: room.name, bytes })
      await host.peers.send(to, message, { mayHandshake: true })
    },
    onMessage: (handler) => {
      openRoom.handlers.push(handler)
    },
  }
}

interface OpenRoom {
  readonly room: RoomAccess
  readonly handlers: MessageHandler[]
}

/** Returns the rooms in which the feature is open, by name. */
const getOpenRooms = /* @__PURE__ */ oncePer((host: FeatureHost) => {
  const openRooms = new Map<string, OpenRoom>()

  host.peers.onMessage((from, bytes) => {
    const message = tryDecodeRoomFeatureMessage(bytes)
    if (message === undefined) {
      return host.report.dropped('malformed')
    }

    // The sender cannot know where we have opened the feature, so this is not its fault.
    const openRoom = openRooms.get(message.room)
    if (openRoom === undefined) {
      return
    }

    const member = findMember(openRoom.room.members, from)
    if (member === undefined) {
      return host.report.dropped('not-a-member')
    }

    if (lacks(member, DENIED.send)) {
      return host.report.dropped('not-allowed')
    }

    for (const handler of openRoom.handlers) {
      handler(member, message.bytes)
    }
  })

  return openRooms
})
