// React hooks for the core: the status, rooms, presence and channels. The other hooks have files
// of their own, and are exported from here too.

import { useCallback, useEffect, useMemo, useRef } from 'react'
import type {
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  Fields,
  JoinArguments,
  NameArgument,
} from '../core/index.ts'
import type {
  Channel,
  ChannelOptions,
  JoinOptions,
  On,
  Peer,
  PresenceScope,
  Room,
  RoomChannel,
  RoomHost,
  RoomSelf,
  Status,
  Waypost,
} from '../index.ts'
import type { HandleStatus, HookError, Pending } from './types.ts'
import { type HandleKind, useHandle } from './use-handle.ts'
import { useLatest, useResolved, useSelected } from './values.ts'

export type { HandleStatus, HookError, ListStatus, Pending } from './types.ts'
export { type AttachmentStatus, useAttachment } from './use-attachment.ts'
export { useConversation } from './use-conversation.ts'
export { type DocumentDetails, useContent, useDocument, useDocuments } from './use-documents.ts'
export { type FollowList, useList } from './use-list.ts'
export { useMailHistory } from './use-mail-history.ts'
export { useTopic } from './use-topic.ts'
export { type FileTransfer, useTransfers } from './use-transfers.ts'
export { type ClientStatus, useWaypost } from './use-waypost.ts'

/**
 * Measurements, such as round-trip times and the number of unsent messages, change without an
 * event. We read them at this interval.
 */
const STATUS_POLL_INTERVAL_MS = 1_000

// These are constants, so that a hook returns the same object in each render.
const NO_PEERS: never[] = []
const NO_PRESENCE = {}

const ROOMS: HandleKind<
  Pick<Waypost, 'join'>,
  string,
  JoinOptions<Fields>,
  Room<Fields>,
  unknown
> = {
  open: (waypost, name, options) => waypost.join<Fields>(name, options),
  async openEarly(connecting, name, options) {
    // The promise from `connect()` can join while most of the client is still downloading.
    const waypost = 'join' in connecting ? (connecting as Pick<Waypost, 'join'>) : await connecting
    return waypost.join<Fields>(name, options)
  },
  watch: (room, onChange) => [room.on('state', onChange)],
  read: ({ state, error }) => ({ state, error }),
}

/**
 * Joins a room while the component is mounted. The room is undefined until it is joined, and after
 * it has closed. Changing `name` or `password` joins again.
 *
 * @example
 * const [room, { state, error }] = useRoom(waypost, 'lobby', { presence: { name: 'Ada' } })
 * if (room === undefined) return <p>{error?.message ?? 'Joining …'}</p>
 */
export function useRoom<Presence extends object = DeclaredPresence>(
  waypost: Pending<Waypost>,
  name: string | null | undefined,
  ...options: JoinArguments<Presence>
): [Room<Presence> | undefined, HandleStatus]
export function useRoom(
  waypost: Pending<Waypost>,
  name: string | null | undefined,
  options?: JoinOptions<Fields>,
): [unknown, HandleStatus] {
  return useHandle(ROOMS, waypost, name, options)
}

/**
 * Returns the client's status, or the part of it that `select` returns. `error` is set if
 * `connect()` has failed.
 *
 * @example
 * const [isOnline] = useStatus(waypost, (status) => status.online)
 */
export function useStatus<Selected = Omit<Status, 'report'>>(
  waypost: Pending<Waypost>,
  select?: (status: Status) => Selected,
): [Selected | undefined, { readonly error: HookError | undefined }] {
  const [client, error] = useResolved(waypost)
  const withoutReport = ({ report: _, ...status }: Status) => status as Selected
  const read = select ?? withoutReport
  const watch = (client: Waypost, onChange: () => void) => {
    const timer = setInterval(onChange, STATUS_POLL_INTERVAL_MS)
    return [client.on('status', onChange), () => clearInterval(timer)]
  }

  const status = useSelected(client, watch, (client) => read(client.status()))
  return [status, { error }]
}

function watchOwnPresence(scope: Pick<PresenceScope, 'on'>, onChange: () => void) {
  return [scope.on('presence', onChange)]
}

/**
 * Returns your own presence in a room or a document, and a function that merges changes into it.
 * Changes made before it is open are sent afterwards.
 *
 * @example
 * const [presence, updatePresence] = usePresence(room)
 */
export function usePresence<Presence extends object>(
  scope: PresenceScope<Presence> | undefined,
): [Partial<Presence>, (changes: Partial<Presence>) => void] {
  const earlyChanges = useRef<Partial<Presence>>(undefined)
  const update = useCallback(
    (changes: Partial<Presence>) => {
      if (scope !== undefined && scope.state !== 'closed') {
        scope.updatePresence(changes)
      } else {
        earlyChanges.current = { ...earlyChanges.current, ...changes }
      }
    },
    [scope],
  )

  // `update` changes with the scope, so this sends the early changes once the scope is open.
  useEffect(() => {
    const changes = earlyChanges.current
    earlyChanges.current = undefined

    if (changes !== undefined) {
      update(changes)
    }
  }, [update])

  const presence = useSelected(scope, watchOwnPresence, ({ presence }) => presence)
  return [presence ?? NO_PRESENCE, update]
}

