// The client behind the object that `connect()` returns. It owns the rooms, the links to peers and
// the channels outside rooms, passes their events on to each other, and closes them in order.
//
// Applications see only `api`. *Features* are the optional parts, such as mail and documents, and
// reach the client through host/feature-host.ts. A *link* is the connection to one *endpoint* of a
// peer, such as a browser tab. A room's *view* is the part of it that the application sees.

import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type Lazy, lazy } from '../../protocol/core/base/promises.ts'
import type { Lane } from '../../protocol/core/link/frames.ts'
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
import type { Endpoint } from './base/endpoint.ts'
import { Listeners } from './base/listeners.ts'
import { oncePerMicrotask } from './base/machine-runner.ts'
import { type FeatureName, missingFeatureError } from './base/missing-feature.ts'
import { watchNetwork, watchPageHide } from './base/page-events.ts'
import { Channels } from './channels/channels.ts'
import type { ClientStreams, StreamHandler } from './channels/client-streams.ts'
import { loadStreams } from './channels/lazy-modules.ts'
import type { ClientFeatures, Monitor } from './client-features.ts'
import type { ClientParts } from './client-parts.ts'
import { ClientSender } from './client-sender.ts'
import { foreignIdentityError } from './edge/socket-error.ts'
import { routeMessage, routeRoomMessage, routeServiceMessage } from './incoming.ts'
import type { Handling } from './link/handling.ts'
import { Links, type LinksListener } from './link/links.ts'
import type { PeerLink } from './link/peer-link.ts'
import { ActiveRoom, type ActiveRoomOptions, type ActiveRoomOwner } from './room/active-room.ts'
import { setBlockedAndSave } from './room/blocked-peers.ts'
import { joinRoom } from './room/join-room.ts'
import type { RoomConnection } from './room/room-connection.ts'
import { RoomRegistry } from './room/room-registry.ts'
import { buildStatus } from './status.ts'
import type { PeerStream } from './streams/stream.ts'
import type { Tracer } from './tracer.ts'

/** The core imports no feature, so `connect()` supplies this. */
export interface FeatureSetup {
  /** The names of the features that the application has chosen. */
  readonly names: readonly string[]
  /** Downloads and starts the code that verifies which key belongs to which user. */
  startVerifying(waypost: Waypost): Promise<void>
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
  readonly rooms = new RoomRegistry(() => this.#scheduleStatusEvent())
  /** The client's own channels, which belong to no room, and the transport of their messages. */
  readonly channels: Channels<Contact>
  readonly sender: ClientSender
  readonly listeners = new Listeners<ClientEvents>('waypost', [
    'status',
    'access',
    'keychange',
    'close',
  ])
  readonly drops = new DropCounts()
  /** The features that receive streams, by the streams' label. */
  readonly streamHandlers = new Map<string, StreamHandler>()

  // The code for the next four parts loads on demand, so they start as undefined.
  /** Set when either side opens the first stream. */
  streams: ClientStreams | undefined
  /** Set when the first feature opens. */
  features: ClientFeatures | undefined
  /** Set when the reports to the edge start. */
  monitor: Monitor | undefined
  /** Set when the reports start to include traces. */
  roomTracer: Tracer | undefined
  /** What new calls fail with after closing. It is `closed` only if no failure is to blame. */
  closedError: WaypostError | undefined

  readonly #featureNames: readonly string[]
  /** Does its work only once, however often it is called. */
  readonly #startVerifying: Lazy<void>
  readonly #stopWatching: readonly (() => void)[]
  #lastUpdateNumber = 0
  #lastStay = 0

  constructor(parts: ClientParts, setup: FeatureSetup) {
    this.parts = parts
    this.sender = new ClientSender(this)
    this.channels = new Channels(this.sender)
    this.links = new Links(parts, this)
    this.#featureNames = setup.names
    this.#startVerifying = lazy(async () => {
      await setup.startVerifying(this.api)
      this.features?.verifyAllMembers()
    })

    this.#stopWatching = [
      watchNetwork(() => {
        this.#dispatchToAllRooms('networkChanged')
        this.links.networkChanged()
      }),
      watchPageHide(() => this.#dispatchToAllRooms('pageHidden')),
    ]

    parts.edges.events.add('moved', () => this.#dispatchToAllRooms('edgeSwitched'))
    parts.edges.events.add('online', this.#scheduleStatusEvent)
    parts.edges.events.add('wrongUser', () => this.close(foreignIdentityError()))

    if (parts.tokens) {
      parts.tokens.onChange = this.#scheduleStatusEvent
    }

    this.api = this.#createApi()
    clients.set(this.api, this)
  }

  /** Numbers our presence updates and unreliable frames, across all rooms and visits. */
  nextUpdateNumber(): number {
    return ++this.#lastUpdateNumber
  }

  nextStay(): number {
    return ++this.#lastStay
  }

  #createApi(): Waypost {
    const { id, connectionId } = this.parts.identity
    const close = () => this.close()

    return {
      id,
      userId: undefined,
      connectionId,
      join: (name: string, options?: JoinOptions<Fields>) => joinRoom(this, name, options),
      // `open` is typed as returning a room's channel. That type hides the `id` that the promise
      // from `send()` has on the client's own channels, so we have to cast.
      channel: (name: string, options?: ChannelOptions<never>) =>
        this.channels.open(name, options) as never,
      block: (peer, isBlocked = true) => setBlockedAndSave(this, peer, isBlocked),
      signOut: (options) => this.#signOut(options),
      status: () => buildStatus(this),
      on: (event, listener, options) => this.listeners.add(event, listener, options),
      close,
      [Symbol.asyncDispose]: close,
    } as Waypost
  }

  get isClosed(): boolean {
    return this.closedError !== undefined
  }

