// Builds the public `Room` that `join()` returns. Each call of `join()` gets a handle of its own,
// and all handles of a room read the same state, which room-view.ts keeps.

import type { Fields, Handle, Room, RoomEvents, RoomPeer } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { OpenHandle, type SharedResource } from '../base/handles.ts'
import type { FeatureName } from '../base/missing-feature.ts'
import type { Channels } from '../channels/channels.ts'
import type { ClientFeatures } from '../client-features.ts'
import type { ActiveRoom } from './active-room.ts'
import type { MemberList } from './member-list.ts'
import type { SelfAndHost } from './self-and-host.ts'

/** Each of these also causes a `change` event. */
const CHANGE_EVENTS = ['join', 'leave', 'update', 'presence', 'host', 'state'] as const

export const ROOM_EVENTS = [
  ...CHANGE_EVENTS,
  'change',
  'missed',
  'media',
  'mediaBlocked',
  'server',
  'unapproved',
] as const

/** What a handle needs from the client. */
export interface HandleServices {
  readonly features: ClientFeatures | undefined
  requireFeature(feature: FeatureName, what: string): void
}

/** The state that all handles of a room share. */
export interface HandleSource {
  readonly name: string
  readonly shared: SharedResource<RoomEvents<Fields>>
  readonly active: ActiveRoom
  readonly members: MemberList
  readonly unapproved: Room['unapproved']
  readonly selfAndHost: SelfAndHost
  readonly channels: Channels<RoomPeer<Fields>>
  readonly presence: Fields
  updatePresence(changes: Fields): void
  /** Called when the application adds a listener for any event of the room. */
  onListener(): void
}

export function createRoomHandle(view: HandleSource, client: HandleServices): Room<Fields> {
  const handle = new OpenHandle(view.shared)
  handle.onListener = () => view.onListener()

  for (const event of CHANGE_EVENTS) {
    handle.listeners.add(event, () => handle.listeners.emit('change'))
  }

  const emptyList: never[] = []
  const room: Room<Fields> = handle.expose<Omit<Room<Fields>, keyof Handle>>({
    name: view.name,
    get peers() {
      return handle.signal.aborted ? emptyList : view.members.peers
    },
    get everyone() {
      return [room.self, ...room.peers]
    },
    get servers() {
      return view.members.servers
    },
    get unapproved() {
      return handle.signal.aborted ? emptyList : view.unapproved
    },
    get self() {
      return view.selfAndHost.self(view.presence)
    },
    get host() {
      // `join()` resolves only after we have entered the room, and entering elects a host.
      return view.selfAndHost.host as Room<Fields>['host']
    },
    now: () => view.active.connection.machine.edgeTimeMs(nowMs()),
    get presence() {
      return view.presence
    },
    updatePresence: (changes) => {
      handle.signal.throwIfAborted()
      view.updatePresence(changes)
    },
    channel: (name, options) => view.channels.open(name, options, handle),
    addMedia: (stream, options) => {
      handle.signal.throwIfAborted()
      client.requireFeature('calls', 'addMedia')

      const stop = client.features?.extensions.addMedia?.(room, stream, options)
      return handle.addCleanup(() => stop?.())
    },
  })

  // Without the feature `calls`, a listener for media would never be called. Wrap `on`, so that
  // adding one throws instead.
  const { on } = room
  const checkedOn: typeof on = (event, listener) => {
    if (event === 'media' || event === 'mediaBlocked') {
      client.requireFeature('calls', `the event '${event}'`)
    }

    return on(event, listener)
  }

  return Object.assign(room, { on: checkedOn })
}