/**
 * Returns the room's host, and re-renders when it changes. It is undefined until the room is open.
 * To follow the host's presence, use `usePeers`.
 *
 * @example
 * const host = useHost(room)
 * return host?.isSelf ? <p>You are the host</p> : <p>Waiting for the host</p>
 */
export function useHost<Presence extends object>(
  room: Room<Presence> | undefined,
): Omit<RoomHost, 'presence'> | undefined {
  return useValue(room, 'host', ({ host }) => host)
}

/**
 * Returns your own entry in a room or a document, and re-renders when your presence changes. It is
 * undefined until that is open.
 *
 * @example
 * const self = useSelf(room)
 * const players = [...(self ? [self] : []), ...usePeers(room)]
 */
export function useSelf<Presence extends object>(
  scope: PresenceScope<Presence> | undefined,
): RoomSelf<Presence> | undefined {
  return useSelected(scope, watchOwnPresence, ({ self }) => self)
}

const PEER_EVENTS = ['join', 'leave', 'update', 'state'] as const

/**
 * Returns everyone else in a room or a document. With `select`, returns the selected value for each
 * peer, and the component re-renders only when one of these values changes.
 *
 * @example
 * const names = usePeers(room, (peer) => peer.presence.name)
 */
export function usePeers<Presence extends object, Selected = Peer<Presence>>(
  scope: PresenceScope<Presence> | undefined,
  select?: (peer: Peer<Presence>) => Selected,
): Selected[] {
  const watch = (scope: PresenceScope<Presence>, onChange: () => void) =>
    PEER_EVENTS.map((event) => scope.on(event, onChange))
  const read = ({ peers }: PresenceScope<Presence>) =>
    peers.map((peer) => (select ? select(peer) : (peer as Selected)))

  return useSelected(scope, watch, read) ?? NO_PEERS
}

/**
 * Returns the other people in a room or a document, by user id, or by peer id for a guest. Whereas
 * `usePeers` lists every tab, this has one tab of each person, and prefers one that is connected.
 *
 * @example
 * const people = usePeople(room)
 * const label = people.get('bob')?.presence.name ?? 'Bob is offline'
 */
export function usePeople<Presence extends object>(
  scope: PresenceScope<Presence> | undefined,
): ReadonlyMap<string, Peer<Presence>> {
  const peers = usePeers(scope)
  const ownId = scope?.self?.userId ?? scope?.self?.id

  return useMemo(() => {
    const people = new Map<string, Peer<Presence>>()
    for (const peer of peers) {
      const id = peer.userId ?? peer.id
      if (id !== ownId && people.get(id)?.state !== 'connected') {
        people.set(id, peer)
      }
    }

    return people
  }, [peers, ownId])
}

/**
 * Returns a channel of a room, or one of the client's own channels, which carry mail. Use
 * `useListener` to receive its messages.
 *
 * @example
 * const [mail] = useChannel(waypost, 'mail')
 * useListener(mail, 'message', (text, { from }) => console.log(from.userId, text))
 */
export function useChannel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
  owner: Pending<Waypost>,
  name: NameArgument<Name> | null | undefined,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): [
  Channel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>> | undefined,
  { readonly error: HookError | undefined },
]

export function useChannel<
  Message = unknown,
  Reply = unknown,
  Presence extends object = DeclaredPresence,
  Name extends ChannelName = never,
>(
  owner: Room<Presence> | undefined,
  name: NameArgument<Name> | null | undefined,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): [
  (
    | RoomChannel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>, Peer<Presence>>
    | undefined
  ),
  { readonly error: HookError | undefined },
]

export function useChannel(
  pending: Pending<{ channel(name: string, options?: object): unknown }>,
  name: string | null | undefined,
  options?: object,
) {
  const [owner, error] = useResolved(pending)
  if (name === undefined || name === null) {
    return [undefined, { error }]
  }

  try {
    return [owner?.channel(name, options), { error }]
  } catch (invalidArgument) {
    // Hooks report errors in their result, because throwing would break the render.
    return [undefined, { error: invalidArgument }]
  }
}

/**
 * Listens to an event of a client, a room, a channel or any other handle while the component is
 * mounted. The listener may be a new function in each render.
 *
 * @example
 * const [lines, setLines] = useState<string[]>([])
 * useListener(room?.channel<string>('chat'), 'message', (text) =>
 *   setLines((lines) => [...lines, text]),
 * )
 */
export function useListener<Events, Name extends keyof Events>(
  source: Pending<{ readonly on: On<Events> }>,
  event: Name,
  listener: Events[Name],
): void {
  const [emitter] = useResolved(source)
  const latest = useLatest(listener as (...args: unknown[]) => unknown)

  useEffect(() => {
    const callLatest = (...args: unknown[]) => latest.current(...args)
    return emitter?.on(event, callLatest as Events[Name])
  }, [emitter, event, latest])
}

/**
 * Returns a value that is read from a handle, and reads it again at each `event`. The component
 * re-renders only if the value's content has changed.
 *
 * @example
 * const count = useValue(room, 'unapproved', ({ unapproved }) => unapproved.length)
 */
export function useValue<Events, Source, Value>(
  source: Pending<Source & { readonly on: On<Events> }>,
  event: NoInfer<keyof Events & string>,
  select: (source: Source) => Value,
): Value | undefined {
  const [emitter] = useResolved(source)
  return useSelected(
    emitter,
    (emitter, onChange) => [emitter.on(event, onChange as never)],
    select,
    event,
  )
}