  /** Number of the application's reliable messages that have not been delivered yet. */
  get unsent(): number {
    let count = this.channels.sender.unsent + (this.features?.extensions.messageRouter?.unsent ?? 0)
    for (const view of this.rooms.views.values()) {
      count += view.channels.sender.unsent
    }

    return count
  }

  /** Counts a discarded message for `status()`. */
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

  // ---- rooms ------------------------------------------------------------------------------------

  /** Creates a room and lists it under its name, without starting to join it. */
  makeRoom(name: string, options?: ActiveRoomOptions): ActiveRoom {
    const room = new ActiveRoom(name, this, options)
    this.rooms.setCurrent(room)
    return room
  }

  /** Lets `getClient` find this client by an object that `join()` has returned. */
  registerHandle(room: Room<Fields>): void {
    clients.set(room, this)
  }

  /** Takes away a member's rights if its key is not that of the user whom the edge has named. */
  verifyMember(room: RoomConnection, member: KnownMember): void {
    // `connect()` downloads the code for this only if the client may have a user itself. But an
    // edge with an `authorize` hook can name users to any client.
    if (member.access?.userId !== undefined) {
      this.#startVerifying().catch(this.parts.failures.reporter('loading the checks of users'))
    }

    this.features?.verifyMember(room, member)
  }

  /**
   * After `edgeSwitched`, the client rejoins its rooms at the new edge, but keeps its direct
   * connections.
   */
  #dispatchToAllRooms(kind: 'networkChanged' | 'pageHidden' | 'edgeSwitched'): void {
    for (const { connection } of this.rooms.all) {
      connection.dispatch({ kind })
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  receive(
    from: PeerLink,
    lane: Lane | undefined,
    bytes: Uint8Array,
    via: Via,
    handling: Handling,
  ): void {
    switch (lane) {
      case 'service':
        return routeServiceMessage(this, from, bytes, via, handling)

      case 'broadcasts':
        return routeRoomMessage(this, from, bytes, via, handling)

      case 'streams':
        return this.#receiveStreamData(from, bytes, handling)

      default:
        return routeMessage(this, from, bytes, via, handling)
    }
  }

  #receiveStreamData(from: PeerLink, bytes: Uint8Array, handling: Handling): void {
    const finish = () => handling.finish()

    // If the client closes before the streams' code has loaded, we only call `finish`.
    void this.#ensureStreams().then((streams) => {
      finish() // From here on, the streams' own flow control applies.
      streams.receive(from, bytes)
    }, finish)
  }

  // ---- streams ----------------------------------------------------------------------------------

  async openStream(endpoint: Endpoint): Promise<PeerStream> {
    const streams = await this.#ensureStreams()
    return streams.openForChannel(endpoint)
  }

  /**
   * All calls wait for the same promise, so that messages stay in order while the code loads.
   * Rejects only if the client has closed.
   */
  readonly #ensureStreams = lazy(async () => {
    // A stream's message may be waiting for this code, and dropping it would corrupt every stream
    // on its link. So we retry the download for as long as the client is open.
    const code = await loadStreams({ retryWhile: () => !this.isClosed })
    if (this.closedError) {
      throw this.closedError
    }

    this.streams ??= new code.ClientStreams(this)
    return this.streams
  })

  // ---- links ------------------------------------------------------------------------------------

  linkChanged(link: PeerLink): void {
    this.streams?.pathChanged(link)
    this.features?.pathChanged(link)
    this.monitor?.pathChanged(link)

    for (const view of this.rooms.views.values()) {
      view.tracker.linkChanged(link.connectionId)
    }

    this.#scheduleStatusEvent()
  }

  /** Called when a link has closed for good, which fails the streams and requests that used it. */
  linkEnded(link: PeerLink): void {
    this.streams?.linkEnded(link)
    this.channels.endpointLeft(link)
  }

  // ---- closing ----------------------------------------------------------------------------------

  #signOut(options: SignOutOptions | undefined): Promise<void> {
    const { lifecycle } = this.parts
    if (lifecycle !== undefined) {
      return lifecycle.signOut(this, options)
    }

    // An ephemeral identity has nothing stored, so closing the client is enough. That rejects only
    // if a feature has lost unsaved work, which the caller accepts with `discardUnsent`.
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
    if (this.isClosed) {
      return
    }

    // If the user has to log in again, `explain` replaces the reason with the error `signed-out`.
    const error = this.parts.login?.explain(reason) ?? reason

    this.closedError = error ?? new WaypostError('closed', 'this Waypost is closed')
    this.parts.failures.close()

    for (const stop of this.#stopWatching) {
      stop()
    }

    this.features?.abort(error)

    // The rooms keep their sockets open until the peers have learnt that our streams have ended.
    const streamsClosed = this.streams?.close()
    await this.rooms.leaveAll(streamsClosed, error)

    // `saved` rejects if a feature cannot save its work. We must still release everything, so we
    // only wait for it here, and throw its error on the last line.
    const saved = this.features?.close()
    await Promise.allSettled([saved])

    this.parts.edges.close()
    this.channels.close(this.closedError)
    this.links.close(error)

    await this.#releaseIdentity(error)

    this.listeners.emit('close', error)
    await saved
  }

  /**
   * If `release` is told that the edge has refused the identity, it marks that as outdated. The
   * next `connect()` then derives a new identity, which inherits the stored data.
   */
  #releaseIdentity(error: WaypostError | undefined): Promise<void> {
    // A conflict for an identity that already has a user means that another user has signed in.
    // That user must not inherit the data, so we do not pass the error to `release`.
    const isOtherUser = error?.code === 'identity-conflict' && Boolean(this.api.userId)
    return this.parts.release(isOtherUser ? undefined : error)
  }
}
