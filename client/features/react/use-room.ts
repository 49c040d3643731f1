// The hooks for a room: joining it, and following its host, its channels and who is in it.

import { useCallback, useEffect, useMemo } from 'react'
import type {
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  Fields,
  NameArgument,
} from '../../../protocol/core/base/declarations.ts'
import { isOnDevice, type RoomArguments } from '../../host/index.ts'
import type {
  Channel,
  ChannelOptions,
  Contact,
  Peer,
  PresenceScope,
  Room,
  RoomChannel,
  RoomHost,
  RoomOptions,
  RoomPeer,
  RoomSelf,
  Waypost,
} from '../../index.ts'
import { useClient } from './provider.ts'
import { useCachedHandle } from './use-handle.ts'
import { isEqual, useSelected, watchState } from './values.ts'

/** The option `presence` that each room has been given last. */
const initialPresences = new WeakMap<object, unknown>()

/**
 * Joins a room while the component is mounted, and returns it at once. The component re-renders
 * when the room's `state` or `error` changes. Components that name the same room share it. Changing
 * `name` or `password` joins another room.
 *
 * @example
 * const room = useRoom('lobby', { presence: { name: 'Ada' } })
 * return <p>{room.error?.message ?? room.state}</p>
 */
export function useRoom<Presence extends object = DeclaredPresence>(
  name: string,
  ...options: RoomArguments<Presence>
): Room<Presence>
/** Joins nothing, and returns undefined, while the name is missing. */
export function useRoom<Presence extends object = DeclaredPresence>(
  name: string | null | undefined,
  ...options: RoomArguments<Presence>
): Room<Presence> | undefined
export function useRoom(
  name: string | null | undefined,
  options: RoomOptions<Fields> = {},
): Room<Fields> | undefined {
  const waypost = useClient('useRoom')
  const { presence, password } = options

  const open = () => {
    // On a server, the timer of `timeoutMs` would outlive the request.
    const { timeoutMs: _, ...withoutTimeout } = options
    const room = waypost.room<Fields>(name as string, isOnDevice() ? options : withoutTimeout)
    initialPresences.set(room, presence)
    return room
  }

  const key = JSON.stringify(['room', name, password])
  const request = { parent: waypost, key, slot: `the room '${name}'`, waypost, open }
  const room = useCachedHandle(name === undefined || name === null ? undefined : request)?.handle

  // A component that finds the room open still brings its presence, as a second `room()` does.
  // biome-ignore lint/correctness/useExhaustiveDependencies: this is only the initial presence
  useEffect(() => {
    const isOpen = room !== undefined && room.state !== 'closed'
    if (isOpen && presence !== undefined && !isEqual(presence, initialPresences.get(room))) {
      initialPresences.set(room, presence)
      room.updatePresence(presence)
    }
  }, [room])

  return room
}

/**
 * Returns the room's host, and re-renders when it changes. It is undefined until you have joined.
 * To follow the host's presence, use `usePeers`.
 *
 * @example
 * const host = useHost(room)
 * return host?.isSelf ? <p>You are the host</p> : <p>Waiting for the host</p>
 */
export function useHost<Presence extends object>(
  room: Room<Presence> | undefined,
): Omit<RoomHost, 'presence'> | undefined {
  return useSelected(room, {
    watch: (source, onChange) => [source.on('host', onChange), watchState(source, onChange)],
    select: ({ host }) => host,
  })
}

// ---- channels -----------------------------------------------------------------------------------

// The types of a channel's messages and replies come from one of two places:
//
// - `useChannel(room, 'chat')` infers `Name` as 'chat'. `DeclaredMessage` and `DeclaredReply` then
//   look up the types that the application has declared for that name.
// - `useChannel<string, number>(room, 'chat')` gives them as `Message` and `Reply`. `Name` then
//   keeps its default, `never`, for which nothing is looked up.

/**
 * Returns a channel of a room. Use `useListener` to receive its messages.
 *
 * @example
 * const chat = useChannel(room, 'chat')
 * useListener(chat, 'message', (text, { from }) => console.log(from.id, text))
 */
export function useChannel<
  Message = unknown,
  Reply = unknown,
  Presence extends object = DeclaredPresence,
  Name extends ChannelName = never,
>(
  owner: Room<Presence>,
  name: NameArgument<Name>,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): RoomChannel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>, RoomPeer<Presence>>
