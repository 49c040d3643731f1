// A client of one network: its rooms, its links to peers, and the messages on them. Applications see `api`.

import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { isReservedName, isRoomName } from '../../protocol/core/base/names.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { LATE_ATTEMPT_MS } from '../../protocol/core/reconnecting-socket/limits.ts'
import { JOIN_WITHIN_MS, TIMEOUT_MAX_MS } from '../../protocol/core/room/client/limits.ts'
import { lacks } from '../../protocol/core/room/client/roster.ts'
import { DENIED, SERVICE_FEATURE, SERVICE_ROOM } from '../../protocol/core/wire/frame-registry.ts'
import type {
  ChannelOptions,
  ClientEvents,
  Contact,
  Fields,
  JoinOptions,
  MailOptions,
  MailReceipt,
  Room,
  To,
  Via,
  Waypost,
} from './api.ts'
import { nowMs, setAlarm } from './base/clock.ts'
import { Listeners } from './base/listeners.ts'
import { oncePerMicrotask } from './base/machine-runner.ts'
import { checkOptions } from './base/options.ts'
import { watchNetwork, watchPageHide } from './base/page-events.ts'
import { contactOf, type Endpoint } from './base/types.ts'
import { Channels } from './channels/channels.ts'
import {
  type ChannelOwner,
  decodeMessage,
  type OwnerSendOptions,
  observeHandling,
  type ReceivedMessage,
  reject,
  tryDecodeCbor,
} from './channels/messages.ts'
import type { StreamHandler, Streams } from './channels/stream-router.ts'
import type { ClientParts } from './client-parts.ts'
import type { ClientFeatures } from './host/feature-host.ts'
import { Links, type LinksListener } from './link/links.ts'
import { type Handling, type PeerLink, UNACKNOWLEDGED } from './link/peer-link.ts'
import { ActiveRoom, type RoomOwner } from './room/active-room.ts'
import { type RoomConnection, wrongPasswordError } from './room/room-connection.ts'
import { FormerRooms } from './room/room-delivery.ts'
import { mergePresence, RoomView } from './room/room-view.ts'
import { statusOf } from './status.ts'
import type { PeerStream } from './streams/stream.ts'

/** Features that the application did not ask for load this long after the first room is joined. */
const LOAD_FEATURES_MS = 5_000

const clients = new WeakMap<object, WaypostClient>()

/** Returns the client behind an object that `connect()` or `join()` returned. */
export function clientOf(waypost: object): WaypostClient {
  const client = clients.get(waypost)
  if (client === undefined) throw new TypeError('expected a client, from await connect()')
  return client
}

