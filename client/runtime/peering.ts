// A client's *peering* is all that connects it to other peers: its rooms, the links to their
// members, and the streams on those links. This class owns them, and routes what arrives over a
// link.
//
// A client has none until the application or a feature first needs a room or a link. The client
// (client.ts) imports only this file's types, so a page without either does not load this code.

import type { DropReason } from '../../protocol/core/base/drops.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { tryDecode } from '../../protocol/core/base/formats/basic-codecs.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import type { Lane } from '../../protocol/core/link/frames.ts'
import { LATE_ATTEMPT_MS } from '../../protocol/core/reconnecting-socket/limits.ts'
import { encodeAbsenceNotice } from '../../protocol/core/wire/feature-absence.ts'
import {
  SERVICE_EXTRA_SIGNAL,
  SERVICE_FEATURE,
  SERVICE_FEATURE_ABSENT,
  SERVICE_FEATURE_EXPECTED,
  SERVICE_ROOM,
} from '../../protocol/core/wire/frame-registry.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import { ROOM_MESSAGE } from '../../protocol/rooms/delivery/frames.ts'
import type { Contact, Via } from '../core/api.ts'
import { nowMs } from '../core/base/clock.ts'
import type { Endpoint } from '../core/base/endpoint.ts'
import type { FailureDisplay } from '../core/base/lazy-code.ts'
import { watchFreeze, watchNetwork, watchPageHide } from '../core/base/platform.ts'
import type { ClientReport } from '../core/base/status-report.ts'
import type { Channels } from '../core/channels/channels.ts'
import type { ClientStreams, StreamHandler } from '../core/channels/client-streams.ts'
import { loadStreams } from '../core/channels/lazy-modules.ts'
import { NO_ROOM, type ReceivedMessage, rejectAndCount } from '../core/channels/messages.ts'
import type { ClientParts } from '../core/client-parts.ts'
import type { ClientFeatures, Monitor, Tracer } from '../core/extensions.ts'
import type { Handling } from '../core/link/handling.ts'
import { Links, type LinksListener } from '../core/link/links.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { PeerStream } from '../core/streams/stream.ts'
import type { AppRoom } from '../rooms/app-room.ts'
import { RoomConnection, type RoomConnectionOptions } from '../rooms/room-connection.ts'

/** What the peering needs from its client, which documents these. */
interface PeeringClient {
  readonly parts: ClientParts
  readonly features: ClientFeatures | undefined
  readonly channels: Channels<Contact>
  readonly streamHandlers: ReadonlyMap<string, StreamHandler>
  readonly blocked: ReadonlySet<string>
  readonly shared: FailureDisplay
  readonly isClosed: boolean
  readonly closedError: WaypostError | undefined
  ensurePeering(create: () => Peering): Peering
  dropped(reason: DropReason): void
  statusChanged(): void
  startVerifying(): void
  decodeOrReject(
    from: Endpoint,
    bytes: Uint8Array,
    via: Via,
    handling: Handling,
  ): ReceivedMessage | undefined
  receiveOnChannel(message: ReceivedMessage, data: Uint8Array): void
}

/** Returns the client's peering, which the first call creates. */
export function getPeering(client: PeeringClient): Peering {
  return client.ensurePeering(() => new Peering(client))
}

export class Peering implements LinksListener {
  /** The application's open rooms by name, including those that wait for the client to be ready. */
  readonly rooms = new Map<string, AppRoom>()
  /** The connections to rooms, including those of features and those that we are leaving. */
  readonly connections = new Set<RoomConnection>()
  readonly dropped: PeeringClient['dropped']

  // The reports to the edge set these when they start, and when they start to include traces.
  monitor: Monitor<RoomConnection> | undefined
  tracer: Tracer | undefined

  readonly #client: PeeringClient
  #links: Links | undefined
  #streams: ClientStreams | undefined
  #stopWatching: readonly (() => void)[] = []
  #roomLeftAtMs = Number.NEGATIVE_INFINITY
  #lastUpdateNumber = 0
  #lastStay = 0

