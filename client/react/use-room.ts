// The hooks that join a room, and follow who its host is.

import { useEffect } from 'react'
import type { DeclaredPresence, Fields, RoomArguments } from '../core/index.ts'
import { isOnDevice } from '../core/internals.ts'
import type { Room, RoomHost, RoomOptions } from '../index.ts'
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
