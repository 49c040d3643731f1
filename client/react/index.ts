// React hooks for rooms, presence and messages.

import { useCallback, useEffect, useRef, useSyncExternalStore } from 'react'
import type { Fields, JoinOptions, On, Peer, Room, Waypost } from '../index.ts'
import { type Kind, useShared } from './use-shared.ts'

export { type Kind, useShared }

const ROOMS: Kind<Room, JoinOptions<Fields>> = {
  open: (waypost, name, options) => waypost.join(name, options),
  watch: (room, changed) => room.on('state', (_, error) => changed(error)),
}

/**
 * Joins a room while the component is mounted. Returns undefined while joining. All components that name the same room share it. Changing
 * `password` rejoins the room.
 *
 * While the edge or your token endpoint is down, the hook keeps trying and returns undefined. Only a permanent failure, such as
 * `not-allowed` or `wrong-password`, reaches the nearest error boundary.
 *
 * @example
 * const room = useRoom(waypost, 'lobby', { presence: { name: 'Ada' } })
 * if (room === undefined) return <p>Joining …</p>
 */
export function useRoom<Presence extends object = Fields>(
  waypost: Waypost | Promise<Waypost>,
  name: string,
  options?: JoinOptions<Presence>,
): Room<Presence> | undefined {
  return useShared(ROOMS, waypost, name, options) as Room<Presence> | undefined
}

/** The listeners of the components that show our presence, keyed by room. */
const presenceListeners = new WeakMap<object, Set<() => void>>()
const NOTHING = {}

/**
 * Returns our presence, and a function that merges changes into it. Changes made while joining are sent once the room is joined.
 *
 * @example
 * const [presence, updatePresence] = usePresence(room)
 */
export function usePresence<Presence extends object>(
  room?: Room<Presence>,
): [Partial<Presence>, (changes: Partial<Presence>) => void] {
  const early = useRef<Partial<Presence>>({})
  const update = useCallback(
    (changes: Partial<Presence>) => {
      if (room === undefined) {
        early.current = { ...early.current, ...changes }
        return
      }
      room.updatePresence(changes)
      for (const listener of presenceListeners.get(room) ?? []) listener()
    },
    [room],
  )
  useEffect(() => {
    if (room === undefined) return
    const changes = early.current
    early.current = {}
    if (Object.keys(changes).length > 0) update(changes)
  }, [room, update])
  const subscribe = useCallback(
    (listener: () => void) => {
      if (room === undefined) return () => {}
      const listeners = presenceListeners.get(room) ?? new Set()
      presenceListeners.set(room, listeners.add(listener))
      return () => void listeners.delete(listener)
    },
    [room],
  )
  const presence = useSyncExternalStore(
    subscribe,
    () => room?.presence ?? NOTHING,
    () => NOTHING,
  )
  return [presence, update]
}

const NOBODY: never[] = []
const EVENTS = ['join', 'leave', 'update', 'state'] as const

/**
 * Returns everyone else in the room. With `select`, returns the selected value for each peer, and the component re-renders only when one of
 * these values changes.
 *
 * @example
 * const names = usePeers(room, (peer) => peer.presence.name)
 */
export function usePeers<Presence extends object, Selected = Peer<Presence>>(
  room?: Room<Presence>,
  select?: (peer: Peer<Presence>) => Selected,
): Selected[] {
  const last = useRef<Selected[]>(NOBODY)
  const subscribe = useCallback(
    (listener: () => void) => {
      const unsubscribe = EVENTS.map((event) => room?.on(event, listener))
      return () => {
        for (const each of unsubscribe) each?.()
      }
    },
    [room],
  )
  const snapshot = () => {
    const peers = room?.peers ?? NOBODY
    const selected = select === undefined ? (peers as unknown as Selected[]) : peers.map(select)
    const isSame =
      selected.length === last.current.length && selected.every((each, i) => Object.is(each, last.current[i]))
    if (!isSame) last.current = selected
    return last.current
  }
  return useSyncExternalStore(subscribe, snapshot, () => NOBODY)
}

type AnyListener = (...args: never[]) => unknown

/**
 * Listens to an event of a room, a channel or a client while the component is mounted. The listener may be a new function in each render.
 *
 * @example
 * useListener(room?.channel<string>('chat'), 'message', (text) => setLines((lines) => [...lines, text]))
 */
export function useListener<Events, Name extends keyof Events>(
  source: { readonly on: On<Events> } | undefined,
  event: Name,
  listener: Events[Name],
): void {
  const latest = useRef(listener)
  useEffect(() => {
    latest.current = listener
  })
  useEffect(() => {
    const call = (...args: never[]) => (latest.current as AnyListener)(...args)
    return source?.on(event, call as Events[Name])
  }, [source, event])
}
