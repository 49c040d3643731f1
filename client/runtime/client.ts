// The client that works behind the object that `createClient()` returns (client-handle.ts). It owns
// the rooms' connections and the links to peers, passes their events on to each other, describes
// them in `status()`, and closes them in order.

import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type Lazy, lazy } from '../../protocol/core/base/promises.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import type { Lane } from '../../protocol/core/link/frames.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import type {
  ClientEvents,
  Contact,
  ReadyWaypost,
  SignOutOptions,
  Status,
  Via,
} from '../core/api.ts'
import type { Endpoint } from '../core/base/endpoint.ts'
import { waitForDelays } from '../core/base/handles.ts'
import type { FailureDisplay } from '../core/base/lazy-code.ts'
import type { Listeners } from '../core/base/listeners.ts'
import { oncePerMicrotask } from '../core/base/machine-runner.ts'
import { watchFreeze, watchNetwork, watchPageHide } from '../core/base/platform.ts'
import type { ClientReport, LinkStatus } from '../core/base/status-report.ts'
import type { Channels } from '../core/channels/channels.ts'
import type { ClientStreams, StreamHandler } from '../core/channels/client-streams.ts'
import { loadStreams } from '../core/channels/lazy-modules.ts'
import type { MessageLog } from '../core/channels/owner.ts'
import type { ClientParts } from '../core/client-parts.ts'
import { foreignIdentityError } from '../core/edge/socket-error.ts'
import type { ClientFeatures, Monitor, Tracer } from '../core/extensions.ts'
import type { Handling } from '../core/link/handling.ts'
import { Links, type LinksListener } from '../core/link/links.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { PeerStream } from '../core/streams/stream.ts'
import { ActiveRoom, type ActiveRoomOptions, type ActiveRoomOwner } from '../rooms/active-room.ts'
import type { RoomConnection } from '../rooms/room-connection.ts'
import { RoomRegistry } from '../rooms/room-registry.ts'
import type { ClientSender } from './client-sender.ts'
import { routeMessage, routeRoomMessage, routeServiceMessage } from './incoming.ts'

/** What the application holds of its client. client-handle.ts implements it. */
export interface ApplicationSide {
  readonly api: ReadyWaypost
  readonly shared: FailureDisplay & { readonly isReady: boolean }
  readonly scope: { readonly listeners: Listeners<ClientEvents> }
  readonly channels: Channels<Contact>
  readonly sender: ClientSender
  hasEditsInMemory?(): boolean
  /** Closes the application's handles. */
  onClosing(error: WaypostError | undefined): void
  onClosed(error: WaypostError | undefined): void
}

const clients = new WeakMap<object, WaypostClient>()

/** Returns the client behind an object that `createClient()` has returned. */
export function getClient(waypost: object): WaypostClient {
  const client = clients.get(waypost)
  if (client === undefined) {
    throw new TypeError('expected a client that is ready, as from `await createClient(…).ready`')
  }

  return client
}

