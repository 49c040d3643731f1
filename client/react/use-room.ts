// The hooks that join a room, and follow who its host is.

import type { DeclaredPresence, Fields, JoinArguments } from '../core/index.ts'
import type { JoinOptions, Room, RoomHost, Waypost } from '../index.ts'
import type { HandleKind } from './handle-kind.ts'
import type { HandleStatus, Pending } from './types.ts'
import { useValue } from './use-events.ts'
import { useHandle } from './use-handle.ts'

type Joiner = Pick<Waypost, 'join'>

/**
 * The promise that `connect()` returns has a `join` method of its own, whose timeout
 * includes the wait for the client.
 */
function canJoinEarly(promise: Promise<Joiner>): promise is Promise<Joiner> & Joiner {
  return 'join' in promise
}

/** Tells `useHandle` how to join a room, when to render again, and what its status is. */
const roomKind: HandleKind<Joiner, string, JoinOptions<Fields>, Room<Fields>, unknown> = {
  open: (waypost, name, options) => waypost.join<Fields>(name, options),
  async openEarly(connecting, name, options) {
    const joiner = canJoinEarly(connecting) ? connecting : await connecting
    return joiner.join<Fields>(name, options)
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
  return useHandle(roomKind, waypost, name, options)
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
