// Implements the public `Room` interface. This class makes no decisions about members itself: it is
// a view of the membership machine (protocol/core/room/membership/machine.ts), and leaves the
// ordering and repair of messages to room-delivery.ts.
//
// A received message passes through three stages. `admit` holds it until its sender is a member,
// the inbox holds it until all earlier messages have been delivered, and `#deliver` hands it to its
// channel.

import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import {
  type Departure,
  type KnownMember,
  lacks,
} from '../../../protocol/core/room/client/roster.ts'
import {
  type MembershipEffect,
  type MembershipInput,
  MembershipMachine,
  type Reach,
} from '../../../protocol/core/room/membership/machine.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Handle, HandleState, Peer, PeerState, Room, RoomEvents, To, Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { OpenHandle, Shared } from '../base/handles.ts'
import { loadPersistently } from '../base/lazy-code.ts'
import { MachineRunner, oncePerMicrotask } from '../base/machine-runner.ts'
import { checkOptions } from '../base/options.ts'
import { addressOf, belongsTo, contactOf, type Endpoint } from '../base/types.ts'
import { Channels, isReservedChannel } from '../channels/channels.ts'
import {
  type Arrival,
  type ChannelOwner,
  type OwnerSendOptions,
  type ReceivedMessage,
  reject,
} from '../channels/messages.ts'
import type { ClientFeatures } from '../extensions.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { ActiveRoom, RoomObserver } from './active-room.ts'
import { type DeliveryClient, RoomDelivery } from './room-delivery.ts'
import type { RosterPresence } from './roster-presence.ts'

/**
 * Maximum size of a peer's presence data. The data is sent in full with each change, and must fit
 * into the room's roster.
 */
const PRESENCE_BYTES_MAX = 960
/**
 * Maximum size of a media stream's metadata, which is repeated in every offer and answer of a call.
 */
const MEDIA_METADATA_BYTES_MAX = 3_000

/**
 * Merges changes into our presence. Throws if they are not an object, or if the result is too
 * large.
 */
export function mergePresence<Presence extends object>(
  value: Partial<Presence>,
  changes: Partial<Presence>,
): Partial<Presence> {
  if (typeof changes !== 'object' || changes === null)
    throw new TypeError('presence must be an object')
  const merged = { ...value, ...changes }
  const size = encodeCbor([merged], 'presence').length
  if (size > PRESENCE_BYTES_MAX)
    throw new WaypostError(
      'too-large',
      `presence has ${size} bytes; at most ${PRESENCE_BYTES_MAX} are allowed`,
      { hint: 'Send larger state on a channel.' },
    )
  return merged
}

/**
 * Delay of a timer that is started on `pagehide`. If the timer ever fires, the page must have been
 * restored from the back/forward cache.
 */
const PAGE_GONE_MS = 1_000

export interface RoomClient extends DeliveryClient {
  readonly features: ClientFeatures | undefined
  /**
   * The latest version number of this client's presence. It keeps growing across joins, because
   * members may remember an earlier one.
   */
  presenceVersion: number
  loadFeatures(): Promise<ClientFeatures | undefined>
  openStream(endpoint: Endpoint): Promise<PeerStream>
}

interface Member<Presence extends object> {
  readonly endpoint: KnownMember
  /**
   * The snapshot that the application sees. Each change creates a new object, so that React detects
   * it.
   */
  peer: Peer<Presence>
  /** The member's user and rights when the snapshot was made. */
  access?: Endpoint['access']
  receivedAtMs: number
}

