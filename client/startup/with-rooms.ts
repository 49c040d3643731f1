// Adds `room()` to a client. This file's static imports are all the code that a chat needs for its
// first message.

import type {
  BaseWaypost,
  ClientOptions,
  Fields,
  LoggedInWaypost,
  RoomOptions,
  Waypost,
} from '../core/api.ts'
import { openRoom } from '../rooms/open-room.ts'
import { getClientEarly } from '../runtime/client.ts'
import { getPeering } from '../runtime/peering.ts'
import { createClient as createBaseClient } from './create-client.ts'

/**
 * Creates a client, and returns it at once. You can open rooms and documents right away, in any
 * order. The client contacts the edge when something needs it, and keeps trying through outages. If
 * it is refused for good, it closes with the cause in `error`, together with all of its handles.
 *
 * On a server, the client does nothing until you await a `ready`, or make a call such as `send`. So
 * you can create it and open rooms in a module that a server renders. A Node program that only
 * listens must await a `ready`, or use `waypost/node`.
 *
 * @example
 * const waypost = createClient({ edge: '/edge', auth: '/api/waypost' })
 * const room = waypost.room('lobby')
 */
export function createClient(
  options: ClientOptions & Required<Pick<ClientOptions, 'auth'>>,
): Waypost<LoggedInWaypost>
export function createClient(options: ClientOptions): Waypost
export function createClient(options: ClientOptions): Waypost {
  return addRooms(createBaseClient(options))
}

export function addRooms(waypost: BaseWaypost): Waypost {
  const client = getClientEarly(waypost, 'createClient')
  const room = (name: string, options?: RoomOptions<Fields>) =>
    openRoom(client, getPeering(client), name, options)

  // `ready` resolves to this same object, which its type cannot know.
  return Object.assign(waypost, { room }) as Waypost
}
