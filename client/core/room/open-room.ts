// Implements `waypost.room()`. The first call for a name creates an `OpenRoom`, which holds the
// room's state, presence and channels from the start. Once the client is ready, it creates the
// `ActiveRoom` that holds the connection, and the `RoomView` that tracks the members.
//
// Each call returns a *handle* of its own, the public `Room`. Closing the last one leaves the room.

import { encode } from '../../../protocol/core/base/basic-codecs.ts'
import { isReservedName, isRoomName } from '../../../protocol/core/base/names.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { TIMEOUT_MAX_MS } from '../../../protocol/core/room/client/limits.ts'
import { ROOM_CREDENTIALS } from '../../../protocol/core/room/delivery/frames.ts'
import type { Fields, Handle, Room, RoomEvents, RoomOptions, RoomPeer, Waypost } from '../api.ts'
import { wallClockMs } from '../base/clock.ts'
import { OpenHandle, SharedResource, type Starter } from '../base/handles.ts'
import { checkOptions } from '../base/options.ts'
import { checkPresence, mergePresence } from '../base/presence.ts'
import { Channels } from '../channels/channels.ts'
import type { ActiveRoom, ActiveRoomOptions } from './active-room.ts'
import type { RoomRegistry } from './room-registry.ts'
import { RoomSender } from './room-sender.ts'
import { RoomView, type ViewServices } from './room-view.ts'

/** Like a change of `state`, each of these also causes a `change` event. */
const CHANGE_EVENTS = ['join', 'leave', 'update', 'presence', 'host'] as const
const ROOM_EVENTS = [...CHANGE_EVENTS, 'change', 'missed', 'unapproved'] as const

/** The lists of a room without members. React compares arrays by identity. */
const NOBODY: readonly never[] = []

/** What joining needs from the client (../client.ts). */
interface JoiningClient extends ViewServices {
  readonly rooms: RoomRegistry
  /** Returns a number that is higher than that of any earlier join. */
  nextStay(): number
  makeRoom(name: string, options: ActiveRoomOptions): ActiveRoom
}

/** The client as the application holds it (../client-handle.ts). */
interface RoomOwner extends Starter {
  readonly api: Waypost
  readonly scope: Pick<OpenHandle, 'follow'>
  readonly rooms: Map<string, OpenRoom>
  readonly client: JoiningClient | undefined
}

const openRooms = new WeakMap<object, OpenRoom>()

/** Returns what is behind a room that the application has passed to the function `caller`. */
export function getOpenRoom(room: object, caller: string): OpenRoom {
  const open = openRooms.get(room)
  if (open === undefined) {
    throw new TypeError(`${caller}: the first argument must be a room, from waypost.room()`)
  }

  return open
}

export function openRoom(
  owner: RoomOwner,
  name: string,
  options: RoomOptions<Fields> = {},
): Room<Fields> {
  checkArguments(name, options)
  const { presence = {}, password } = options

  const existing = owner.rooms.get(name)
  if (existing === undefined) {
    return new OpenRoom(owner, name, presence, password).createHandle(options)
  }

  // Links and features refer to a room by its name alone, so we can be in only one of each name.
  if (existing.password !== password) {
    throw new TypeError(`room: already in '${name}' with another password; close that room first`)
  }

  existing.updatePresence(presence)
  return existing.createHandle(options)
}

function checkArguments(name: string, options: RoomOptions<Fields>): void {
  checkOptions('room', options, ['presence', 'password', 'timeoutMs', 'signal'], TIMEOUT_MAX_MS)

  if (typeof name !== 'string') {
    throw new TypeError('room: the name must be a string')
  }

  if (!isRoomName(name) || isReservedName(name)) {
    throw new RangeError(`room: invalid room name: ${JSON.stringify(name)}`)
  }

  const { presence = {}, password } = options
  if (password !== undefined && (typeof password !== 'string' || password === '')) {
    throw new TypeError('room: password must be a non-empty string')
  }

  checkPresence(presence)
}

export class OpenRoom {
  readonly waypost: Waypost
  readonly name: string
  readonly password: string | undefined
  /** Passes the room's state and events to all of its handles. */
  readonly shared: SharedResource<RoomEvents<Fields>>
  readonly channels: Channels<RoomPeer<Fields>>
  /** Undefined until the client is ready. */
  view: RoomView | undefined
  /** Our presence until there is a view. */
  #firstPresence: Fields

  constructor(owner: RoomOwner, name: string, presence: Fields, password: string | undefined) {
    this.waypost = owner.api
    this.name = name
    this.password = password
    this.#firstPresence = { ...presence }

    const release = () => {
      owner.rooms.delete(name)
      return this.view?.close()
    }

    this.shared = new SharedResource(`the room '${name}'`, ROOM_EVENTS, release, owner)
    this.channels = new Channels(new RoomSender(this))

    owner.rooms.set(name, this)
    this.shared.startAfter(owner.scope, () => this.#join(owner.client as JoiningClient))
  }

  #join(client: JoiningClient): void {
    const { name, password } = this

    // A feature may have joined this room for its own purposes, without a password or the means to
    // get the room's key. We leave that room, and join afresh.
    void client.rooms.byName.get(name)?.leave()

    const stay = client.nextStay()
    const { credentials: endpoint } = client.parts.identity.connectionKey
    const credentials = encode(ROOM_CREDENTIALS, { endpoint, stay, passwordProof: NO_BYTES })

    const activeRoom = client.makeRoom(name, { credentials, password })
    this.view = new RoomView(activeRoom, client, this, this.#firstPresence, stay)
    client.rooms.views.set(name, this.view)

    activeRoom.start(this.view)
  }

  get #presence(): Fields {
    return this.view?.self.presence ?? this.#firstPresence
  }

  updatePresence(changes: Fields): void {
    if (this.view === undefined) {
      this.#firstPresence = mergePresence(this.#firstPresence, changes)
    } else {
      this.view.updatePresence(changes)
    }

    this.shared.emit('presence', this.#presence)
  }

  createHandle(options: RoomOptions<Fields>): Room<Fields> {
    const open = this

    // This holds the caller's listeners and pending calls. Its signal aborts when the handle
    // closes.
    const scope = new OpenHandle(this.shared)
    scope.onListener = () => this.view?.gate.onListener()

    const emitChange = () => scope.listeners.emit('change')
    scope.follow(new AbortController().signal, emitChange)
    for (const event of CHANGE_EVENTS) {
      scope.listeners.add(event, emitChange)
    }

    const unlessClosed = <Item>(list: readonly Item[] = NOBODY) =>
      scope.signal.aborted ? NOBODY : list

    // Entering the room elects a host, and tells us the edge's time and our own user.
    const getEnteredView = () => (this.view?.hostTracker.host === undefined ? undefined : this.view)

    const members: Omit<Room<Fields>, keyof Handle> = {
      name: this.name,
      get peers() {
        return unlessClosed(open.view?.members.peers)
      },
      get everyone() {
        const { self, peers } = members
        return self === undefined ? peers : [self, ...peers]
      },
      get unapproved() {
        return unlessClosed(open.view?.unapproved)
      },
      get self() {
        return getEnteredView()?.self.snapshot
      },
      get host() {
        return open.view?.hostTracker.host
      },
      get presence() {
        return open.#presence
      },
      now: () => getEnteredView()?.now() ?? wallClockMs(),
      updatePresence: (changes) => {
        scope.signal.throwIfAborted()
        this.updatePresence(changes)
      },
      channel: (name, channelOptions) => this.channels.open(name, channelOptions, scope),
    }

    openRooms.set(members, this)
    return scope.expose(members, options)
  }
}
