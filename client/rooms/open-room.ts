// Implements `waypost.room()`. The first call for a name creates an `AppRoom`. Each call returns
// a handle of its own on that, the public `Room`. Closing the last one leaves the room.

import { isReservedName, isRoomName, ROOM_NAME_RULE } from '../../protocol/core/base/names.ts'
import { TIMEOUT_MAX_MS } from '../../protocol/rooms/client/limits.ts'
import type { Fields, Handle, Room, RoomOptions } from '../core/api.ts'
import { nowMs, wallClockMs } from '../core/base/clock.ts'
import { OpenHandle } from '../core/base/handles.ts'
import { checkOptions } from '../core/base/options.ts'
import { checkPresence } from '../core/base/presence.ts'
import { AppRoom, CHANGE_EVENTS, type JoiningClient, type RoomOwner } from './app-room.ts'
import { roomsByHandle } from './room-handles.ts'

/** The lists of a closed room. React compares arrays by identity. */
const NOBODY: readonly never[] = []

export function openRoom(
  client: JoiningClient,
  peering: RoomOwner,
  name: string,
  options: RoomOptions<Fields> = {},
): Room<Fields> {
  checkArguments(name, options)
  const { presence = {}, password } = options

  const existing = peering.rooms.get(name)
  if (existing === undefined) {
    return createHandle(new AppRoom(client, peering, name, presence, password), options)
  }

  // Links and features refer to a room by its name alone, so we can be in only one of each name.
  if (existing.password !== password) {
    throw new TypeError(`room: already in '${name}' with another password; close that room first`)
  }

  existing.updatePresence(presence)
  return createHandle(existing, options)
}

function checkArguments(name: string, options: RoomOptions<Fields>): void {
  checkOptions('room', options, ['presence', 'password', 'timeoutMs', 'signal'], TIMEOUT_MAX_MS)

  if (typeof name !== 'string') {
    throw new TypeError('room: the name must be a string')
  }

  if (!isRoomName(name) || isReservedName(name)) {
    throw new RangeError(`room: invalid room name: ${JSON.stringify(name)}. ${ROOM_NAME_RULE}`)
  }

  const { presence = {}, password } = options
  if (password !== undefined && (typeof password !== 'string' || password === '')) {
    throw new TypeError('room: password must be a non-empty string')
  }

  checkPresence(presence)
}

function createHandle(room: AppRoom, options: RoomOptions<Fields>): Room<Fields> {
  // This holds the caller's listeners and pending calls. Its signal aborts when the handle closes.
  const scope = new OpenHandle(room.shared)
  scope.onListener = () => room.onListener()

  const emitChange = () => scope.listeners.emit('change')
  scope.follow(new AbortController().signal, emitChange)
  for (const event of CHANGE_EVENTS) {
    scope.listeners.add(event, emitChange)
  }

  const unlessClosed = <Item>(list: readonly Item[]) => (scope.signal.aborted ? NOBODY : list)

  // Entering the room elects a host, and tells us the edge's time and our own user.
  const ifEntered = () => (room.hostTracker.host === undefined ? undefined : room)

  const members: Omit<Room<Fields>, keyof Handle> = {
    name: room.name,
    get peers() {
      return unlessClosed(room.members.peers)
    },
    get everyone() {
      const { self, peers } = members
      return self === undefined ? peers : [self, ...peers]
    },
    get unapproved() {
      return unlessClosed(room.unapproved)
    },
    get self() {
      return ifEntered()?.self.snapshot
    },
    get host() {
      return room.hostTracker.host
    },
    get presence() {
      return room.self.presence
    },
    now: () => ifEntered()?.connection.machine.edgeTimeMs(nowMs()) ?? wallClockMs(),
    updatePresence: (changes) => {
      scope.signal.throwIfAborted()
      room.updatePresence(changes)
    },
    channel: (name, channelOptions) => room.channels.open(name, channelOptions, scope),
  }

  roomsByHandle.set(members, room)
  return scope.expose(members, options)
}