/**
 * Returns one of the client's own channels. Pass `openMail(waypost)` to reach offline peers too.
 */
export function useChannel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
  owner: Pick<Waypost, 'channel'>,
  name: NameArgument<Name>,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): Channel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>>
export function useChannel(
  owner: { channel(name: string, options?: object): unknown },
  name: string,
  options?: object,
): unknown {
  return owner.channel(name, options)
}

// ---- presence, in a room or a private document --------------------------------------------------

// These are constants, so that a hook returns the same object in each render.
const NO_PEERS: never[] = []
const NO_PRESENCE = {}

function watchOwnPresence(scope: Pick<PresenceScope, 'on'>, onChange: () => void) {
  return [scope.on('presence', onChange)]
}

/**
 * Returns your own presence in a room or a private document, and a function that merges changes
 * into it. That function does nothing once the room or document has closed.
 *
 * @example
 * const [presence, updatePresence] = usePresence(room)
 */
export function usePresence<Presence extends object>(
  scope: PresenceScope<Presence> | undefined,
): [Partial<Presence>, (changes: Partial<Presence>) => void] {
  const update = useCallback(
    (changes: Partial<Presence>) => {
      if (scope?.state !== 'closed') {
        scope?.updatePresence(changes)
      }
    },
    [scope],
  )

  const presence = useSelected(scope, {
    watch: watchOwnPresence,
    select: ({ presence }) => presence,
  })
  return [presence ?? NO_PRESENCE, update]
}

/**
 * Returns the `self` of a room or a document, and re-renders when it changes. It is
 * undefined until you have joined.
 *
 * @example
 * const self = useSelf(room)
 * const players = [...(self ? [self] : []), ...usePeers(room)]
 */
export function useSelf<Self extends RoomSelf<object>>(
  scope: (Pick<PresenceScope, 'on'> & { readonly self: Self | undefined }) | undefined,
): Self | undefined {
  // A room's `self` also changes with its state, and gets new claims by reconnecting.
  const watch = (scope: Pick<PresenceScope, 'on'>, onChange: () => void) => [
    ...watchOwnPresence(scope, onChange),
    watchState(scope, onChange),
  ]

  return useSelected(scope, { watch, select: ({ self }) => self })
}

/** A room or a document whose peers have this type. */
interface ScopeWith<Member> extends Pick<PresenceScope<object>, 'on' | 'self'> {
  readonly peers: readonly Member[]
}

const PEER_EVENTS = ['join', 'leave', 'update'] as const

/**
 * Returns everyone else in a room or a private document. With `select`, returns the selected value
 * for each peer, and the component re-renders only when one of these values changes.
 *
 * @example
 * const names = usePeers(room, (peer) => peer.presence.name)
 */
export function usePeers<Member extends Peer<object> = RoomPeer, Selected = Member>(
  scope: ScopeWith<Member> | undefined,
  select?: (peer: Member) => Selected,
): Selected[] {
  const watch = (scope: ScopeWith<Member>, onChange: () => void) => [
    ...PEER_EVENTS.map((event) => scope.on(event, onChange)),
    watchState(scope, onChange),
  ]
  const read = ({ peers }: ScopeWith<Member>) =>
    peers.map((peer) => (select ? select(peer) : (peer as Member & Selected)))

  return useSelected(scope, { watch, select: read }) ?? NO_PEERS
}

function personId({ userId, id }: Contact): string {
  return userId ?? id
}

/**
 * Returns the other people in a room or a private document, by user id, or by peer id for a guest.
 * Whereas `usePeers` lists every tab, this has one tab of each person, and prefers one that is
 * connected. Your own other tabs are left out.
 *
 * @example
 * const people = usePeople(room)
 * const label = people.get('bob')?.presence.name ?? 'Bob is offline'
 */
export function usePeople<Member extends RoomPeer<object> = RoomPeer>(
  scope: ScopeWith<Member> | undefined,
): ReadonlyMap<string, Member> {
  const peers = usePeers(scope)
  const ownId = scope?.self && personId(scope.self)

  return useMemo(() => {
    const people = new Map<string, Member>()
    for (const peer of peers) {
      const id = personId(peer)
      if (id !== ownId && people.get(id)?.state !== 'connected') {
        people.set(id, peer)
      }
    }

    return people
  }, [peers, ownId])
}