  constructor(client: PeeringClient) {
    this.#client = client
    this.dropped = client.dropped
  }

  get parts(): ClientParts {
    return this.#client.parts
  }

  get features(): ClientFeatures | undefined {
    return this.#client.features
  }

  /** A room can be opened before the client has its identity, which the links need. */
  get links(): Links {
    this.#links ??= this.#startLinks()
    return this.#links
  }

  /** Undefined until either side opens the first stream. */
  get streams(): ClientStreams | undefined {
    return this.#streams
  }

  #startLinks(): Links {
    const { parts, blocked, isClosed } = this.#client

    if (!isClosed) {
      this.#stopWatching = [
        watchNetwork(() => {
          this.#dispatchToAllRooms('networkChanged')
          this.links.networkChanged()
        }),
        watchPageHide(() => {
          this.monitor?.beforeLeaving()
          this.#dispatchToAllRooms('pageHidden')
        }),
        watchFreeze(() => this.#dispatchToAllRooms('pageFrozen')),
        parts.edges.events.add('moved', () => this.#dispatchToAllRooms('edgeSwitched')),
      ]
    }

    return new Links(parts, this, blocked)
  }

  /** Numbers our presence updates and unreliable frames, across all rooms and visits. */
  nextUpdateNumber(): number {
    return ++this.#lastUpdateNumber
  }

  nextStay(): number {
    return ++this.#lastStay
  }

  // ---- rooms ------------------------------------------------------------------------------------

  get joinedRooms(): AppRoom[] {
    return [...this.rooms.values()].filter(({ hasConnection }) => hasConnection)
  }

  /** Finds one of the `joinedRooms`. */
  findRoom(name: string): AppRoom | undefined {
    const room = this.rooms.get(name)
    return room?.hasConnection ? room : undefined
  }

  /** Finds the current connection to a room, whether the application or a feature has joined it. */
  findConnection(name: string): RoomConnection | undefined {
    return [...this.connections].find((each) => each.isCurrent && each.name === name)
  }

  /** Creates the current connection to a room, without starting it. */
  createConnection(name: string, options?: RoomConnectionOptions): RoomConnection {
    // We may still be leaving this room. Or a feature has joined it for its own purposes, without a
    // password or the means to get the room's key, so that the application must join afresh.
    void this.findConnection(name)?.leave()
    for (const earlier of this.connections) {
      if (earlier.name === name) {
        earlier.markReplaced()
      }
    }

    const connection = new RoomConnection(name, this, options)

    // If we have recently left a room, a delayed connection attempt for it may still reach the
    // edge, which would then close the new socket as superseded. Tell the connection to expect
    // that.
    if (nowMs() < this.#roomLeftAtMs + LATE_ATTEMPT_MS) {
      connection.dispatch({ kind: 'socketAbandoned' })
    }

    return connection
  }

  onRoomLeft(): void {
    this.#roomLeftAtMs = nowMs()
    this.#client.statusChanged()
  }

  /** Takes away a member's rights if its key is not that of the user whom the edge has named. */
  verifyMember(room: RoomConnection, member: KnownMember): void {
    // A client downloads the code for this at its start only if it may have a user itself. But an
    // edge with an `authorize` hook can name users to any client.
    if (member.access?.userId !== undefined) {
      this.#client.startVerifying()
    }

    this.features?.verifyMember(room, member)
  }

