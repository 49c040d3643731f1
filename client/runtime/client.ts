// The client behind the object that `createClient()` returns. It owns the identity, the edges, the
// links and the rooms. It routes what arrives over a link, describes everything in `status()`, and
// closes it in order.
//
// It exists at once, and collects the application's listeners, channels, rooms and features. It is
// *attached* once it has its identity, and the features open then, so that none can miss a message.
// It is *ready* once a stored identity has also been checked. Only then do rooms join, and the
// application's calls go ahead.

import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { tryDecode } from '../../protocol/core/base/formats/basic-codecs.ts'
import { type Lazy, lazy, sleep } from '../../protocol/core/base/promises.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import { isMessageOrRequest } from '../../protocol/core/channels/messages.ts'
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
import type {
  ChannelOptions,
  ClientEvents,
  ClientOptions,
  Contact,
  Fields,
  ReadyWaypost,
  RoomOptions,
  SignOutOptions,
  Status,
  Via,
  Waypost,
} from '../core/api.ts'
import { nowMs } from '../core/base/clock.ts'
import type { Endpoint } from '../core/base/endpoint.ts'
import {
  OpenHandle,
  reportedErrors,
  SharedResource,
  waitForDelays,
  whenReady,
} from '../core/base/handles.ts'
import { report } from '../core/base/listeners.ts'
import { oncePerMicrotask } from '../core/base/machine-runner.ts'
import { watchFreeze, watchNetwork, watchPageHide } from '../core/base/platform.ts'
import type { ClientReport, LinkStatus } from '../core/base/status-report.ts'
import { Channels } from '../core/channels/channels.ts'
import type { ClientStreams, StreamHandler } from '../core/channels/client-streams.ts'
import { loadStreams } from '../core/channels/lazy-modules.ts'
import {
  mayUseClientChannels,
  NO_ROOM,
  type ReceivedMessage,
  readMessage,
  rejectAndCount,
} from '../core/channels/messages.ts'
import type { MessageLog } from '../core/channels/owner.ts'
import type { ClientParts } from '../core/client-parts.ts'
import type { ClientFeatures, Monitor, Tracer } from '../core/extensions.ts'
import type { Handling } from '../core/link/handling.ts'
import { Links, type LinksListener } from '../core/link/links.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { FirstRequest } from '../core/login/login-request.ts'
import type { PeerStream } from '../core/streams/stream.ts'
import type { AppRoom } from '../rooms/app-room.ts'
import { setBlockedAndSave } from '../rooms/blocked-peers.ts'
import { openRoom } from '../rooms/open-room.ts'
import { RoomConnection, type RoomConnectionOptions } from '../rooms/room-connection.ts'
import { ClientSender } from './client-sender.ts'

/** Switches a feature on. If it returns a promise at the client's start, `ready` waits for that. */
type OpenFeature = (waypost: ReadyWaypost) => unknown

/** Opens the client's parts, passes them to `attach`, and resolves when the client is ready. */
type StartClient = (client: Client) => Promise<unknown>

/** A client that may not be attached yet. */
export type EarlyClient = Omit<Client, 'parts' | 'links'> & Partial<Pick<Client, 'parts'>>

const clients = new WeakMap<object, Client>()

/** Returns the client that the application has passed to `caller`, whatever its stage. */
export function getClientEarly(waypost: Waypost, caller: string): EarlyClient {
  const client = clients.get(waypost)
  if (client === undefined) {
    throw new TypeError(`${caller}: the first argument must be a client, from createClient()`)
  }

  return client
}

/** Returns the client behind an object that `createClient()` has returned, once it is attached. */
export function getClient(waypost: object): Client {
  const client = clients.get(waypost)
  if (!client?.isAttached) {
    throw new TypeError('expected a client that is ready, as from `await createClient(…).ready`')
  }

  return client
}

/**
 * Calls `open` once for this client and feature: when the client starts, or now if it has.
 *
 * @example
 * export const enableGreetings = (waypost: Waypost) =>
 *   enableFeature(waypost, 'greeter', openGreeter)
 */
export function enableFeature(waypost: Waypost, feature: string, open: OpenFeature): void {
  const { enabledFeatures, isAttached, isClosed, api } = getClientEarly(waypost, feature)
  if (enabledFeatures.has(feature)) {
    return
  }

  enabledFeatures.set(feature, open)
  if (isAttached && !isClosed) {
    open(api)
  }
}

/**
 * Makes the client's start wait for this work, and for the application to use its result, because
 * deriving the keys would block the page's thread. The work must not wait for the client or the
 * network.
 */
export function delayClientUntil(waypost: Waypost, work: Promise<unknown>): void {
  const client = getClientEarly(waypost, 'delayClientUntil')
  client.urgentWork = Promise.allSettled([client.urgentWork, work.then(() => sleep(0))])
}