export class WaypostClient implements ChannelOwner, RoomOwner, LinksListener {
  readonly api: Waypost
  readonly parts: ClientParts
  readonly links: Links
  /** Rooms by name, also those that only features have joined. */
  readonly rooms = new Map<string, ActiveRoom>()
  /** The sockets of all rooms. They hear when the network changes. */
  readonly connections = new Set<RoomConnection>()
  readonly drops = new DropCounts()
  readonly streamHandlers = new Map<string, StreamHandler>()
  /** Undefined until the first stream. */
  streams: Streams | undefined
  #loadingStreams: Promise<Streams> | undefined
  /** Undefined until the first feature is open. */
  features: ClientFeatures | undefined
  /** Channels of the client belong to no room, so a message on them needs `to`. */
  readonly room = ''
  readonly formerRooms = new FormerRooms()
  presenceVersion = 0
  readonly views = new Map<string, RoomView<Fields>>()
  readonly channels = new Channels<Contact>(this)
  readonly #listeners = new Listeners<ClientEvents>('waypost', ['status'])
  readonly #leaving = new Map<ActiveRoom, Promise<void>>()
  readonly #openFeatures: (waypost: Waypost) => Promise<unknown>
  #loadingFeatures: Promise<unknown> | undefined
  #featuresError: unknown
  #loadTimer: ReturnType<typeof setTimeout> | undefined
  /** Messages of links that are compared with those of mailboxes, in order. */
  #comparing: Promise<unknown> = Promise.resolve()
  readonly #stopWatching: readonly (() => void)[]
  /** Number of mail messages whose `send()` has timed out, and that are still on their way. */
  #overdue = 0
  /** When we last left a room, or failed to join one. */
  #forgotRoomAtMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  /** `openFeatures` loads and opens the features that every client has. */
  constructor(parts: ClientParts, openFeatures: (waypost: Waypost) => Promise<unknown>) {
    this.parts = parts
    this.links = new Links(parts, this)
    this.#openFeatures = openFeatures
    this.#stopWatching = [
      watchNetwork(() => this.#networkChanged('networkChanged')),
      watchPageHide(() => {
        for (const view of this.views.values()) view.pageHidden()
        for (const connection of this.connections) connection.dispatch({ kind: 'pageHidden' })
      }),
    ]
    parts.edges.moved = () => this.#networkChanged('moved')
    parts.edges.onlineChanged = this.#statusChanged
    parts.edges.onTrouble = () => void this.loadFeatures() // One of them may know other edges.
    const close = () => this.#close()
    this.api = {
      id: parts.identity.id,
      join: (name, options) => this.#join(name, options),
      channel: (name, options?: ChannelOptions<never>) => this.channels.open(name, options),
      block: async (peer, isBlocked = true) =>
        (await import('./blocked-peers.ts')).block(this, peer, isBlocked),
      status: () => statusOf(this),
      on: (event, listener) => this.#listeners.add(event, listener),
      close,
      [Symbol.asyncDispose]: close,
    } as Waypost
    clients.set(this.api, this)
    if (parts.isPersistent) void this.loadFeatures() // Mail may be waiting.
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  dropped = (reason: DropReason): void => this.drops.count(reason)

  readonly #statusChanged = oncePerMicrotask(() => {
    if (this.#listeners.has('status')) this.#listeners.emit('status', statusOf(this))
  })