export class WaypostClient implements ActiveRoomOwner, LinksListener {
  readonly api: ReadyWaypost
  readonly parts: ClientParts
  readonly links: Links
  readonly rooms = new RoomRegistry(() => this.#scheduleStatusEvent())
  /** The client's own channels, which belong to no room, and the transport of their messages. */
  readonly channels: Channels<Contact>
  readonly sender: ClientSender
  readonly listeners: Listeners<ClientEvents>
  readonly drops = new DropCounts()
  /** The features that receive streams, by the streams' label. */
  readonly streamHandlers = new Map<string, StreamHandler>()

  // The code for the next four parts loads on demand, so they start as undefined.
  /** Set when either side opens the first stream. */
  streams: ClientStreams | undefined
  /** Set when the first feature opens. */
  features: ClientFeatures | undefined
  /** Set when the reports to the edge start. */
  monitor: Monitor<RoomConnection> | undefined
  /** Set when the reports start to include traces. */
  roomTracer: Tracer | undefined
  /** Set by the option `debug`. */
  messageLog: MessageLog | undefined
  /** What new calls fail with after closing. It is `closed` only if no failure is to blame. */
  closedError: WaypostError | undefined

  readonly application: ApplicationSide
  /** Does its work only once, however often it is called. */
  readonly #startVerifying: Lazy<void>
  readonly #stopWatching: readonly (() => void)[]
  #lastUpdateNumber = 0
  #lastStay = 0

  /**
   * The core imports no feature, so the caller supplies `startVerifying`. It downloads and starts
   * the code that verifies which key belongs to which user.
   */
  constructor(
    parts: ClientParts,
    application: ApplicationSide,
    startVerifying: () => Promise<void>,
  ) {
    this.parts = parts
    this.application = application
    this.api = application.api
    this.listeners = application.scope.listeners
    this.sender = application.sender
    this.channels = application.channels
    this.links = new Links(parts, this)
    this.#startVerifying = lazy(async () => {
      await startVerifying()
      this.features?.verifyAllMembers()
    })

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
    ]

    parts.edges.events.add('moved', () => this.#dispatchToAllRooms('edgeSwitched'))
    parts.edges.events.add('online', this.#scheduleStatusEvent)
    parts.edges.events.add('wrongUser', () => this.close(foreignIdentityError()))

    if (parts.tokens) {
      parts.tokens.onChange = this.#scheduleStatusEvent
    }

    clients.set(this.api, this)
  }

  /** Numbers our presence updates and unreliable frames, across all rooms and visits. */
  nextUpdateNumber(): number {
    return ++this.#lastUpdateNumber
  }

  nextStay(): number {
    return ++this.#lastStay
  }

  get isClosed(): boolean {
    return this.closedError !== undefined
  }

  /** Number of the application's reliable messages that have not been delivered yet. */
  get unsent(): number {
    let count = this.channels.unsent + (this.features?.extensions.messageRouter?.unsent ?? 0)
    for (const view of this.rooms.views.values()) {
      count += view.channels.unsent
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

  // ---- rooms ------------------------------------------------------------------------------------

  /** Creates a room and lists it under its name, without starting to join it. */
  makeRoom(name: string, options?: ActiveRoomOptions): ActiveRoom {
    const room = new ActiveRoom(name, this, options)
    this.rooms.setCurrent(room)
    return room
  }

  /** Takes away a member's rights if its key is not that of the user whom the edge has named. */
  verifyMember(room: RoomConnection, member: KnownMember): void {
    // A client downloads the code for this at its start only if it may have a user itself. But an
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
  #dispatchToAllRooms(kind: 'networkChanged' | 'pageHidden' | 'pageFrozen' | 'edgeSwitched'): void {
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
    const code = await loadStreams({
      retryWhile: () => !this.isClosed,
      shownOn: this.application.shared,
    })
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
      view.linkChanged(link.connectionId)
    }

    this.#scheduleStatusEvent()
  }

  /** Called when a link has closed for good, which fails the streams and requests that used it. */
  linkEnded(link: PeerLink): void {
    this.streams?.linkEnded(link)
    this.channels.requests.endpointLeft(link)
  }

  // ---- closing ----------------------------------------------------------------------------------

  signOut(options: SignOutOptions | undefined): Promise<void> {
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

    // If we close during our start, the application gets the error with which that fails instead.
    const application = this.application.shared.isReady ? this.application : undefined

    // The rooms keep their sockets open until the peers have learnt that our streams have ended.
    const streamsClosed = this.streams?.close()
    const leaving = this.rooms.leaveAll(streamsClosed, error)
    application?.onClosing(error)
    await leaving

    // `saved` rejects if a feature cannot save its work. We must still release everything, so we
    // only wait for it here, and throw its error on the last line.
    const saved = [this.features?.close(), waitForDelays(this.api)]
    await Promise.allSettled(saved)

    this.parts.edges.close()
    this.channels.close(this.closedError)
    this.links.close(error)

    await this.#releaseIdentity(error)

    application?.onClosed(error)
    await Promise.all(saved)
  }

  /**
   * If `release` is told that the edge has refused the identity, it marks that as outdated. The
   * next client then derives a new identity, which inherits the stored data.
   */
  #releaseIdentity(error: WaypostError | undefined): Promise<void> {
    // A conflict for an identity that already has a user means that another user has signed in.
    // That user must not inherit the data, so we do not pass the error to `release`.
    const isOtherUser = error?.code === 'identity-conflict' && Boolean(this.api.userId)
    return this.parts.release(isOtherUser ? undefined : error)
  }
}

// ---- the status ---------------------------------------------------------------------------------

/** Returns a few fields for applications, and in `report` the details for a bug report. */
export function buildStatus(client: WaypostClient): Status {
  const report = buildReport(client)
  return {
    online: client.parts.edges.isOnline,
    error: client.parts.tokens?.loginError,
    edge: report.edge,
    transport: client.parts.edges.current.tunnel ? 'http' : 'websocket',
    nat: client.features?.extensions.probes?.nat,
    unsent: client.unsent,
    links: report.links.map(summarizeLink),
    report,
  }
}

/** Fields without a value are left out. */
function summarizeLink(link: LinkStatus): Status['links'][number] {
  const { peer, connectionId, via, direct } = link
  const roundTripMs = via && link.roundTripMs[via]

  return {
    peer,
    connectionId,
    ...(via !== undefined && { via }),
    ...(roundTripMs !== undefined && { roundTripMs }),
    ...('reason' in direct && { notDirect: direct.reason }),
  }
}

function buildReport(client: WaypostClient): ClientReport {
  const { parts, links, rooms, streams, features, drops } = client
  const { identity, edges, network, suite } = parts
  return {
    version: VERSION,
    id: identity.id,
    edge: edges.current.url.href,
    edges: edges.status,
    network,
    turn: links.direct?.servers.status,
    rooms: [...rooms.byName.values()]
      .filter(({ view }) => view !== undefined)
      .map(({ status }) => status),
    links: [...links.all.values()]
      .filter(({ isVisible, isReachable }) => isVisible || isReachable)
      .map((link) => ({ ...link.status, streams: streams?.count(link) ?? 0 })),
    ...features?.status,
    crypto: suite.status,
    failures: parts.failures.counts,
    drops: drops.all(),
  }
}
