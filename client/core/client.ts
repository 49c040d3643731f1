// The client behind the object that `connect()` returns. It owns the rooms, the links to peers and
// the channels outside rooms, passes their events on to each other, and closes them in order.
//
// Applications see only `api`. *Features* are the optional parts, such as mail and documents, and
// reach the client through host/feature-host.ts. A *link* is the connection to one *endpoint* of a
// peer, such as a browser tab.

import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type Lazy, lazy } from '../../protocol/core/base/promises.ts'
import { LATE_ATTEMPT_MS } from '../../protocol/core/reconnecting-socket/limits.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import type {
  ChannelOptions,
  ClientEvents,
  Contact,
  Fields,
  JoinOptions,
  Room,
  SignOutOptions,
  Via,
  Waypost,
} from './api.ts'
import { nowMs } from './base/clock.ts'
import { Listeners } from './base/listeners.ts'
import { oncePerMicrotask } from './base/machine-runner.ts'
import { type FeatureName, missingFeatureError } from './base/missing-feature.ts'
import { watchNetwork, watchPageHide } from './base/page-events.ts'
import type { Endpoint } from './base/types.ts'
import { Channels } from './channels/channels.ts'
import type { ClientStreams, StreamHandler } from './channels/client-streams.ts'
import { loadStreams } from './channels/lazy-modules.ts'
import type { ClientParts } from './client-parts.ts'
import { ClientSender } from './client-sender.ts'
import { foreignIdentityError } from './edge/socket-error.ts'
import type { ClientFeatures, Monitor, Tracer } from './extensions.ts'
import { routeMessage, routeServiceMessage } from './incoming.ts'
import type { Handling } from './link/handling.ts'
import { Links, type LinksListener } from './link/links.ts'
import type { PeerLink } from './link/peer-link.ts'
import { ActiveRoom, type ActiveRoomOptions, type ActiveRoomOwner } from './room/active-room.ts'
import { setBlockedAndSave } from './room/blocked-peers.ts'
import { joinRoom } from './room/join-room.ts'
import type { RoomConnection } from './room/room-connection.ts'
import type { RoomView } from './room/room-view.ts'
import { buildStatus } from './status.ts'
import type { PeerStream } from './streams/stream.ts'

/** The core imports no feature, so `connect()` supplies this. */
export interface FeatureSetup {
  /** The names of the features that the application has chosen. */
  readonly chosen: readonly string[]
  /** Loads and opens the checks of users and their keys. */
  openUsers(waypost: Waypost): Promise<void>
}

const clients = new WeakMap<object, WaypostClient>()

/** Returns the client behind an object that `connect()` or `join()` returned. */
export function getClient(waypost: object): WaypostClient {
  const client = clients.get(waypost)
  if (client === undefined) {
    throw new TypeError('expected a client returned by `await connect()`')
  }

  return client
}