export class Client implements LinksListener {
  /** What the application holds. Features see it only once the client is attached. */
  readonly api: ReadyWaypost
  readonly options: ClientOptions
  readonly shared: SharedResource<ClientEvents> = new SharedResource<ClientEvents>(
    'this Waypost',
    ['status', 'access', 'keychange', 'close'],
    () => {},
    this,
  )
  readonly scope = new OpenHandle(this.shared)
  readonly listeners = this.scope.listeners
  /** The client's own channels, which belong to no room, and the transport of their messages. */
  readonly sender: ClientSender = new ClientSender(this)
  readonly channels: Channels<Contact> = new Channels(this.sender)
  /** The application's open rooms by name, including those that wait for us to be ready. */
  readonly rooms = new Map<string, AppRoom>()
  /** The connections to rooms, including those of features and those that we are leaving. */
  readonly connections = new Set<RoomConnection>()
  readonly enabledFeatures = new Map<string, OpenFeature>()
  readonly drops = new DropCounts()
  /** The features that receive streams, by the streams' label. */
  readonly streamHandlers = new Map<string, StreamHandler>()

  // `attach` sets these three.
  parts!: ClientParts
  links!: Links
  /** Does its work only once, however often it is called. */
  #startVerifying!: Lazy<void>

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
  /** In a page with `auth`, the latest attempt's request to the login handler. */
  loginRequest: FirstRequest | undefined
  /** Work that the user is waiting for, and that the start should not compete with. */
  urgentWork: Promise<unknown> = Promise.resolve()
  /** Documents set this, because `signOut()` cannot find such edits in the storage. */
  hasEditsInMemory?: () => boolean

  readonly #startClient: StartClient
  #starting: Promise<void> | undefined
  #stopWatching: readonly (() => void)[] = []
  #roomLeftAtMs = Number.NEGATIVE_INFINITY
  #lastUpdateNumber = 0
  #lastStay = 0

  constructor(options: ClientOptions, startClient: StartClient) {
    this.options = options
    this.#startClient = startClient
    this.api = this.#createApi()
    clients.set(this.api, this)
  }

  #createApi(): ReadyWaypost {
    const api = {
      id: undefined,
      userId: undefined,
      connectionId: undefined,
      room: (name: string, options?: RoomOptions<Fields>) => openRoom(this, name, options),
      channel: (name: string, options?: ChannelOptions<never>) => this.channels.open(name, options),
      block: (peer: string, isBlocked = true) =>
        this.#whenReady('block', () => setBlockedAndSave(this, peer, isBlocked)),
      signOut: (options?: SignOutOptions) =>
        this.#whenReady('signOut', () => this.shared.closeOnPurpose(this.#signOut(options))),
      status: () => buildStatus(this),
    }

    // The generic methods and the ids, which `attach` sets, have narrower types for their callers.
    return this.scope.expose(api as object, this.options, (error) =>
      this.#closeOrGiveUp(error),
    ) as object as ReadyWaypost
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

  /** Number of the application's reliable messages and posts that have not been delivered yet. */
  get unsent(): number {
    const { messageRouter, countPosts } = this.features?.extensions ?? {}
    let count = this.channels.unsent + (messageRouter?.unsent ?? 0) + (countPosts?.() ?? 0)
    for (const room of this.rooms.values()) {
      count += room.channels.unsent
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

  // ---- starting ---------------------------------------------------------------------------------

  get isIdle(): boolean {
    return this.#starting === undefined
  }

  get isAttached(): boolean {
    return this.parts !== undefined
  }

  /** Later calls do nothing. */
  start(): void {
    if (this.isIdle && !this.shared.closed.aborted) {
      this.#starting = this.#startClient(this).then(() => this.#becomeReady())
      this.#starting.catch((error) => this.#closeOrGiveUp(error)).catch(report)
    }
  }

  /**
   * The core imports no feature, so the caller supplies `startVerifying`. It downloads and starts
   * the code that verifies which key belongs to which user.
   */
  attach(parts: ClientParts, startVerifying: () => Promise<void>): void {
    const { id, connectionId } = parts.identity
    Object.assign(this.api, { id, connectionId })

    this.parts = parts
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
    parts.edges.events.add('clientRefused', (error) => this.close(error))

    if (parts.tokens) {
      parts.tokens.onChange = this.#scheduleStatusEvent
    }
  }

  #becomeReady(): void {
    if (this.closedError) {
      throw this.closedError
    }

    const { edges } = this.parts
    const showState = () => {
      const isCutOff = edges.hasOutage && !edges.isOnline
      this.shared.setState(isCutOff ? 'offline' : 'online', edges.loadError, true)
    }

    edges.events.add('online', showState)
    edges.events.add('outage', showState)
    showState()
  }

  /** A client that is ready makes the call synchronously. */
  async #whenReady(caller: string, call: () => Promise<void>): Promise<void> {
    if (!this.shared.isReady) {
      await whenReady(this.api, caller)
    }

    await call()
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
    this.#scheduleStatusEvent()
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
    for (const connection of this.connections) {
      connection.dispatch({ kind })
    }
  }

