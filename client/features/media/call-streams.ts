// Tracks the streams that both sides of one call share, and tells the application about them with
// the events `stream` and `blocked`.
//
// A call is between us and one endpoint. We may share several rooms with it, but each stream
// belongs to one. An event waits until the endpoint is in that room, and until the application
// listens for it.

import type { Fields } from '../../../protocol/core/base/declarations.ts'
import { decodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { ListedStream } from '../../../protocol/features/media/signals.ts'
import {
  type BaseWaypost,
  type Endpoint,
  type FeatureHost,
  getRooms,
  type Listeners,
  type OpenHandle,
  oncePer,
  type RoomAccess,
} from '../../host/index.ts'
import type { CallEvents } from './api.ts'
import type { Blockage } from './blockage.ts'

/** A client's open handles from `openCall()`, each with the name of its room. */
export const getCallHandles = oncePer(
  (_: BaseWaypost) => new Map<OpenHandle<CallEvents<Fields>>, string>(),
)

/** What the endpoint has said about one of its streams. */
interface StreamDetails {
  readonly id: string
  readonly room: string
  readonly metadata: unknown
}

interface RemoteStream {
  readonly stream: MediaStream
  readonly ended: PromiseWithResolvers<void>
  /** True once the `stream` event is on its way, unless it turns out to have no listener. */
  isAnnounced: boolean
}

export class CallStreams {
  readonly #endpoint: Endpoint
  readonly #host: FeatureHost
  /** The streams whose tracks have arrived, by id. */
  readonly #arrivedStreams = new Map<string, RemoteStream>()
  /** The streams that each side says it is sharing, whether or not they have arrived. */
  #theirStreams: readonly StreamDetails[] = []
  #ourStreams: readonly ListedStream[] = []
  /** The names of all rooms in which either side has ever shared a stream. */
  readonly #roomsEverUsed = new Set<string>()
  readonly #getBlockage: () => Blockage | undefined
  /** The rooms in which the application has been told about a blockage. */
  readonly #blockageRooms = new WeakMap<Blockage, Set<string>>()

  /** `getBlockage` returns why the call has had no network path for too long, if that is so. */
  constructor(endpoint: Endpoint, host: FeatureHost, getBlockage: () => Blockage | undefined) {
    this.#getBlockage = getBlockage
    this.#endpoint = endpoint
    this.#host = host
  }

  get ourStreams(): readonly ListedStream[] {
    return this.#ourStreams
  }

  /** True if either side is sharing a stream, whether or not it has arrived. */
  get hasStreams(): boolean {
    return this.#ourStreams.length + this.#theirStreams.length > 0
  }

  get isReceiving(): boolean {
    return this.#arrivedStreams.size > 0
  }

  /** True if the endpoint is in none of the rooms in which either side has shared a stream. */
  get hasLeft(): boolean {
    const isInAnyRoom = [...this.#roomsEverUsed].some((name) => this.#findSharedRoom(name))
    return this.#roomsEverUsed.size > 0 && !isInAnyRoom
  }

  setOurStreams(streams: readonly ListedStream[]): void {
    this.#ourStreams = streams
    this.#rememberRooms(streams)
  }

  /** Throws if the list is malformed. */
  setTheirStreams(streams: readonly ListedStream[]): void {
    this.#theirStreams = streams.map(({ id, room, metadata: encoded }) => {
      const [metadata] = decodeCbor(fromBase64url(encoded) ?? new Uint8Array())
      return { id, room, metadata }
    })

    this.#rememberRooms(streams)
  }

  /** Called for each track that arrives, and so several times for one stream. */
  addRemoteStream(stream: MediaStream): void {
    if (this.#arrivedStreams.has(stream.id)) {
      return
    }

    const remote = { stream, ended: Promise.withResolvers<void>(), isAnnounced: false }
    this.#arrivedStreams.set(stream.id, remote)
    stream.addEventListener('removetrack', () => {
      if (stream.getTracks().length === 0) {
        this.#arrivedStreams.delete(stream.id)
        remote.ended.resolve()
      }
    })

    this.emitPendingEvents()
  }

  /**
   * Emits the events that are due. Call it when members or listeners change, or a blockage begins.
   */
  emitPendingEvents(): void {
    this.#announceStreams()
    this.#announceBlockage()
  }

  /** Ends the endpoint's streams for the application. */
  close(): void {
    for (const { ended } of this.#arrivedStreams.values()) {
      ended.resolve()
    }

    this.#arrivedStreams.clear()
  }

  /** Emits `stream` once for each stream that has arrived and whose room is known. */
  #announceStreams(): void {
    for (const remote of this.#arrivedStreams.values()) {
      const details = this.#theirStreams.find(({ id }) => id === remote.stream.id)
      if (remote.isAnnounced || details === undefined) {
        continue
      }

      const room = this.#findSharedRoom(details.room)
      if (room === undefined) {
        continue
      }

      remote.isAnnounced = true
      const info = { ended: remote.ended.promise, metadata: details.metadata }

      // Unlike `emitAbout`, this requires the endpoint to have the right to send.
      room.emitFrom(this.#endpoint, (from) => {
        const results = this.#listenersIn(room).flatMap((listeners) =>
          listeners.emit('stream', remote.stream, { from, ...info }),
        )
        remote.isAnnounced = results.length > 0
      })
    }
  }

  /** Emits `blocked` once in each room in which either side is sharing a stream. */
  #announceBlockage(): void {
    const blockage = this.#getBlockage()
    if (blockage === undefined) {
      return
    }

    const announcedIn = this.#blockageRooms.get(blockage) ?? new Set()
    this.#blockageRooms.set(blockage, announcedIn)

    for (const { room: name } of [...this.#ourStreams, ...this.#theirStreams]) {
      const room = this.#findSharedRoom(name)
      if (room === undefined || announcedIn.has(name)) {
        continue
      }

      announcedIn.add(name)
      room.emitAbout(this.#endpoint, (peer) => {
        const results = this.#listenersIn(room).flatMap((listeners) =>
          listeners.emit('blocked', peer, blockage),
        )
        if (results.length === 0) {
          announcedIn.delete(name)
        }
      })
    }
  }

  #listenersIn(room: RoomAccess): Listeners<CallEvents<Fields>>[] {
    const handles = [...getCallHandles(this.#host.waypost)]
    return handles.filter(([, name]) => name === room.name).map(([{ listeners }]) => listeners)
  }

  #rememberRooms(streams: readonly ListedStream[]): void {
    for (const { room } of streams) {
      this.#roomsEverUsed.add(room)
    }
  }

  /** Returns the room with this name, if both the application and the endpoint are in it. */
  #findSharedRoom(name: string): RoomAccess | undefined {
    const room = getRooms(this.#host).get(name)
    const isMember = room?.members.some(
      ({ connectionId }) => connectionId === this.#endpoint.connectionId,
    )

    return isMember ? room : undefined
  }
}
