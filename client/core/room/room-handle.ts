// Builds the public `Room` that `join()` returns. Each call of `join()` gets a *handle* of its own,
// and all handles of a room read from the same *view* (room-view.ts).

import type { Fields, Handle, Room, RoomEvents, RoomPeer } from '../api.ts'
import { OpenHandle, type SharedResource } from '../base/handles.ts'
import type { FeatureName } from '../base/missing-feature.ts'
import type { Channels } from '../channels/channels.ts'
import type { ClientFeatures } from '../client-features.ts'
import type { HostTracker } from './host-tracker.ts'
import type { MemberList } from './member-list.ts'
import type { OwnMember } from './own-member.ts'

/** Each of these also causes a `change` event. */
const CHANGE_EVENTS = ['join', 'leave', 'update', 'presence', 'host', 'state'] as const

export const ROOM_EVENTS = [
  ...CHANGE_EVENTS,
  'change',
  'missed',
  'media',
  'mediaBlocked',
  'unapproved',
] as const

/** The lists of a closed handle. React compares arrays by identity, so this is always the same. */
const NOBODY: readonly never[] = []

export interface HandleClient {
  readonly features: ClientFeatures | undefined
  requireFeature(feature: FeatureName, what: string): void
}

export interface HandleView {
  readonly name: string
  /** Passes the room's state and events to all of its handles. */
  readonly shared: SharedResource<RoomEvents<Fields>>
  readonly members: MemberList
  /** The members whose key is not the one that we know for their user. */
  readonly unapproved: Room['unapproved']
  readonly self: OwnMember
  readonly hostTracker: HostTracker
  readonly channels: Channels<RoomPeer<Fields>>
  /** Waits for a listener in order to report messages that were lost before there was one. */
  readonly gate: { onListener(): void }
  updatePresence(changes: Fields): void
  /** Returns the time on the edge's clock. */
  now(): number
}

export function createRoomHandle(view: HandleView, client: HandleClient): Room<Fields> {
  // This holds the caller's listeners and pending calls. Its signal aborts when the handle closes.
  const scope = new OpenHandle(view.shared)
  scope.onListener = () => {
    view.gate.onListener()
    client.features?.extensions.onListener?.()
  }

  for (const event of CHANGE_EVENTS) {
    scope.listeners.add(event, () => scope.listeners.emit('change'))
  }

  const unlessClosed = <Item>(list: readonly Item[]) => (scope.signal.aborted ? NOBODY : list)

  // `expose` adds the members of `Handle`: `on`, `close`, `state`, `error` and `signal`.
  const room: Room<Fields> = scope.expose<Omit<Room<Fields>, keyof Handle>>({
    name: view.name,
    get peers() {
      return unlessClosed(view.members.peers)
    },
    get everyone() {
      return [room.self, ...room.peers]
    },
    get unapproved() {
      return unlessClosed(view.unapproved)
    },
    get self() {
      return view.self.snapshot
    },
    get host() {
      // `join()` resolves only after we have entered the room, and entering elects a host.
      return view.hostTracker.host as Room<Fields>['host']
    },
    now: () => view.now(),
    get presence() {
      return view.self.presence
    },
    updatePresence: (changes) => {
      scope.signal.throwIfAborted()
      view.updatePresence(changes)
    },
    channel: (name, options) => view.channels.open(name, options, scope),
    addMedia: (stream, options) => {
      scope.signal.throwIfAborted()
      client.requireFeature('calls', 'addMedia')

      const stop = client.features?.extensions.addMedia?.(room, stream, options)
      return scope.addCleanup(() => stop?.())
    },
  })

  // Without the feature `calls`, a listener for media would never be called. Wrap `on`, so that
  // adding one throws instead.
  const { on } = room
  const checkedOn: typeof on = (event, listener, options) => {
    if (event === 'media' || event === 'mediaBlocked') {
      client.requireFeature('calls', `the event '${event}'`)
    }

    return on(event, listener, options)
  }

  return Object.assign(room, { on: checkedOn })
}