  // ---- receiving --------------------------------------------------------------------------------
  //
  // Each message comes with a `Handling`, through which we `accept` or `reject` it, and `finish`
  // it once the sender may send more. It goes to a room, to our own channels, or to a feature.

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

    const message = decodeOrReject(this, from, bytes, via, handling)
    if (message === undefined) {
      return
    }

    if (message.room !== NO_ROOM) {
      return this.#routeToRoom(message)
    }

    // The application hears only from peers with which it has shared a room.
    const hasSharedRoom = from.isVisible
    if (hasSharedRoom) {
      this.#routeToClientChannels(message, bytes)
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

  #routeToClientChannels(message: ReceivedMessage, data: Uint8Array): void {
    const { id, access } = message.endpoint
    const from = { id, userId: access?.userId }
    const deliver = () => this.channels.receive({ ...message, from })

    // If a feature supplies a router, that sees each message and request first.
    const router = this.features?.extensions.messageRouter
    if (router !== undefined && isMessageOrRequest(message)) {
      router.receive({ ...message, from, data }, deliver)
    } else {
      deliver()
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
      shownOn: this.shared,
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

    for (const room of this.rooms.values()) {
      room.linkChanged(link.connectionId)
    }

    this.#scheduleStatusEvent()
  }

  /** Called when a link has closed for good, which fails the streams and requests that used it. */
  linkEnded(link: PeerLink): void {
    this.streams?.linkEnded(link)
    this.channels.requests.endpointLeft(link)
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

    // If we close during our start, the application gets the error with which that fails instead.
    const { isReady } = this.shared

    // The rooms keep their sockets open until the peers have learnt that our streams have ended.
    const streamsClosed = this.streams?.close()
    for (const room of this.rooms.values()) {
      void room.close(streamsClosed, error)
    }

    const leaving = [...this.connections].map((connection) => connection.leave(streamsClosed))
    if (isReady) {
      this.#closeHandles(error)
    }

    await Promise.all([streamsClosed, ...leaving])

    // `saved` rejects if a feature cannot save its work. We must still release everything, so we
    // only wait for it here, and throw its error on the last line.
    const saved = [this.features?.close(), waitForDelays(this.api)]
    await Promise.allSettled(saved)

    this.parts.edges.close()
    this.channels.close(this.closedError)
    this.links.close(error)

    await this.#releaseIdentity(error)

    if (isReady) {
      this.#emitClose(error)
    }

    await Promise.all(saved)
  }

  /** Closes a client that is ready, and otherwise gives up its start. */
  async #closeOrGiveUp(error: WaypostError | undefined): Promise<void> {
    if (this.shared.isReady) {
      return this.close(error)
    }

    if (this.shared.state === 'closed') {
      return
    }

    // The start listens to our signal, and releases whatever it has acquired.
    this.#closeHandles(error)
    const saved = waitForDelays(this.scope)
    await Promise.allSettled([this.#starting, this.isAttached && this.close(), saved])

    this.#emitClose(error)
    await saved
  }

  #closeHandles(error: WaypostError | undefined): void {
    if (error?.code === 'signed-out' && this.options.onSignedOut !== undefined) {
      reportedErrors.add(error)
    }

    void this.shared.end(error)
  }

  #emitClose(error: WaypostError | undefined): void {
    if (error?.code === 'signed-out') {
      this.listeners.add('close', () => this.options.onSignedOut?.(error))
    }

    this.listeners.emit('close', error)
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

/** Decodes a message and checks its sender. If either fails, rejects it and returns undefined. */
export function decodeOrReject(
  client: Client,
  from: Endpoint,
  bytes: Uint8Array,
  via: Via,
  handling: Handling,
): ReceivedMessage | undefined {
  if (client.links.blocked.has(from.id)) {
    rejectAndCount(client, { handling }, 'unwanted')
    return
  }

  const message = readMessage(from, bytes, via, handling)
  if (message === undefined) {
    rejectAndCount(client, { handling }, 'invalid')
    return
  }

  if (isForClientChannel(message) && !mayUseClientChannels(from)) {
    rejectAndCount(client, message, 'not-allowed')
    return
  }

  return message
}

export function isForClientChannel(message: ReceivedMessage): boolean {
  return message.room === NO_ROOM && isMessageOrRequest(message)
}

// ---- the status ---------------------------------------------------------------------------------

/** Returns a few fields for applications, and in `report` the details for a bug report. */
function buildStatus(client: Client): Status {
  if (!client.isAttached) {
    const [edge = ''] = [client.options.edge].flat()
    const idle = { online: false, error: undefined, nat: undefined, unsent: 0 }
    return { ...idle, edge, transport: 'websocket', links: [], report: {} }
  }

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

function buildReport(client: Client): ClientReport {
  const { parts, links, joinedRooms, streams, features, drops } = client
  const { identity, edges, network, suite } = parts
  return {
    version: VERSION,
    id: identity.id,
    edge: edges.current.url.href,
    edges: edges.status,
    network,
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
    ...features?.status,
    crypto: suite.status,
    failures: parts.failures.counts,
    drops: drops.all(),
  }
}
