// The client behind the object that `connect()` returns. It owns the rooms, the links to peers and
// the channels outside rooms, and routes each incoming message to a room, a channel or a feature.
//
// Applications see only `api`. *Features* are the optional parts, such as mail and documents, and
// reach the client through host/feature-host.ts. A joined room is two objects: an `ActiveRoom` for
// its connection, and a `RoomView` for what the application sees of it.
//
// A *link* is the connection to one *endpoint* of a peer, such as a browser tab. It is *visible*
// once the application shares a room with that endpoint. Until then, only features use it.

import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type Lazy, lazy } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { hasContent } from '../../protocol/core/channels/messages.ts'
import { LATE_ATTEMPT_MS } from '../../protocol/core/reconnecting-socket/limits.ts'
import { JOIN_WITHIN_MS } from '../../protocol/core/room/client/limits.ts'
import { type KnownMember, lacks } from '../../protocol/core/room/client/roster.ts'
import { newCredentials } from '../../protocol/core/room/key/credentials.ts'
import {
  DENIED,
  SERVICE_FEATURE,
  SERVICE_ROOM_KEY,
} from '../../protocol/core/wire/frame-registry.ts'
import type {
  ChannelOptions,
  ClientEvents,
  Contact,
  Fields,
  JoinOptions,
  MailOptions,
  Room,
  SignOutOptions,
  To,
  Via,
  Waypost,
} from './api.ts'
import { checkJoin } from './base/check-join.ts'
import { nowMs } from './base/clock.ts'
import { Listeners } from './base/listeners.ts'
import { oncePerMicrotask } from './base/machine-runner.ts'
import { type FeatureName, importHint, missingFeatureError } from './base/missing-feature.ts'
import { watchNetwork, watchPageHide } from './base/page-events.ts'
import { mergePresence } from './base/presence.ts'
import {
  adviceForUserId,
  belongsTo,
  describeRecipient,
  type Endpoint,
  parseRecipient,
} from './base/types.ts'
import { Channels } from './channels/channels.ts'
import {
  type ChannelOwner,
  type OwnerSendOptions,
  type ReceivedMessage,
  readMessage,
  reject,
  tryDecodeCbor,
} from './channels/messages.ts'
import { loadStreams } from './channels/named-channel.ts'
import type { StreamHandler, Streams } from './channels/stream-router.ts'
import type { ClientParts } from './client-parts.ts'
import { foreignIdentityError } from './edge/socket-error.ts'
import { type ClientFeatures, type Monitor, ROUTER_OPTIONS, type Tracer } from './extensions.ts'
import { declineMail } from './link/decline-mail.ts'
import { Links, type LinksListener } from './link/links.ts'
import type { Handling, PeerLink } from './link/peer-link.ts'
import { ActiveRoom, type ActiveRoomOptions, type ActiveRoomOwner } from './room/active-room.ts'
import { block } from './room/blocked-peers.ts'
import { type RoomConnection, wrongPasswordError } from './room/room-connection.ts'
import { RoomView } from './room/room-view.ts'
import { buildStatus } from './status.ts'
import type { PeerStream } from './streams/stream.ts'

/** The core imports no feature, so `connect()` supplies this. */
export interface FeatureSetup {
  /** The names of the features that the application has chosen. */
  readonly chosen: readonly string[]
  /** Loads and opens the checks of users and their keys. */
  openUsers(waypost: Waypost): Promise<void>
}

const OFFLINE_HINT = `Only mail reaches a peer that is offline. ${importHint('mail')}`

const clients = new WeakMap<object, WaypostClient>()

/** Returns the client behind an object that `connect()` or `join()` returned. */
export function getClient(waypost: object): WaypostClient {
  const client = clients.get(waypost)
  if (client === undefined) {
    throw new TypeError('expected a client returned by `await connect()`')
  }

  return client
}

