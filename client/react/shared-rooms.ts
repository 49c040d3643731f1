// Rooms that several components use. A room is left when the last of them is gone.

import type { Fields, JoinOptions, Room, Waypost } from '../index.ts'

export type ClientOrPromise = Waypost | Promise<Waypost>

interface SharedRoom {
  readonly name: string
  readonly room: Promise<Room<never>>
  readonly password: string | undefined
  users: number
  /** Set when the last component is gone. */
  leaving?: Promise<void>
}

const shared = new WeakMap<ClientOrPromise, Set<SharedRoom>>()

/** A component that changes the password leaves its old room in a timer. The new join waits for that. */
async function whenLeft(earlier: readonly SharedRoom[]): Promise<void> {
  if (earlier.length > 0) await new Promise((resolve) => setTimeout(resolve))
  await Promise.all(earlier.map(({ leaving }) => leaving))
}

/**
 * Joins a room, or shares it with others who did. Calls `show` with the room when it is joined and when its state changes, or with the
 * error. Returns a function that leaves it.
 */
export function enterRoom<Presence extends object = Fields>(
  waypost: ClientOrPromise,
  name: string,
  options: JoinOptions<Presence> | undefined,
  show: (state: { readonly room?: Room<Presence>; readonly error?: unknown }) => void,
): () => void {
  const rooms = shared.get(waypost) ?? new Set<SharedRoom>()
  shared.set(waypost, rooms)
  const password = options?.password
  const named = [...rooms].filter((room) => room.name === name)
  const entry: SharedRoom = named.find((room) => room.password === password && room.users > 0) ?? {
    name,
    password,
    room: Promise.all([waypost, whenLeft(named)]).then(([client]) =>
      client.join(name, options as JoinOptions<never>),
    ),
    users: 0,
  }
  rooms.add(entry)
  entry.users++
  let isOver = false
  let unsubscribe = () => {}
  entry.room.then(
    (joined) => {
      const room = joined as unknown as Room<Presence>
      if (isOver) return
      unsubscribe = room.on('state', (_, error) => show(error === undefined ? { room } : { error }))
      show({ room })
    },
    (error: unknown) => {
      rooms.delete(entry) // The next component tries again.
      if (!isOver) show({ error })
    },
  )
  return () => {
    isOver = true
    unsubscribe()
    // In StrictMode, React removes each component once and mounts it again at once.
    setTimeout(() => {
      if (--entry.users > 0) return
      entry.leaving = entry.room
        .then((room) => room.close())
        .catch(() => {})
        .finally(() => rooms.delete(entry))
    })
  }
}