  /** Opens the features that every client has. If some do not open, the next call tries again. */
  async loadFeatures(): Promise<ClientFeatures | undefined> {
    this.#loadingFeatures ??= this.#openFeatures(this.api).catch((error) => {
      this.#loadingFeatures = undefined
      this.#featuresError = error
    })
    await this.#loadingFeatures
    return this.features
  }

  #loadFeaturesLater(): void {
    if (this.#loadTimer !== undefined || this.#isClosed) return
    this.#loadTimer = setTimeout(() => void this.loadFeatures(), LOAD_FEATURES_MS)
    // A process in Node does not stay alive for this.
    ;(this.#loadTimer as { unref?: () => void }).unref?.()
  }

  // ---- rooms ---------------------------------------------------------------------------------------------------------

  async #join(name: string, options: JoinOptions<Fields> = {}): Promise<Room<Fields>> {
    checkOptions('join', options, ['presence', 'password', 'timeoutMs', 'signal'], TIMEOUT_MAX_MS)
    const { presence = {}, password, timeoutMs, signal } = options
    if (typeof name !== 'string') throw new TypeError('join: the room must be a string')
    if (!isRoomName(name) || isReservedName(name))
      throw new RangeError(`join: invalid room name: ${JSON.stringify(name)}`)
    mergePresence({}, presence) // Throws before we join.
    if (this.#isClosed) throw new WaypostError('closed', 'this Waypost is closed')
    if (signal?.aborted)
      throw new WaypostError('aborted', `joining '${name}' was aborted`, { cause: signal.reason })
    const known = this.views.get(name)
    // A feature may have joined the room without the password.
    if (known === undefined && password !== undefined) void this.rooms.get(name)?.leave()
    const room = this.rooms.get(name) ?? this.makeRoom(name, JOIN_WITHIN_MS, password)
    if (room.password !== password) throw wrongPasswordError(name)
    known?.api.updatePresence(presence)
    const view = known ?? new RoomView(room, this, presence)
    this.views.set(name, view)
    clients.set(view.api, this)
    if (known === undefined) room.show(view)
    room.start()
    await room.wait(signal, timeoutMs ?? this.parts.joinTimeoutMs ?? JOIN_WITHIN_MS)
    this.#loadFeaturesLater()
    return view.api
  }

  makeRoom(name: string, timeoutMs = JOIN_WITHIN_MS, password?: string): ActiveRoom {
    for (const earlier of this.#leaving.keys()) if (earlier.name === name) earlier.giveWay()
    const room = new ActiveRoom(name, timeoutMs, this, password)
    this.rooms.set(name, room)
    this.connections.add(room.connection)
    if (nowMs() < this.#forgotRoomAtMs + LATE_ATTEMPT_MS) room.connection.dispatch({ kind: 'preceded' })
    return room
  }

  roomLeft(room: ActiveRoom, leaving: Promise<void>): void {
    this.#leaving.set(room, leaving)
    void leaving.then(() => this.#leaving.delete(room))
    this.#forget(room)
  }

  roomEnded(room: ActiveRoom): void {
    this.connections.delete(room.connection)
    this.#forget(room)
  }

  #forget(room: ActiveRoom): void {
    if (this.rooms.get(room.name) !== room) return // The name may belong to a later join.
    this.#forgotRoomAtMs = nowMs()
    this.rooms.delete(room.name)
    this.views.delete(room.name)
    this.#statusChanged()
  }

  // ---- receiving -----------------------------------------------------------------------------------------------------

  receive(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    // The datagrams of features come here too.
    if (bytes[0] === SERVICE_FEATURE) return this.receiveService(from, 'service', bytes, handling.finish)
    const message = this.#decode(from, bytes, via, handling)
    if (message === undefined) return
    if (message.room !== '') {
      const view = this.views.get(message.room)
      if (view !== undefined) return view.receive(message)
      this.dropped('wrong-room')
      return handling.refuse('not-in-room')
    }
    // Only features make links to tabs that the application has not met.
    if (!from.isMet)
      return this.features
        ? this.features.hold(from, bytes, via, handling)
        : reject(this, message, 'unwanted')
    const deliver = (handling: Handling) =>
      this.channels.receive({ ...message, handling, from: contactOf(from) })
    const [, id] = message.values
    if (!this.parts.isPersistent || !(id instanceof Uint8Array)) return deliver(handling)
    // The same message may come by a mailbox too.
    this.#comparing = this.#comparing.then(async () => {
      const away = (await this.loadFeatures())?.away
      const [observed, handled] = observeHandling(handling)
      if (away === undefined || (await away.isNew(from.id, id, bytes, via, handled))) return deliver(observed)
      this.dropped('duplicate')
      handling.finish()
    })
  }

  /** Receives a message from a mailbox or from another tab. Resolves to true when a listener has handled it, and to false if it is rejected. */
  receiveMail(from: Endpoint, bytes: Uint8Array, via: Via): Promise<boolean> {
    const [handling, handled] = observeHandling(UNACKNOWLEDGED)
    const message = this.#decode(from, bytes, via, handling)
    const isForChannel = message?.room === '' && typeof message.values[0] === 'string'
    if (isForChannel) this.channels.receive({ ...message, from: contactOf(from) })
    else if (message !== undefined) reject(this, message, 'invalid')
    return handled
  }

  /** Returns undefined if the message is rejected. */
  #decode(from: Endpoint, bytes: Uint8Array, via: Via, handling: Handling): ReceivedMessage | undefined {
    if (this.links.blocked.has(from.id)) return void reject(this, { handling }, 'unwanted')
    const message = decodeMessage(from, bytes, via, handling)
    if (message === undefined) return void reject(this, { handling }, 'invalid')
    // A reply has a number in place of the channel.
    const isMail = message.room === '' && typeof message.values[0] === 'string'
    return isMail && lacks(from, DENIED.mail) ? void reject(this, message, 'not-allowed') : message
  }

  receiveService(from: PeerLink, lane: 'streams' | 'service', bytes: Uint8Array, consumed: () => void): void {
    if (lane === 'streams') {
      consumed() // Streams have windows of their own.
      void this.#openStreams().then(
        (streams) => streams.receive(from, bytes),
        () => this.dropped('unexpected'),
      )
    } else if (bytes[0] === SERVICE_FEATURE)
      void this.loadFeatures().then((features) => {
        features?.receive(from, bytes)
        consumed()
      })
    else if (bytes[0] === SERVICE_ROOM) {
      consumed()
      const [room, repair] = tryDecodeCbor(bytes.subarray(1))
      const view = this.views.get(room as string)
      if (view === undefined) this.dropped('wrong-room')
      else view.receiveRepair(from, repair, bytes.length)
    } else
      void import('./room/broadcasts.ts')
        .then((code) => code.receiveKey(this, from, bytes))
        .catch(() => this.dropped('no-key')) // The room asks for the key again when it needs it.
        .then(consumed)
  }

  // ---- channels of the client ------------------------------------------------------------------------------------------

  /** Sends to the tab, if it is connected. Else to the peer, or to its mailbox. */
  async send(
    bytes: Uint8Array,
    { to, reliable, ttlMs, ...options }: MailOptions & OwnerSendOptions,
    id?: Uint8Array,
  ): Promise<Via> {
    if (to === undefined) throw new TypeError('send: `to` is missing; name a peer')
    const peer = typeof to === 'string' ? to : to.id
    const link = this.#linkTo(to, 'send')
    if (reliable === false) {
      link?.connect()
      link?.sendDatagram(bytes)
      return link?.via ?? 'relay'
    }
    const isForTab = link !== undefined && link.connectionId === (to as Partial<Endpoint>).connectionId
    const { priority = 'normal', timeoutMs = DEFAULT_TIMEOUT_MS, signal } = options
    const byLink = async (path: PeerLink | undefined, timeoutMs: number) =>
      path?.send(options.isUnordered ? 'replies' : 'control', bytes, { ...options, timeoutMs }) ??
      this.#unreachable(peer)
    if (!this.parts.isPersistent || isForTab || id === undefined) return byLink(link, timeoutMs)
    const sending = this.loadFeatures().then(async (features) => {
      if (features?.away === undefined) return byLink(link, timeoutMs)
      // Mail may hold the message back for a while, and by then another link may lead to the peer.
      const newest = link && {
        tab: () => this.#linkTo(to, 'send')?.connectionId,
        send: (timeoutMs: number) => byLink(this.#linkTo(to, 'send'), timeoutMs),
      }
      const message = { to: peer as PeerId, id, data: bytes, priority, ttlMs, signal, link: newest }
      return (await features.away.send(message)).via
    })
    return this.#waitForMail(sending, { to: peer, id: toBase64url(id) }, timeoutMs)
  }

  /** Number of the application's reliable messages that no peer and no mailbox has yet. */
  get unsent(): number {
    let count = this.channels.unsent + this.#overdue + (this.features?.away?.inherited ?? 0)
    for (const view of this.views.values()) count += view.unsent
    return count
  }

  /** Limits the wait, but not the sending. An outcome that comes after the timeout is reported as a receipt. */
  #waitForMail(sending: Promise<Via>, mail: Omit<MailReceipt, 'state'>, timeoutMs: number): Promise<Via> {
    return new Promise((resolve, reject) => {
      const alarm = setAlarm(nowMs() + timeoutMs, () => {
        const cause = this.parts.edges.problem
        const why = cause ? ` (${cause.message})` : ''
        const problem = `neither the peer ${mail.to} nor its mailbox confirmed the message within ${timeoutMs} ms${why}`
        const hint =
          'The client keeps trying, so do not send it again. A `receipt` event reports the outcome.'
        reject(new WaypostError('timeout', problem, { hint, cause, messageId: mail.id }))
        this.#overdue++
        void sending
          .finally(() => this.#overdue--)
          .then(
            (via) => via === 'mailbox' || this.channels.receiptCame({ ...mail, state: 'delivered' }),
            // After `closed`, the message is still in the outbox.
            ({ code }) => code === 'closed' || this.channels.receiptCame({ ...mail, state: 'failed' }),
          )
      })
      void sending.then(resolve, reject).then(alarm.cancel)
    })
  }

  checkRight(to?: To): void {
    const peer = typeof to === 'string' ? to : to?.id
    for (const room of this.rooms.values())
      if (room.members.some(({ id }) => id === peer))
        room.connection.machine.roster.requireRight(this.parts.identity, 'mail')
  }

  audience(): never {
    throw new TypeError('sendFile: `to` is missing; name a peer')
  }

  tabOf(to: To): Endpoint {
    return this.#linkTo(to, 'request') ?? this.#unreachable(typeof to === 'string' ? to : to.id)
  }

  /** Returns the link to that tab. If it is not connected, returns the link to another tab of the peer. */
  #linkTo(to: To, what: string): PeerLink | undefined {
    const { id, connectionId = '' } = (typeof to === 'string' ? { id: to } : to) as Partial<Endpoint> &
      Contact
    const toTab = this.links.all.get(connectionId)
    const link = toTab?.isKnown && toTab.id === id ? toTab : this.links.find(id, what)
    return link?.isMet ? link : undefined
  }

  #unreachable(peer: string): never {
    const cause = this.parts.isPersistent ? this.#featuresError : undefined
    const hint = cause === undefined ? {} : { cause, hint: 'Mail did not open. `cause` says why.' }
    throw new WaypostError('peer-unreachable', `the peer ${peer} is in no room with this client`, hint)
  }

  // ---- streams -------------------------------------------------------------------------------------------------------

  async openStream(tab: Endpoint): Promise<PeerStream> {
    return (await this.#openStreams()).openForChannel(tab)
  }

  /** All calls wait for the same promise, so that messages stay in order while the code loads. */
  #openStreams(): Promise<Streams> {
    this.#loadingStreams ??= import('./channels/stream-router.ts').then(({ Streams }) => {
      this.streams ??= new Streams(this)
      return this.streams
    })
    this.#loadingStreams.catch(() => {
      this.#loadingStreams = undefined
    })
    return this.#loadingStreams
  }

  // ---- links ---------------------------------------------------------------------------------------------------------

  pathChanged(link: PeerLink): void {
    this.features?.linkChanged(link)
    this.#statusChanged()
    if (!link.isReachable && !link.isKnown) this.tabLeft(link)
  }

  directChanged({ connectionId }: PeerLink): void {
    for (const view of this.views.values()) view.linkChanged(connectionId)
  }

  tabLeft({ id }: PeerLink): void {
    this.features?.away?.peerLeft(id)
  }

  linkEnded(link: PeerLink): void {
    this.streams?.linkEnded(link)
  }

  /** `moved`: the client uses another edge. Links keep what they have. */
  #networkChanged(kind: 'networkChanged' | 'moved'): void {
    for (const connection of this.connections) connection.dispatch({ kind })
    if (kind === 'moved') this.features?.edgeMoved()
    else this.links.networkChanged()
  }

  // ---- the end -------------------------------------------------------------------------------------------------------

  /** Leaves all rooms when last messages have arrived, or after a second. */
  async #close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    for (const stop of this.#stopWatching) stop()
    clearTimeout(this.#loadTimer)
    this.features?.abort()
    // Rooms stop receiving now, but keep their sockets until the peers know that our streams have ended.
    const streams = this.streams?.close()
    for (const view of this.views.values()) void view.close(streams)
    for (const room of this.rooms.values()) void room.leave(streams)
    await Promise.all([streams, ...this.#leaving.values()])
    await this.features?.close()
    this.parts.edges.close()
    this.links.close()
    await this.parts.release()
  }
}