export class WaypostClient implements ChannelOwner, ActiveRoomOwner, LinksListener {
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
  streams: Streams | undefined
  /** Undefined until the first feature is open. */
  features: ClientFeatures | undefined
  /** Undefined until the reports have started. */
  monitor: Monitor | undefined
  /** Undefined unless the reports have loaded the code for traces. */
  declare roomTracer: Tracer | undefined
  /**
   * The client's own channels belong to no room, so every message on them needs the `to` option.
   */
  readonly room = ''
  readonly extraSendOptions = ROUTER_OPTIONS
  readonly wantsReceipts: boolean
  /** Numbers our presence updates and unreliable frames, across all rooms and joins. */
  updateCounter = 0
  /** The application's side of each room that it has joined, by name. */
  readonly views = new Map<string, RoomView>()
  readonly channels = new Channels<Contact>(this)
  readonly listeners = new Listeners<ClientEvents>('waypost', ['status', 'keychange', 'close'])
  /** The rooms that we are leaving, each with the promise that its last messages are delivered. */
  readonly #leaving = new Map<ActiveRoom, Promise<void>>()
  readonly #featureNames: readonly string[]
  readonly #openUsers: Lazy<void>
  readonly #stopWatching: readonly (() => void)[]
  /** When we last left a room, or failed to join one. */
  #forgotRoomAtMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(parts: ClientParts, setup: FeatureSetup) {
    this.parts = parts
    this.wantsReceipts = parts.isPersistent
    this.links = new Links(parts, this)
    this.#featureNames = setup.chosen
    this.#openUsers = lazy(async () => {
      await setup.openUsers(this.api)
      this.checkUsers()
    })
    this.channels.onListen = (event) => {
      if (event === 'receipt') {
        this.requireFeature('mail', "the event 'receipt'")
      }
    }

    this.#stopWatching = [
      watchNetwork(() => this.#networkChanged('networkChanged')),
      watchPageHide(() => {
        for (const { connection } of this.allRooms) {
          connection.dispatch({ kind: 'pageHidden' })
        }
      }),
    ]

    parts.edges.events.add('moved', () => this.#networkChanged('moved'))
    parts.edges.events.add('online', this.#statusChanged)
    parts.edges.events.add('wrongUser', () => this.close(foreignIdentityError()))

    if (parts.tokens) {
      parts.tokens.onChange = this.#statusChanged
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
      join: (name: string, options?: JoinOptions<Fields>) => this.#join(name, options),
      // The cast is needed because `open` is typed for rooms. The client's channels have no handle
      // in between, so the promise from their `send()` also carries the message's id.
      channel: (name: string, options?: ChannelOptions<never>) =>
        this.channels.open(name, options) as never,
      block: (peer, isBlocked = true) => block(this, peer, isBlocked),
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

  dropped = (reason: DropReason): void => this.drops.count(reason)

  readonly #statusChanged = oncePerMicrotask(() => {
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

  /** Checks the members of all rooms again. */
  checkUsers(): void {
    for (const room of this.allRooms) {
      for (const member of room.members) {
        this.features?.checkUser(room.connection, member)
      }
    }
  }

  // ---- rooms ------------------------------------------------------------------------------------

  async #join(name: string, options: JoinOptions<Fields> = {}): Promise<Room<Fields>> {
    checkJoin(name, options)
    const { presence = {}, password, timeoutMs, signal } = options
    mergePresence({}, presence) // Rejects an invalid presence before we join.

    if (this.#isClosed) {
      throw new WaypostError('closed', 'this Waypost is closed')
    }

    if (signal?.aborted) {
      throw new WaypostError('aborted', `joining '${name}' was aborted`, { cause: signal.reason })
    }

    const existingView = this.views.get(name)
    if (existingView === undefined) {
      // A feature may already be in this room as a *guest*, without the credentials or the password
      // that the application's join needs. We leave that room, and join afresh below.
      void this.rooms.get(name)?.leave()
    }

    // `connect().join()` may have begun an *early join* of this room while the core was loading. We
    // take it over, unless this call has a password, because an early join never has one.
    const { suite, identity, earlyJoins } = this.parts
    const earlyJoin = earlyJoins?.take(name)
    if (password !== undefined) {
      earlyJoin?.abandon()
    }

    // The edge has already seen the credentials of an early join, so we must keep them.
    const ongoingJoin = earlyJoin?.isOver ? undefined : earlyJoin
    const credentials = ongoingJoin?.credentials ?? newCredentials(suite, identity.key.preimage)
    const room = this.rooms.get(name) ?? this.makeRoom(name, { credentials, password, earlyJoin })
    if (room.password !== password) {
      throw wrongPasswordError(name)
    }

    // Joining a room again returns another handle to the same view.
    existingView?.updatePresence(presence)
    const view = existingView ?? new RoomView(room, this, presence)
    this.views.set(name, view)

    const handle = view.open()
    clients.set(handle, this)
    room.view = view
    room.start(ongoingJoin?.hello)

    await room.wait(signal, timeoutMs ?? JOIN_WITHIN_MS).catch((error) => {
      void handle.close()
      throw error
    })

    return handle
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
    if (nowMs() < this.#forgotRoomAtMs + LATE_ATTEMPT_MS) {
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

    this.#forgotRoomAtMs = nowMs()
    this.rooms.delete(room.name)
    this.views.delete(room.name)
    this.#statusChanged()
  }

  // ---- receiving --------------------------------------------------------------------------------

  /**
   * Receives a message from a link, and routes it to a feature, a room or a channel of the client.
   */
  receive(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    // Unreliable messages from features also arrive here.
    if (bytes[0] === SERVICE_FEATURE) {
      return this.receiveService(from, 'service', bytes, handling.finish)
    }

    const message = this.decode(from, bytes, via, handling)
    if (message === undefined) {
      return
    }

    const isForRoom = message.room !== ''
    if (isForRoom) {
      return this.#receiveForRoom(message)
    }

    // So far only features use this link, but its endpoint may be about to join one of the
    // application's rooms.
    if (!from.isVisible) {
      return this.features
        ? this.features.hold(from, bytes, via, handling)
        : reject(this, message, 'unwanted')
    }

    const sender = { id: from.id, userId: from.access?.userId }
    const deliver = (handling: Handling) =>
      this.channels.receive({ ...message, handling, from: sender })

    // The feature `mail` inspects messages and requests first. Replies go straight to the channels.
    const router = this.features?.extensions.messageRouter
    if (router === undefined || !hasContent(message)) {
      deliver(handling)
    } else {
      router.receive({ ...message, from: sender, data: bytes }, deliver)
    }
  }

  #receiveForRoom(message: ReceivedMessage): void {
    const view = this.views.get(message.room)
    if (view === undefined) {
      this.dropped('wrong-room')
      message.handling.refuse('not-in-room')
    } else {
      view.receive(message)
    }
  }

  /** Returns undefined if the message is rejected. */
  decode(
    from: Endpoint,
    bytes: Uint8Array,
    via: Via,
    handling: Handling,
  ): ReceivedMessage | undefined {
    if (this.links.blocked.has(from.id)) {
      reject(this, { handling }, 'unwanted')
      return
    }

    const message = readMessage(from, bytes, via, handling)
    if (message === undefined) {
      reject(this, { handling }, 'invalid')
      return
    }

    if (isForClientChannel(message) && lacks(from, DENIED.mail)) {
      reject(this, message, 'not-allowed')
      return
    }

    return message
  }

  /**
   * Receives traffic that is not a channel's message: data of streams, a message for a feature, or
   * one about a room's key. Calling `consumed` lets the sender send more.
   */
  receiveService(
    from: PeerLink,
    lane: 'streams' | 'service',
    bytes: Uint8Array,
    consumed: () => void,
  ): void {
    if (lane === 'streams') {
      void this.#openStreams().then((streams) => {
        consumed() // From here on, the streams' own flow control applies.
        streams.receive(from, bytes)
      }, consumed)
    } else if (bytes[0] === SERVICE_FEATURE) {
      // Without the feature `mail`, tell a peer that sends us mail that we do not take it.
      if (this.features?.extensions.messageRouter === undefined) {
        declineMail(from, bytes).catch(this.parts.failures.reporter('declining mail'))
      }

      this.features?.receive(from, bytes)
      consumed()
    } else {
      consumed()
      this.#receiveKeyMessage(from, bytes)
    }
  }

  #receiveKeyMessage(from: PeerLink, bytes: Uint8Array): void {
    const [room, message] = tryDecodeCbor(bytes.subarray(1))
    if (bytes[0] !== SERVICE_ROOM_KEY || !(message instanceof Uint8Array)) {
      return this.dropped('malformed')
    }

    // We search `allRooms`, which includes the rooms that we are leaving, because their members may
    // still need the key for our last messages.
    const newest = [...this.allRooms].findLast((active) => active.view && active.name === room)
    const view = newest?.view
    if (view === undefined) {
      return this.dropped('wrong-room')
    }

    view.receiveKeyMessage(from, message)
  }

  // ---- channels of the client -------------------------------------------------------------------

  /**
   * Sends a message on one of the client's own channels. The message goes to the endpoint in `to`,
   * or to another endpoint of the same peer if that endpoint is not connected.
   */
  async send(
    bytes: Uint8Array,
    { to, ...options }: OwnerSendOptions,
    id?: Uint8Array,
    channel = '',
  ): Promise<Via> {
    if (to === undefined) {
      throw new TypeError('send: `to` is missing; name a peer')
    }

    const mailOption = ROUTER_OPTIONS.find((name) => (options as MailOptions)[name] !== undefined)
    if (mailOption !== undefined) {
      this.requireFeature('mail', `send: ${mailOption}`)
    }

    // With the feature `mail`, its router takes all reliable messages. Requests and replies have no
    // `id` here, and always use a link.
    const router = this.features?.extensions.messageRouter
    if (router && id && options.reliable !== false) {
      return router.send({ to, channel, id, data: bytes, options })
    }

    const link = this.linkTo(to, 'send')
    if (options.reliable === false) {
      link?.connect()
      link?.sendDatagram(bytes)
      return link?.via ?? 'relay'
    }

    if (link === undefined) {
      this.#throwUnreachable(to, this.hasFeature('mail') ? undefined : OFFLINE_HINT)
    }

    const lane = options.isUnordered ? 'replies' : 'control'
    const timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS
    return link.send(lane, bytes, { ...options, timeoutMs })
  }

  /** Number of the application's reliable messages that have not been delivered yet. */
  get unsent(): number {
    let count = this.channels.unsent + (this.features?.extensions.messageRouter?.unsent ?? 0)
    for (const view of this.views.values()) {
      count += view.unsent
    }

    return count
  }

  /** Throws if the recipient's key has changed, or if a room that we share denies us mail. */
  checkRight(to?: To): void {
    this.features?.extensions.checkKey?.(to)
    for (const room of this.rooms.values()) {
      if (to && room.members.some((member) => belongsTo(member, to))) {
        room.connection.machine.roster.requireRight(this.parts.identity, 'mail')
      }
    }
  }

  endpointOf(to: To): Endpoint {
    return this.linkTo(to, 'request') ?? this.#throwUnreachable(to)
  }

  /**
   * Returns the link to the endpoint in `to`. If that endpoint is not connected, returns the link
   * to another endpoint of the peer or user. If `what` names a call of the application, this throws
   * when `to` is invalid or the client is closed.
   */
  linkTo(to: To, what?: string): PeerLink | undefined {
    const { id = this.#findPeerOfUser(to), connectionId = '' } = parseRecipient(to)
    if (id === undefined) {
      return undefined
    }

    let link = this.links.all.get(connectionId)
    const isNamedEndpoint = link?.isKnown && link.id === id
    if (!isNamedEndpoint) {
      link = what === undefined ? this.links.of(id) : this.links.find(id, what, adviceForUserId)
    }

    return link?.isVisible ? link : undefined
  }

  /** Returns the peer id of the user's most recent link. */
  #findPeerOfUser(user: To): Endpoint['id'] | undefined {
    const links = [...this.links.all.values()]
    return links.findLast((link) => link.isVisible && belongsTo(link, user))?.id
  }

  #throwUnreachable(to: To, hint?: string): never {
    const problem = `${describeRecipient(to)} is in no room with this client`
    throw new WaypostError('peer-unreachable', problem, hint === undefined ? {} : { hint })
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

    this.streams ??= new code.Streams(this)
    return this.streams
  })

  // ---- links ------------------------------------------------------------------------------------

  /** Called when a link has switched between direct and relayed, or has gained or lost its path. */
  pathChanged(link: PeerLink): void {
    this.streams?.linkChanged(link)
    this.features?.linkChanged(link)
    this.monitor?.linkChanged(link)

    for (const view of this.views.values()) {
      view.pathChanged(link.connectionId)
    }

    this.#statusChanged()

    // The endpoint is in none of our rooms, and its last path has now closed too.
    if (!link.isReachable && !link.isKnown) {
      this.endpointLeft(link)
    }
  }

  directChanged({ connectionId }: PeerLink): void {
    for (const view of this.views.values()) {
      view.linkChanged(connectionId)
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
  #networkChanged(kind: 'networkChanged' | 'moved'): void {
    for (const { connection } of this.allRooms) {
      connection.dispatch({ kind })
    }

    if (kind === 'networkChanged') {
      this.links.networkChanged()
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
    this.parts.failures.isClosed = true

    for (const stop of this.#stopWatching) {
      stop()
    }

    this.features?.abort(error)

    // Rooms stop receiving now, but keep their sockets open until the peers have been notified that
    // our streams have ended.
    const streams = this.streams?.close()
    for (const view of this.views.values()) {
      void view.close(streams, error)
    }

    for (const room of this.allRooms) {
      void room.leave(streams)
    }

    await Promise.all([streams, ...this.#leaving.values()])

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

/** True for a message or a request outside any room. */
export function isForClientChannel(message: ReceivedMessage): boolean {
  return message.room === '' && hasContent(message)
}
