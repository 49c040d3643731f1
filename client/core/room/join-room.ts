// Implements `waypost.join()`. The first call for a name creates an `ActiveRoom`, which holds the
// connection, and a `RoomView`, which holds what the application sees. Later calls share both. Each
// call returns a *handle* of its own, the public `Room`, and closing the last one leaves the room.

import { encode } from '../../../protocol/core/base/basic-codecs.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { JOIN_WITHIN_MS } from '../../../protocol/core/room/client/limits.ts'
import { ROOM_CREDENTIALS } from '../../../protocol/core/room/delivery/frames.ts'
import type { Fields, JoinOptions, Room } from '../api.ts'
import { checkJoin } from '../base/check-join.ts'
import { checkPresence } from '../base/presence.ts'
import type { ActiveRoom, ActiveRoomOptions } from './active-room.ts'
import { createRoomHandle } from './room-handle.ts'
import type { RoomRegistry } from './room-registry.ts'
import { RoomView, type ViewServices } from './room-view.ts'

/** What joining needs from the client (../client.ts). */
interface JoiningClient extends ViewServices {
  readonly closedError: WaypostError | undefined
  readonly rooms: RoomRegistry
  /** Returns a number that is higher than that of any earlier join. */
  nextStay(): number
  makeRoom(name: string, options: ActiveRoomOptions): ActiveRoom
  registerHandle(handle: Room<Fields>): void
}

export async function joinRoom(
  client: JoiningClient,
  name: string,
  options: JoinOptions<Fields> = {},
): Promise<Room<Fields>> {
  checkJoin(name, options)
  const { presence = {}, password, timeoutMs, signal } = options
  checkPresence(presence)

  if (client.closedError) {
    throw client.closedError
  }

  if (signal?.aborted) {
    throw new WaypostError('aborted', `joining '${name}' was aborted`, { cause: signal.reason })
  }

  const existingView = client.rooms.views.get(name)
  const view = existingView ?? startJoining(client, name, presence, password)
  const { activeRoom } = view

  // Links and features refer to a room by its name alone, so we can be in only one of each name.
  if (activeRoom.password !== password) {
    throw new TypeError(`join: already in '${name}' with another password; close that room first`)
  }

  existingView?.updatePresence(presence)

  const handle = createRoomHandle(view, client)
  client.registerHandle(handle)

  // The wait listens to the signal first, so that an abort rejects this call with `aborted`.
  const joining = activeRoom.waitUntilJoined(signal, timeoutMs ?? JOIN_WITHIN_MS)

  // The signal closes the handle too, so the caller need not know whether the join has finished.
  const untilHandleCloses = { signal: handle.signal }
  signal?.addEventListener('abort', handle.close, untilHandleCloses)

  try {
    await joining
    return handle
  } catch (error) {
    void handle.close()
    throw error
  }
}

function startJoining(
  client: JoiningClient,
  name: string,
  presence: Fields,
  password: string | undefined,
): RoomView {
  // A feature may have joined this room for its own purposes, without a password or the means to
  // get the room's key. We leave that room, and join afresh.
  void client.rooms.byName.get(name)?.leave()

  const stay = client.nextStay()
  const { credentials: endpoint } = client.parts.identity.connectionKey
  const credentials = encode(ROOM_CREDENTIALS, { endpoint, stay, passwordProof: NO_BYTES })

  const activeRoom = client.makeRoom(name, { credentials, password })
  const view = new RoomView(activeRoom, client, presence, stay)
  client.rooms.views.set(name, view)

  activeRoom.start(view)
  return view
}