export class WaypostClient implements ActiveRoomOwner, LinksListener {
  readonly api: Waypost
  readonly parts: ClientParts
  readonly links: Links
  /** The rooms that the application and features share, by name. */
  readonly rooms = new Map<string, ActiveRoom>()
  /** All rooms that have not ended, including those that we are leaving. */
  readonly allRooms = new Set<ActiveRoom>()
  readonly drops = new DropCounts()
  /** The features that receive streams, by the streams' label. */
  readonly streamHandlers = new Map<string, StreamHandler>()
  /** Undefined until either side opens the first stream. */
  streams: ClientStreams | undefined
  /** host/feature-registry.ts sets this when the first feature opens. */
  features: ClientFeatures | undefined
  /** host/report-source.ts sets this when the reports start. */
  monitor: Monitor | undefined
  /** host/report-source.ts sets this if the reports have loaded the code for traces. */
  roomTracer: Tracer | undefined
  /** Numbers our presence updates and unreliable frames, across all rooms and joins. */
  updateCounter = 0
  /** The application's side of each room that it has joined, by name. */
  readonly views = new Map<string, RoomView>()
  /** The client's own channels, which belong to no room. */
  readonly channels: Channels<Contact>
  readonly sender: ClientSender
  readonly listeners = new Listeners<ClientEvents>('waypost', ['status', 'keychange', 'close'])
  /** The rooms that we are leaving, each with the promise that its last messages are delivered. */
  readonly #leaving = new Map<ActiveRoom, Promise<void>>()
  readonly #featureNames: readonly string[]
  readonly #openUsers: Lazy<void>
  readonly #stopWatching: readonly (() => void)[]
  /** When we last left a room, or failed to join one. */
  #lastRoomEndedAtMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(parts: ClientParts, setup: FeatureSetup) {
    this.parts = parts
    this.sender = new ClientSender(this)
    this.channels = new Channels(this.sender)
    this.links = new Links(parts, this)
    this.#featureNames = setup.chosen
    this.#openUsers = lazy(async () => {
      await setup.openUsers(this.api)
      this.features?.checkUsers()
    })

    this.#stopWatching = [
      watchNetwork(() => {
        this.#notifyRooms('networkChanged')
        this.links.networkChanged()
      }),
      watchPageHide(() => this.#notifyRooms('pageHidden')),
    ]

    parts.edges.events.add('moved', () => this.#notifyRooms('moved'))
    parts.edges.events.add('online', this.#scheduleStatusEvent)
    parts.edges.events.add('wrongUser', () => this.close(foreignIdentityError()))

    if (parts.tokens) {
      parts.tokens.onChange = this.#scheduleStatusEvent
    }

    this.api = this.#createApi()
    clients.set(this.api, this)
  }

  #createApi(): Waypost {
    const { id, connectionId } = this.parts.identity
    const close = () => this.close()

    return {
      id,
      userId: undefined,
      connectionId,
      join: (name: string, options?: JoinOptions<Fields>) => joinRoom(this, name, options),
      // The cast is needed because `open` is typed for rooms. The client's channels have no handle
      // in between, so the promise from their `send()` also carries the message's id.
      channel: (name: string, options?: ChannelOptions<never>) =>
        this.channels.open(name, options) as never,
      block: (peer, isBlocked = true) => setBlockedAndSave(this, peer, isBlocked),
      signOut: (options) => this.#signOut(options),
      status: () => buildStatus(this),
      on: (event, listener) => this.listeners.add(event, listener),
      close,
      [Symbol.asyncDispose]: close,
    } as Waypost
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /** Number of the application's reliable messages that have not been delivered yet. */
  get unsent(): number {
    let count = this.channels.sender.unsent + (this.features?.extensions.messageRouter?.unsent ?? 0)
    for (const view of this.views.values()) {
      count += view.channels.sender.unsent
    }

    return count
  }

  dropped = (reason: DropReason): void => this.drops.count(reason)

  readonly #scheduleStatusEvent = oncePerMicrotask(() => {
    if (this.listeners.has('status')) {
      this.listeners.emit('status', buildStatus(this))
    }
  })

  hasFeature(feature: FeatureName): boolean {
    return this.#featureNames.includes(feature)
  }

  /** `what` names the call or the option that needs the feature. */
  requireFeature(feature: FeatureName, what: string): void {
    if (!this.hasFeature(feature)) {
      throw missingFeatureError(what, feature)
    }
  }

  /** Checks that a member's key belongs to the user that the edge has named for it. */
  checkUser(room: RoomConnection, member: KnownMember): void {
    // `connect()` loads the checks of users only if this client may have a user itself. An edge
    // with an `authorize` hook can name users to any client, so we also load them on demand here.
    if (member.access?.userId !== undefined) {
      this.#openUsers().catch(this.parts.failures.reporter('loading the checks of users'))
    }

    this.features?.checkUser(room, member)
  }

  // ---- rooms ------------------------------------------------------------------------------------

  /** Lets `getClient` find this client by one of its rooms. */
  addHandle(room: Room<Fields>): void {
    clients.set(room, this)
  }

  /**
   * Creates a room without starting to join it. It replaces one of that name that we are leaving.
   */
  makeRoom(name: string, options?: ActiveRoomOptions): ActiveRoom {
    for (const earlier of this.#leaving.keys()) {
      if (earlier.name === name) {
        earlier.markReplaced()
      }
    }

    const room = new ActiveRoom(name, this, options)
    this.rooms.set(name, room)

    // If we have recently left a room, a delayed connection attempt for it may still reach the
    // edge, which would then close the new socket as superseded. Tell the connection to expect
    // that.
    if (nowMs() < this.#lastRoomEndedAtMs + LATE_ATTEMPT_MS) {
      room.connection.dispatch({ kind: 'preceded' })
    }

    return room
  }

  roomLeft(room: ActiveRoom, leaving: Promise<void>): void {
    this.#leaving.set(room, leaving)
    void leaving.then(() => this.#leaving.delete(room))
    this.#forgetRoom(room)
  }

  roomEnded(room: ActiveRoom): void {
    this.allRooms.delete(room)
    this.#forgetRoom(room)
  }

  #forgetRoom(room: ActiveRoom): void {
    if (this.rooms.get(room.name) !== room) {
      // This instance was never listed under its name, or a later join has taken its place.
      return
    }

    this.#lastRoomEndedAtMs = nowMs()
    this.rooms.delete(room.name)
    this.views.delete(room.name)
    this.#scheduleStatusEvent()
  }

  // ---- receiving --------------------------------------------------------------------------------

  receive(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    routeMessage(this, from, bytes, via, handling)
  }

  receiveService(
    from: PeerLink,
    lane: 'streams' | 'service',
    bytes: Uint8Array,
    finish: () => void,
  ): void {
    if (lane === 'service') {
      return routeServiceMessage(this, from, bytes, finish)
    }

    void this.#openStreams().then((streams) => {
      finish() // From here on, the streams' own flow control applies.
      streams.receive(from, bytes)
    }, finish)
  }

  // ---- streams ----------------------------------------------------------------------------------

  async openStream(endpoint: Endpoint): Promise<PeerStream> {
    const streams = await this.#openStreams()
    return streams.openForChannel(endpoint)
  }

  /**
   * All calls wait for the same promise, so that messages stay in order while the code loads.
   * Rejects only if the client has closed.
   */
  readonly #openStreams = lazy(async () => {
    // A stream's message may be waiting for this code, and dropping it would corrupt every stream
    // on its link. So we retry the download for as long as the client is open.
    const code = await loadStreams({ retryWhile: () => !this.#isClosed }).catch(() => undefined)
    if (code === undefined || this.#isClosed) {
      throw new WaypostError('closed', 'this Waypost is closed')
    }

    this.streams ??= new code.ClientStreams(this)
    return this.streams
  })

  // ---- links ------------------------------------------------------------------------------------

  /** Called when a link has switched between direct and relayed, or has gained or lost its path. */
  pathChanged(link: PeerLink): void {
    this.streams?.linkChanged(link)
    this.features?.linkChanged(link)
    this.monitor?.linkChanged(link)

    for (const view of this.views.values()) {
      view.tracker.pathChanged(link.connectionId)
    }

    this.#scheduleStatusEvent()

    // The endpoint is in none of our rooms, and its last path has now closed too.
    if (!link.isReachable && !link.isInRoom) {
      this.endpointLeft(link)
    }
  }

  directChanged({ connectionId }: PeerLink): void {
    for (const view of this.views.values()) {
      view.tracker.linkChanged(connectionId)
    }
  }

  endpointLeft({ id }: PeerLink): void {
    this.features?.extensions.messageRouter?.peerLeft(id)
  }

  linkEnded(link: PeerLink): void {
    this.streams?.linkEnded(link)
    this.channels.endpointLeft(link)
  }

  /**
   * `moved` means that the client has switched edges. The client then rejoins its rooms at the new
   * edge, but keeps its direct connections.
   */
  #notifyRooms(kind: 'networkChanged' | 'pageHidden' | 'moved'): void {
    for (const { connection } of this.allRooms) {
      connection.dispatch({ kind })
    }
  }

  // ---- closing ----------------------------------------------------------------------------------

  #signOut(options: SignOutOptions | undefined): Promise<void> {
    const { lifecycle } = this.parts
    if (lifecycle !== undefined) {
      return lifecycle.signOut(this, options)
    }

    // An ephemeral identity has nothing stored, so closing the client is enough.
    return this.close().catch((error) => {
      if (!options?.discardUnsent) {
        throw error
      }
    })
  }

  /**
   * Closes the client. It waits up to a second for our last messages to be delivered before it
   * leaves each room.
   */
  async close(reason?: WaypostError): Promise<void> {
    if (this.#isClosed) {
      return
    }

    const error = this.parts.login?.explain(reason) ?? reason
    this.#isClosed = true
    this.parts.failures.close()

    for (const stop of this.#stopWatching) {
      stop()
    }

    this.features?.abort(error)

    // Rooms stop receiving now, but keep their sockets open until the peers have been notified that
    // our streams have ended.
    const streamsClosed = this.streams?.close()
    for (const view of this.views.values()) {
      void view.close(streamsClosed, error)
    }

    for (const room of this.allRooms) {
      void room.leave(streamsClosed)
    }

    await Promise.all([streamsClosed, ...this.#leaving.values()])

    // If a feature cannot save its work, we release everything before we report that.
    const saved = this.features?.close()
    await Promise.allSettled([saved])

    this.parts.edges.close()
    this.channels.close(new WaypostError('closed', 'this Waypost is closed', { cause: error }))
    this.links.close()

    // Passing `identity-conflict` to `release` marks the stored identity as outdated, so that the
    // next `connect()` replaces it and keeps its data. If the identity already belongs to a user,
    // however, the conflict means that someone else has signed in, who must not inherit that data.
    const isOtherUser = error?.code === 'identity-conflict' && Boolean(this.api.userId)
    await this.parts.release(isOtherUser ? undefined : error)

    this.listeners.emit('close', error)
    await saved
  }
}
