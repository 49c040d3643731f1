// Implements `waypost.join()`. A joined room is two objects: an `ActiveRoom` for its connection,
// and a `RoomView` for what the application sees of it. Later calls with the same name share both.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { JOIN_WITHIN_MS } from '../../../protocol/core/room/client/limits.ts'
import { newCredentials } from '../../../protocol/core/room/key/credentials.ts'
import { makeHello } from '../../../protocol/core/session/handshake/hello.ts'
import type { Fields, JoinOptions, Room } from '../api.ts'
import { checkJoin } from '../base/check-join.ts'
import { mergePresence } from '../base/presence.ts'
import type { EarlyJoin } from '../edge/early-join.ts'
import type { ActiveRoom, ActiveRoomOptions } from './active-room.ts'
import { wrongPasswordError } from './password-errors.ts'
import { createRoomHandle } from './room-handle.ts'
import type { RoomRegistry } from './room-registry.ts'
import { RoomView, type ViewServices } from './room-view.ts'

/** What joining needs from the client (../client.ts). */
interface JoiningClient extends ViewServices {
  readonly isClosed: boolean
  readonly rooms: RoomRegistry
  makeRoom(name: string, options: ActiveRoomOptions): ActiveRoom
  registerHandle(room: Room<Fields>): void
}

export async function joinRoom(
  client: JoiningClient,
  name: string,
  options: JoinOptions<Fields> = {},
): Promise<Room<Fields>> {
  checkJoin(name, options)
  const { presence = {}, password, timeoutMs, signal } = options
  mergePresence({}, presence) // Rejects an invalid presence before we join.

  if (client.isClosed) {
    throw new WaypostError('closed', 'this Waypost is closed')
  }

  if (signal?.aborted) {
    throw new WaypostError('aborted', `joining '${name}' was aborted`, { cause: signal.reason })
  }

  // `connect().join()` may have begun an *early join* of this room while the core was loading. We
  // take it over, unless this call has a password, because an early join never has one.
  const earlyJoin = client.parts.earlyJoins?.take(name)
  if (password !== undefined) {
    earlyJoin?.abandon()
  }

  const existingView = client.rooms.views.get(name)
  const view = existingView ?? startJoining(client, name, { presence, password, earlyJoin })
  const room = view.active
  if (room.password !== password) {
    throw wrongPasswordError(name)
  }

  existingView?.updatePresence(presence)

  const handle = createRoomHandle(view, client)
  client.registerHandle(handle)

  // The signal ends the handle too, so the caller need not know whether the join has finished.
  const entering = room.wait(signal, timeoutMs ?? JOIN_WITHIN_MS)
  signal?.addEventListener('abort', handle.close, { signal: handle.signal })

  await entering.catch((error) => {
    void handle.close()
    throw error
  })

  return handle
}

interface FirstJoin {
  readonly presence: Fields
  readonly password: string | undefined
  readonly earlyJoin: EarlyJoin | undefined
}

function startJoining(client: JoiningClient, name: string, join: FirstJoin): RoomView {
  const { presence, password, earlyJoin } = join
  const { suite, identity } = client.parts

  // A feature may have joined this room for its own purposes, without a password or the means to
  // get the room's key. We leave that room, and join afresh.
  void client.rooms.byName.get(name)?.leave()

  // The credentials are what we present to the other members to get the room's key. An early join
  // that is still under way has already sent its own, so we must keep those.
  const ongoingJoin = earlyJoin?.isOver ? undefined : earlyJoin
  const credentials = ongoingJoin?.keyCredentials ?? newCredentials(suite, identity.key.preimage)
  const room = client.makeRoom(name, { credentials, password, earlyJoin })

  const view = new RoomView(room, client, presence)
  client.rooms.views.set(name, view)

  // Our first handshake message can travel with the join, unless members must prove a password.
  const hello = password === undefined ? (ongoingJoin?.hello ?? makeHello(suite)) : undefined
  room.start(view, hello)

  return view
}
