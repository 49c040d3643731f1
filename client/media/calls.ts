// Decides which endpoints receive which media streams. There is one call for each pair of endpoints that share a stream.

import {
  addressOf,
  belongsTo,
  type Endpoint,
  type FeatureHost,
  type RoomAccess,
  type To,
  watchNetwork,
} from '../core/index.ts'
import { Call } from './call.ts'

interface SharedStream {
  readonly room: RoomAccess
  readonly stream: MediaStream
  readonly to: To | undefined
}

export class Calls {
  readonly #host: FeatureHost
  readonly #shared = new Set<SharedStream>()
  /** The active calls, keyed by connection id. */
  readonly #calls = new Map<string, Call>()
  readonly #stopWatching: () => void

  constructor(host: FeatureHost) {
    this.#host = host
    this.#stopWatching = watchNetwork(() => {
      for (const call of this.#calls.values()) call.reconnect()
    })
    host.showStatus(() => [...this.#calls.values()].map(({ status }) => status))
    // Signals that we sent while the link was interrupted are lost.
    host.onPeer(({ connectionId }, isConnected) => {
      if (isConnected) this.#calls.get(connectionId)?.linkReturned()
    })
  }

  /** Returns a function that stops sharing the stream. */
  share(room: RoomAccess, stream: MediaStream, to: To | undefined): () => void {
    const shared = { room, stream, to }
    this.#shared.add(shared)
    this.membersChanged()
    return () => {
      this.#shared.delete(shared)
      this.membersChanged()
    }
  }

  get isActive(): boolean {
    return [...this.#calls.values()].some(({ isActive }) => isActive)
  }

  receive(from: Endpoint, bytes: Uint8Array): void {
    this.#call(from).receive(bytes)
  }

  /** Sends each member the streams that are meant for it, and ends the calls with members who have left. */
  membersChanged(): void {
    const streams = new Map<
      string,
      { readonly endpoint: Endpoint; readonly rooms: Map<MediaStream, string> }
    >()
    for (const { room, stream, to } of this.#shared) {
      for (const endpoint of room.members) {
        if (to !== undefined && !isTo(endpoint, to)) continue
        const known = streams.get(endpoint.connectionId) ?? { endpoint, rooms: new Map() }
        streams.set(endpoint.connectionId, known)
        known.rooms.set(stream, room.name)
      }
    }
    for (const { endpoint, rooms } of streams.values()) this.#call(endpoint).send(rooms, streams.size)
    for (const [connectionId, call] of this.#calls) {
      if (!streams.has(connectionId)) call.send(new Map(), streams.size)
      if (call.hasLeft) this.#end(connectionId, call)
      else call.announce()
    }
  }

  close(): void {
    this.#stopWatching()
    for (const [connectionId, call] of this.#calls) this.#end(connectionId, call)
  }

  #call(endpoint: Endpoint): Call {
    const call = this.#calls.get(endpoint.connectionId) ?? new Call(endpoint, this.#host)
    this.#calls.set(endpoint.connectionId, call)
    return call
  }

  #end(connectionId: string, call: Call): void {
    this.#calls.delete(connectionId)
    call.close()
  }
}

function isTo(endpoint: Endpoint, to: To): boolean {
  const { connectionId = endpoint.connectionId } = addressOf(to)
  return connectionId === endpoint.connectionId && belongsTo(endpoint, to)
}