  /**
   * After `edgeSwitched`, the client rejoins its rooms at the new edge, but keeps its direct
   * connections.
   */
  #dispatchToAllRooms(kind: 'networkChanged' | 'pageHidden' | 'pageFrozen' | 'edgeSwitched'): void {
    for (const connection of this.connections) {
      connection.dispatch({ kind })
    }
  }

  // ---- receiving --------------------------------------------------------------------------------
  //
  // Each message comes with a `Handling`, through which we `accept` or `reject` it, and `finish`
  // it once the sender may send more. It goes to a room, to the client's channels, or to a feature.

  receive(
    from: PeerLink,
    lane: Lane | undefined,
    bytes: Uint8Array,
    via: Via,
    handling: Handling,
  ): void {
    switch (lane) {
      case 'service':
        return this.#routeServiceMessage(from, bytes, via, handling)

      case 'broadcasts':
        return this.#routeRoomMessage(from, bytes, via, handling)

      case 'streams':
        return this.#receiveStreamData(from, bytes, handling)

      default:
        return this.#routeMessage(from, bytes, via, handling)
    }
  }

  /**
   * Routes a message of the application, or a datagram. A link does not tell whose datagram it is,
   * so those of features arrive here too.
   */
  #routeMessage(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    const isFeatureDatagram = bytes[0] === SERVICE_FEATURE
    if (isFeatureDatagram) {
      this.features?.peers.receive(from, bytes)
      return handling.finish()
    }

    const message = this.#client.decodeOrReject(from, bytes, via, handling)
    if (message === undefined) {
      return
    }

    if (message.room !== NO_ROOM) {
      return this.#routeToRoom(message)
    }

    // The application hears only from peers with which it has shared a room.
    const hasSharedRoom = from.isVisible
    if (hasSharedRoom) {
      this.#client.receiveOnChannel(message, bytes)
    } else if (this.features !== undefined) {
      // A feature has opened this link, and the sender may be about to join one of our rooms.
      this.features.holdUntilJoined(from, bytes, via, handling)
    } else {
      rejectAndCount(this, message, 'unwanted')
    }
  }

  #routeToRoom(message: ReceivedMessage): void {
    const room = this.findRoom(message.room)
    if (room === undefined) {
      // It is we who are not in the room, so this must not count as the sender's `not-a-member`.
      this.dropped('wrong-room')
      message.handling.reject('not-in-room')
    } else {
      room.transport.receiveMessage(message)
    }
  }

  /** Routes one of the client's own reliable messages by its first byte. */
  #routeServiceMessage(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    if (bytes[0] === SERVICE_ROOM) {
      return this.#routeRoomMessage(from, bytes.subarray(1), via, handling)
    }

    // Finishing first lets the sender go on even if a feature throws.
    handling.finish()

    switch (bytes[0]) {
      case SERVICE_FEATURE:
        return void this.features?.peers.receive(from, bytes)

      case SERVICE_FEATURE_EXPECTED:
        return this.#deliverOrReportAbsence(from, bytes.subarray(1))

      case SERVICE_FEATURE_ABSENT:
        return this.features?.peers.receiveAbsenceNotice(from, bytes.subarray(1))

      case SERVICE_EXTRA_SIGNAL:
        return this.streams?.receiveSignal(from, bytes.subarray(1))

      default:
        return this.dropped('malformed')
    }
  }

  /** Passes a message to its feature. Unless that will answer, we notify the waiting sender. */
  #deliverOrReportAbsence(from: PeerLink, message: Uint8Array): void {
    const isPresent = this.features?.peers.receive(from, message)
    if (!isPresent) {
      from
        .send('service', encodeAbsenceNotice(message), { share: 'live', isAnswer: true })
        .catch(this.parts.failures.reporter('answering a feature'))
    }
  }

  /** Routes a broadcast's frame, or a message about a room's keys or lost broadcasts. */
  #routeRoomMessage(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    const message = tryDecode(ROOM_MESSAGE, bytes)
    if (message === undefined) {
      return rejectAndCount(this, { handling }, 'invalid')
    }

    // Unlike `findRoom`, this finds a room that we are leaving, whose members may need our key.
    const newest = [...this.connections].findLast(
      ({ appRoom, name }) => appRoom && name === message.room,
    )
    const room = newest?.appRoom as AppRoom | undefined
    if (room === undefined) {
      this.dropped('wrong-room')
      return handling.reject('not-in-room')
    }

    room.transport.receiveRoomMessage({ ...message, from, size: bytes.length, via, handling })
  }

  #receiveStreamData(from: PeerLink, bytes: Uint8Array, handling: Handling): void {
    const finish = () => handling.finish()

    // If the client closes before the streams' code has loaded, we only call `finish`.
    void this.#loadStreams().then((streams) => {
      finish() // From here on, the streams' own flow control applies.
      streams.receive(from, bytes)
    }, finish)
  }

  // ---- streams ----------------------------------------------------------------------------------

  /** Takes the class, so that a page loads it only once it needs streams. */
  ensureStreams(Streams: typeof ClientStreams): ClientStreams {
    const { channels, streamHandlers } = this.#client
    const { parts, links, dropped } = this
    const findRoom = (name: string) => this.findRoom(name)

    this.#streams ??= new Streams({ parts, links, channels, streamHandlers, dropped, findRoom })
    return this.#streams
  }

  async openStream(endpoint: Endpoint): Promise<PeerStream> {
    const streams = await this.#loadStreams()
    return streams.openForChannel(endpoint)
  }

  /**
   * All calls wait for the same promise, so that messages stay in order while the code loads.
   * Rejects only if the client has closed.
   */
  readonly #loadStreams = lazy(async () => {
    // A stream's message may be waiting for this code, and dropping it would corrupt every stream
    // on its link. So we retry the download for as long as the client is open.
    const code = await loadStreams({
      retryWhile: () => !this.#client.isClosed,
      shownOn: this.#client.shared,
    })
    if (this.#client.closedError) {
      throw this.#client.closedError
    }

    return this.ensureStreams(code.ClientStreams)
  })

  // ---- links ------------------------------------------------------------------------------------

  linkChanged(link: PeerLink): void {
    this.streams?.pathChanged(link)
    this.features?.pathChanged(link)
    this.monitor?.pathChanged(link)

    for (const room of this.rooms.values()) {
      room.linkChanged(link.connectionId)
    }

    this.#client.statusChanged()
  }

  /** Called when a link has closed for good, which fails the streams and requests that used it. */
  linkEnded(link: PeerLink): void {
    this.streams?.linkEnded(link)
    this.#client.channels.requests.endpointLeft(link)
  }

  /** Called when the application has blocked or unblocked a peer. */
  blockChanged(peerId: string): void {
    // A blocked peer gets no direct connection. After unblocking, there is none to close, but this
    // resets the negotiation, so that the next attempt starts afresh.
    for (const link of this.links.all.values()) {
      if (link.id === peerId) {
        link.closeDirect()
      }
    }

    for (const room of this.joinedRooms) {
      room.refilter()
    }
  }

  // ---- the status and closing -------------------------------------------------------------------

  get report(): Pick<ClientReport, 'turn' | 'rooms' | 'links'> {
    const { links, joinedRooms, streams } = this

    return {
      turn: links.direct?.servers.status,
      rooms: joinedRooms.map(({ name, connection }) => ({
        name,
        state: connection.state,
        peers: connection.members.length,
        waitingBytes: connection.machine.outgoing.waitingBytes,
      })),
      links: [...links.all.values()]
        .filter(({ isVisible, isReachable }) => isVisible || isReachable)
        .map((link) => ({ ...link.status, streams: streams?.count(link) ?? 0 })),
    }
  }

  /**
   * Ends the streams, and leaves all rooms. `error` is the failure that closes the client, if any.
   */
  leaveAll(error: WaypostError | undefined): Promise<unknown> {
    for (const stop of this.#stopWatching) {
      stop()
    }

    // The rooms keep their sockets open until the peers have learnt that our streams have ended.
    const streamsClosed = this.streams?.close()
    for (const room of this.rooms.values()) {
      void room.close(streamsClosed, error)
    }

    const leaving = [...this.connections].map((connection) => connection.leave(streamsClosed))
    return Promise.all([streamsClosed, ...leaving])
  }
}