export class RoomView<Presence extends object> implements ChannelOwner, RoomObserver {
  readonly room: string
  readonly delivery: RoomDelivery
  readonly #active: ActiveRoom
  readonly #client: RoomClient
  readonly #machine = new MembershipMachine<Arrival>()
  readonly #runner = new MachineRunner<MembershipInput<Arrival>, MembershipEffect<Arrival>>(
    this.#machine,
    (effect) => this.#perform(effect),
  )
  readonly #endTurn = oncePerMicrotask(() => this.#runner.dispatch({ kind: 'endOfTurn' }))
  /** All members that the membership machine tracks, in any state. */
  readonly #members = new Map<string, Member<Presence>>()
  /** The members that have been announced to the application. */
  readonly #listed = new Set<Member<Presence>>()
  #peers: readonly Peer<Presence>[] | undefined
  readonly shared: Shared<RoomEvents<Presence>>
  readonly channels = new Channels<Peer<Presence>>(this)
  #presence: Partial<Presence> = {}
  #version = 0
  /** Undefined until the room first becomes large. */
  #roster: Promise<RosterPresence | undefined> | undefined
  #isExcluded: (endpoint: Endpoint) => boolean = () => false
  #hasMissedUnknownSender = false
  /**
   * The handles are told after the members have been updated, so their state can briefly lag behind
   * this one.
   */
  #state: HandleState = 'connecting'

  constructor(active: ActiveRoom, client: RoomClient, presence: Partial<Presence>) {
    this.room = active.name
    this.#active = active
    this.#client = client
    this.delivery = new RoomDelivery(active.connection, client, {
      receive: (message) => this.receive(message),
      deliver: (message) => this.#deliver(message),
      missed: (member) => this.#missed(member),
    })
    this.#setPresence(presence)
    const events = ['join', 'leave', 'update', 'presence', 'missed', 'media'] as const
    this.shared = new Shared<RoomEvents<Presence>>(`the room '${this.room}'`, events, () =>
      this.close(),
    )
  }

  /** Returns a new handle for `join()`. */
  open(): Room<Presence> {
    const view = this
    const handle = new OpenHandle(this.shared)
    handle.onListener = () => this.#hasMissedUnknownSender && this.#missed()
    const none: never[] = []
    const room: Room<Presence> = handle.expose<Omit<Room<Presence>, keyof Handle>>({
      name: this.room,
      get peers() {
        view.#peers ??= [...view.#listed].map(({ peer }) => peer)
        return handle.signal.aborted ? none : view.#peers
      },
      get claims() {
        return view.#active.connection.machine.roster.access.get(
          view.#client.parts.identity.connectionId,
        )?.claims
      },
      get presence() {
        return view.#presence
      },
      updatePresence: (changes) => {
        handle.signal.throwIfAborted()
        this.updatePresence(changes)
      },
      channel: (name, options) => this.channels.open(name, options, handle),
      addMedia: (stream, options = {}) => {
        handle.signal.throwIfAborted()
        checkOptions('addMedia', options, ['to', 'metadata'])
        const metadata = encodeCbor([options.metadata], 'metadata')
        if (metadata.length > MEDIA_METADATA_BYTES_MAX)
          throw new RangeError(
            `addMedia: metadata must have at most ${MEDIA_METADATA_BYTES_MAX} bytes`,
          )
        if (typeof RTCPeerConnection !== 'function')
          throw new WaypostError('unsupported', 'this runtime has no RTCPeerConnection')
        const { to } = options
        const sharing = this.#client
          .loadFeatures()
          .then((all) => all?.extensions.addMedia?.(room as Room, stream, to, metadata))
        return handle.own(() => void sharing.then((end) => end?.()))
      },
    })
    return room
  }

  // ---- what the room's connection reports -------------------------------------------------------

  arrived(endpoint: KnownMember): void {
    const member = endpoint.connectionId
    // The endpoint has no link if a malicious edge has assigned it the connection id of another
    // peer's link.
    if (this.#state === 'closed' || this.#isHidden(endpoint) || !this.#client.links.to(endpoint))
      return
    this.#members.set(member, {
      endpoint,
      peer: this.#snapshot(endpoint, 'connected', {}),
      receivedAtMs: 0,
    })
    this.delivery.added(endpoint)
    this.#dispatch({ kind: 'arrived', member, reach: reachOf(endpoint) })
    this.linkChanged(member)
    this.#readRoster(endpoint)
    this.#client.features?.membersChanged()
  }

  departed(endpoint: KnownMember, departure: Departure): void {
    if (!this.#isMember(endpoint.connectionId)) return
    this.delivery.removed(endpoint.connectionId, departure === 'left')
    this.channels.endpointLeft(endpoint)
    this.#dispatch({
      kind: 'departed',
      member: endpoint.connectionId,
      hasLeft: departure === 'left',
    })
    this.#client.features?.membersChanged()
  }

  reachChanged(endpoint: KnownMember): void {
    const reach = reachOf(endpoint)
    this.delivery.reachChanged(endpoint.connectionId, reach)
    this.#dispatch({ kind: 'reachChanged', member: endpoint.connectionId, reach })
    this.pathChanged(endpoint.connectionId)
  }

  returned(endpoint: KnownMember): void {
    this.reachChanged(endpoint)
    this.delivery.returned(endpoint.connectionId)
  }

  described(endpoint: KnownMember): void {
    this.#refresh(endpoint.connectionId)
    this.#readRoster(endpoint)
  }

  /**
   * Waits for a microtask, because a member also loses its path just before it leaves, which
   * deserves no `update`.
   */
  pathChanged(member: string): void {
    queueMicrotask(() => this.#refresh(member))
  }

  /** Emits `update` if the member's path, user or rights differ from its snapshot. */
  #refresh(member: string): void {
    const known = this.#members.get(member)
    if (known === undefined || !this.#listed.has(known) || !this.#isMember(member)) return
    const { peer, access, endpoint } = known
    const hasSameAccess =
      access?.user === endpoint.access?.user && access?.denied === endpoint.access?.denied
    if (!hasSameAccess || peer.via !== this.#viaOf(member))
      this.#dispatch({ kind: 'detailsChanged', member })
  }

  #snapshot(endpoint: Endpoint, state: PeerState, presence: Partial<Presence>): Peer<Presence> {
    const { connectionId } = endpoint
    return { ...contactOf(endpoint), connectionId, state, presence, via: this.#viaOf(connectionId) }
  }

  #viaOf(connectionId: string): Via | undefined {
    const link = this.#client.links.all.get(connectionId)
    // If no relay is available, a link keeps using an unresponsive direct path. Report the peer as
    // unreachable in that case.
    return link?.via === 'direct' && !link.isDirectAlive ? undefined : link?.via
  }

  /**
   * Records in the roster whether we reach this member directly or through another member. Such a
   * link keeps the member listed even if the member loses its socket to the edge.
   */
  linkChanged(connectionId: string): void {
    const { connection } = this.#active
    const link = this.#client.links.all.get(connectionId)
    const isLinked =
      this.#isMember(connectionId) && !!(link?.isDirectAlive || link?.confirmedCircuit)
    if (connection.machine.roster.of(connectionId)?.isLinked === !isLinked)
      connection.dispatch({ kind: 'linked', connectionId, isLinked })
    this.pathChanged(connectionId)
  }

  stateChanged(state: HandleState, error?: WaypostError): void {
    if (state === this.#state || this.#state === 'closed') return
    this.#state = state
    if (state === 'closed') this.#stop(error ?? this.shared.closedError())
    else {
      this.delivery.setOnline(state === 'connected')
      this.#dispatch({ kind: state === 'connected' ? 'entered' : 'interrupted' })
    }
    for (const endpoint of this.everyone)
      if (state === 'reconnecting') this.reachChanged(endpoint)
      else this.pathChanged(endpoint.connectionId)
    if (state === this.#state) this.shared.setState(state, error)
  }

  // ---- the membership machine -------------------------------------------------------------------

  #dispatch(input: MembershipInput<Arrival>): void {
    this.#runner.dispatch(input)
    this.#endTurn()
  }

  #perform(effect: MembershipEffect<Arrival>): void {
    if (effect.kind === 'release') return this.admit(effect.message)
    if (effect.kind === 'refuse') return effect.message.refuse(effect.reason)
    if (effect.kind === 'publishPresence')
      return void this.#openRoster().then((roster) =>
        roster?.publish([this.#version, this.#presence]),
      )
    const member = this.#members.get(effect.member)
    if (member === undefined) return // A listener has closed the room.
    const { endpoint } = member
    switch (effect.kind) {
      case 'listed':
      case 'join':
      case 'update': {
        const presence = lacks(endpoint, DENIED.presence) ? {} : effect.presence
        member.peer = this.#snapshot(endpoint, effect.state, presence)
        member.access = endpoint.access
        this.#listed.add(member)
        this.#peers = undefined
        return void (effect.kind !== 'listed' && this.shared.emit(effect.kind, member.peer))
      }
      case 'leave':
        this.#listed.delete(member)
        this.#peers = undefined
        return void this.shared.emit('leave', member.peer)
      case 'silenced':
        return this.delivery.forget(effect.member, this.#isHidden(endpoint))
      case 'forgotten':
        return void this.#members.delete(effect.member)
      case 'evict':
        return this.#active.connection.dispatch({ kind: 'forget', connectionId: effect.member })
      case 'sendPresence':
        return this.#sendPresence(endpoint, effect.as)
    }
  }

  #isMember(connectionId: string): boolean {
    return (
      this.#members.has(connectionId) && (this.#machine.stateOf(connectionId) ?? 'left') !== 'left'
    )
  }

  #missed(connectionId?: string): void {
    if (connectionId === undefined) {
      // This can happen before `join()` resolves, so the event is deferred until the application
      // adds a listener.
      this.#hasMissedUnknownSender = ![...this.shared.handles].some(({ listeners }) =>
        listeners.has('missed'),
      )
      return void (this.#state !== 'closed' && this.shared.emit('missed', undefined))
    }
    const member = this.#members.get(connectionId)
    if (member !== undefined && !lacks(member.endpoint, DENIED.send))
      this.shared.emit('missed', member.peer)
  }

  /**
   * Hides the endpoints that the application has blocked or a feature has excluded, and shows the
   * others again.
   */
  refilter(isExcluded = this.#isExcluded): void {
    this.#isExcluded = isExcluded
    for (const endpoint of this.#active.members) {
      if (this.#isHidden(endpoint)) {
        this.departed(endpoint, 'revoked')
        this.linkChanged(endpoint.connectionId)
      } else if (!this.#isMember(endpoint.connectionId)) this.arrived(endpoint)
    }
  }

  #isHidden(endpoint: Endpoint): boolean {
    return this.#client.links.blocked.has(endpoint.id) || this.#isExcluded(endpoint)
  }

  // ---- presence ---------------------------------------------------------------------------------

  updatePresence(changes: Partial<Presence>): void {
    this.#setPresence(changes)
    this.#dispatch({ kind: 'ownPresenceChanged' })
    this.shared.emit('presence', this.#presence)
  }

  #setPresence(changes: Partial<Presence>): void {
    this.#presence = mergePresence(this.#presence, changes)
    this.#version = ++this.#client.presenceVersion
  }

  /**
   * Presence is sent on the channel whose name is the empty string. A message holds the version,
   * the presence, and a flag that requests the receiver's presence.
   */
  #sendPresence({ connectionId: member }: Endpoint, as: 'datagram' | 'message' | 'request'): void {
    const bytes = encodeCbor(
      [this.room, '', this.#version, this.#presence, as === 'request'],
      'presence',
    )
    if (as === 'datagram') return this.#sendDatagram(member, bytes)
    // Presence is sent ahead of all other messages, so that peers already have our presence when
    // our first message arrives.
    this.delivery
      .sendUnordered(member, bytes, { priority: 'critical', timeoutMs: DEFAULT_TIMEOUT_MS })
      .catch(({ cause }) =>
        this.#dispatch({ kind: 'presenceFailed', member, isAbsent: cause === 'not-in-room' }),
      )
  }

  #receivePresence(message: ReceivedMessage): void {
    const [, version, presence, isRequest] = message.values
    if (typeof version !== 'number' || typeof presence !== 'object')
      return reject(this, message, 'invalid')
    message.handling.finish()
    this.#dispatch({
      kind: 'presence',
      member: message.endpoint.connectionId,
      version,
      presence,
      isRequest: isRequest === true,
    })
  }

  /**
   * Reads the presence that a member has published in its roster entry. The first byte of the entry
   * is reserved for `PASSWORD_MARK`.
   */
  #readRoster(endpoint: KnownMember): void {
    if (endpoint.metadata.length <= 1 || !this.#isMember(endpoint.connectionId)) return
    void this.#openRoster().then((roster) =>
      roster?.receive(endpoint, endpoint.metadata.subarray(1)),
    )
  }

  receiveCertificate(endpoint: KnownMember, payload: Uint8Array): void {
    void this.#openRoster().then((roster) => roster?.receiveCertificate(endpoint, payload))
  }

  /** Resolves to undefined if the room closes before the code has loaded. */
  #openRoster(): Promise<RosterPresence | undefined> {
    const isClosed = () => this.#state === 'closed'
    this.#roster ??= loadPersistently(() => import('./roster-presence.ts'), isClosed).then((code) =>
      code?.openRosterPresence(this, this.#client, this.#active.connection),
    )
    return this.#roster
  }

  // ---- receiving --------------------------------------------------------------------------------

  receive(message: ReceivedMessage): void {
    const [channel] = message.values
    const isPresence = channel === ''
    this.admit({
      from: message.endpoint,
      bytes: message.size,
      // Replies and internal channels do not wait for the `join` event, because a peer that joins a
      // large room needs them to publish its presence.
      followsJoin:
        message.position !== undefined ||
        (typeof channel === 'string' && !isPresence && !isReservedChannel(channel)),
      proceed: () =>
        isPresence && !message.position
          ? this.#receivePresence(message)
          : this.delivery.receive(message),
      refuse: (reason) => reject(this, message, reason),
    })
  }

  /**
   * Receives either a request to resend lost messages (a repair request) or a sender's status
   * message.
   */
  receiveRepair(from: Endpoint, value: unknown, bytes: number): void {
    const proceed = () => this.delivery.receiveRepair(from, value)
    this.admit({
      from,
      bytes,
      followsJoin: true,
      proceed,
      refuse: () => this.dropped('not-a-member'),
    })
  }

  /**
   * A message can arrive over a link before the edge has announced its sender, so the machine holds
   * such messages until then.
   */
  admit(arrival: Arrival): void {
    const { id, connectionId: member } = arrival.from
    if (this.#state === 'closed') return arrival.refuse('not-in-room')
    if (this.#isHidden(arrival.from)) return arrival.refuse('unwanted')
    const state = this.#machine.stateOf(member)
    const known = this.#members.get(member)
    // If the edge has not announced the sender, our socket may be dead.
    if (state === undefined) this.#active.connection.dispatch({ kind: 'suspected' })
    if (state === undefined || (state === 'arriving' && arrival.followsJoin))
      this.#dispatch({ kind: 'hold', member, message: arrival, bytes: arrival.bytes })
    else if (known?.endpoint.id === id) arrival.proceed(known)
    else arrival.refuse('not-in-room')
  }

  #deliver(message: ReceivedMessage): void {
    const member = this.#members.get(message.endpoint.connectionId)
    if (member?.endpoint.id !== message.endpoint.id) return reject(this, message, 'not-in-room')
    if (this.#isHidden(member.endpoint)) return reject(this, message, 'unwanted')
    // A member without the right to send may still answer requests, and request the presence key.
    const [channel] = message.values
    if (
      lacks(member.endpoint, DENIED.send) &&
      typeof channel === 'string' &&
      !isReservedChannel(channel)
    )
      return reject(this, message, 'not-allowed')
    member.receivedAtMs = nowMs()
    this.channels.receive({ ...message, from: member.peer })
    // A member's last requests can arrive after it has left.
    if (message.values[3] !== undefined && !this.#isMember(member.endpoint.connectionId))
      this.channels.endpointLeft(member.endpoint)
  }

  overflowed({ endpoint, position }: ReceivedMessage): void {
    // The sender of a room-wide message is not notified when one member rejects it, so we report
    // the loss to our own application.
    if (position?.length === 3) this.#missed(endpoint.connectionId)
  }

  // ---- sending ----------------------------------------------------------------------------------

  get unsent(): number {
    return this.channels.unsent
  }

  checkRight(): void {
    this.#active.connection.machine.roster.requireRight(this.#client.parts.identity, 'send')
  }

  async send(bytes: Uint8Array, { to, ...options }: OwnerSendOptions): Promise<Via> {
    if (this.#state === 'closed') throw this.shared.closedError()
    const { links } = this.#client
    links.messageAtMs = nowMs()
    if (options.reliable === false) {
      const endpoints = to === undefined ? this.everyone : this.#endpointsOf(to)
      for (const { connectionId } of endpoints) this.#sendDatagram(connectionId, bytes)
      return links.all.get(endpoints[0]?.connectionId ?? '')?.via ?? 'relay'
    }
    const limits = { ...options, timeoutMs: options.timeoutMs ?? DEFAULT_TIMEOUT_MS }
    if (to === undefined) return this.delivery.sendAll(bytes, limits)
    const method = options.isUnordered ? 'sendUnordered' : 'sendTo'
    // A peer id or a user can refer to several endpoints. The message goes to all of them, and the
    // first confirmation is enough.
    const sending = this.#endpointsOf(to).map(({ connectionId }) =>
      this.delivery[method](connectionId, bytes, limits),
    )
    return Promise.any(sending).catch(({ errors }: AggregateError) => Promise.reject(errors[0]))
  }

  #sendDatagram(connectionId: string, bytes: Uint8Array): void {
    const link = this.#client.links.all.get(connectionId)
    link?.connect()
    link?.sendDatagram(bytes)
  }

  openStream(endpoint: Endpoint): Promise<PeerStream> {
    return this.#client.openStream(endpoint)
  }

  get everyone(): readonly KnownMember[] {
    return [...this.#members.values()]
      .map(({ endpoint }) => endpoint)
      .filter((endpoint) => this.#isMember(endpoint.connectionId))
  }

  audience(): readonly Endpoint[] | undefined {
    if (this.#state === 'closed') throw this.shared.closedError()
    const { everyone } = this
    return everyone.length > 0 || this.#state === 'connected' ? everyone : undefined
  }

  /** Returns the peer's reachable endpoint from which we most recently received something. */
  endpointOf(to: To): Endpoint {
    const rank = (endpoint: KnownMember) =>
      reachOf(endpoint) === 'none'
        ? -1
        : (this.#members.get(endpoint.connectionId)?.receivedAtMs ?? 0)
    return this.#endpointsOf(to).reduce((best, endpoint) =>
      rank(endpoint) > rank(best) ? endpoint : best,
    )
  }

  #endpointsOf(to: To): readonly KnownMember[] {
    if (this.#state === 'closed') throw this.shared.closedError()
    const { id, userId, connectionId } = addressOf(to)
    const named = this.#members.get(connectionId ?? '')?.endpoint
    if (named && belongsTo(named, to) && this.#isMember(named.connectionId)) return [named]
    const found =
      connectionId === undefined ? this.everyone.filter((endpoint) => belongsTo(endpoint, to)) : []
    if (found.length > 0) return found
    throw new WaypostError(
      'peer-unreachable',
      `the peer ${id ?? userId} is not in the room '${this.room}'`,
    )
  }

  get tracer() {
    return this.#client.features?.extensions
  }

  dropped(reason: DropReason): void {
    this.#client.dropped(reason)
  }

  // ---- closing ----------------------------------------------------------------------------------

  /**
   * The socket stays open until our last messages have been delivered and `sending` has settled,
   * for at most a second.
   */
  async close(sending?: Promise<void>, error?: WaypostError): Promise<void> {
    if (this.#state === 'closed') return
    this.#sayGoodbye()
    // Release the room's name first, because a `state` listener may join the room again.
    const leaving = this.#active.leave(Promise.all([this.delivery.flush(), sending]))
    this.stateChanged('closed', error)
    await leaving
  }

  /**
   * Called when the page is closed or put into the back/forward cache. If the page resumes, a newer
   * presence update cancels our leave notification.
   */
  pageHidden(): void {
    this.#sayGoodbye()
    setTimeout(() => this.updatePresence({}), PAGE_GONE_MS)
  }

  /**
   * Notifies linked members that we are leaving. Otherwise a member that is disconnected from the
   * edge would keep listing us for as long as the link lasts.
   */
  #sayGoodbye(): void {
    const goodbye = encodeCbor([this.room, '', ++this.#client.presenceVersion, null], 'presence')
    // On failure, the member detects the closed link.
    for (const { connectionId } of this.everyone.filter(({ isLinked }) => isLinked))
      this.delivery.sendUnordered(connectionId, goodbye, {}).catch(() => {})
  }

  #stop(error: WaypostError): void {
    this.#members.clear()
    this.#listed.clear()
    this.#peers = undefined
    this.#runner.dispatch({ kind: 'close' })
    queueMicrotask(() => this.#runner.stop())
    this.delivery.stopReceiving()
    void this.#roster?.then((roster) => roster?.close())
    this.channels.close(error)
    this.#client.features?.membersChanged()
  }
}

function reachOf({ attendance, isLinked }: KnownMember): Reach {
  if (attendance === 'present') return 'edge'
  return isLinked ? 'link' : 'none'
}
