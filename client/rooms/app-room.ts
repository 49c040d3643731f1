// A room as the application sees it: its members, their presence, the host and the channels. It
// exists from the first `waypost.room()` (open-room.ts), and joins once the client is ready.
//
// It finds the recipients of what the channels send, which room-transport.ts then carries. It lets
// only the messages of visible members through, and emits `missed` when some are lost.
//
// This is the host of the membership machine (protocol/rooms/membership/machine.ts), which
// decides when to emit `join`, `update` and `leave`, and when to send our presence.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { encode } from '../../protocol/core/base/formats/basic-codecs.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { encodeMessage, isMessageOrRequest } from '../../protocol/core/channels/messages.ts'
import { isPeerId } from '../../protocol/core/identity/peer-id.ts'
import { DENIED, type Rejection } from '../../protocol/core/wire/frame-registry.ts'
import type { RoomEvent, RoomEventOf } from '../../protocol/rooms/client/machine.ts'
import { type Departure, type KnownMember, lacks } from '../../protocol/rooms/client/roster.ts'
import { ROOM_CREDENTIALS } from '../../protocol/rooms/delivery/frames.ts'
import {
  type MembershipEffect,
  type MembershipInput,
  MembershipMachine,
} from '../../protocol/rooms/membership/machine.ts'
import type {
  BaseWaypost,
  Fields,
  HandleState,
  Room,
  RoomEvents,
  RoomPeer,
  To,
  Via,
} from '../core/api.ts'
import { nowMs } from '../core/base/clock.ts'
import {
  adviceForUserId,
  belongsTo,
  describeRecipient,
  type Endpoint,
  parseRecipient,
} from '../core/base/endpoint.ts'
import { type OpenHandle, SharedResource, type Starter } from '../core/base/handles.ts'
import { MachineRunner, oncePerMicrotask } from '../core/base/machine-runner.ts'
import type { IncomingItem } from '../core/channels/admit-content.ts'
import { Channels } from '../core/channels/channels.ts'
import { type ReceivedMessage, readMessage, rejectAndCount } from '../core/channels/messages.ts'
import type { ChannelClient, ChannelOwner, OwnerSendOptions } from '../core/channels/owner.ts'
import { firstSuccess } from '../core/channels/recipients.ts'
import type { ClientParts } from '../core/client-parts.ts'
import type { ClientFeatures, Tracer } from '../core/extensions.ts'
import { createHandling } from '../core/link/handling.ts'
import { rejectionError } from '../core/link/send-options.ts'
import { HostTracker, type MemberEntry, MemberList, OwnMember } from './members.ts'
import type { RoomConnection, RoomConnectionOptions } from './room-connection.ts'
import type { RoomServices } from './room-services.ts'
import { RoomTransport, type TimedOptions, type VersionedPresence } from './room-transport.ts'

/** Like a change of `state`, each of these also causes a `change` event. */
export const CHANGE_EVENTS = ['join', 'leave', 'update', 'presence', 'host'] as const
const ROOM_EVENTS = [...CHANGE_EVENTS, 'change', 'missed', 'unapproved'] as const

/** What a room needs from the client (../runtime/client.ts). */
export interface JoiningClient extends ChannelClient, Starter {
  readonly api: BaseWaypost
  readonly scope: Pick<OpenHandle, 'follow'>
  readonly parts: ClientParts
  readonly features: ClientFeatures | undefined
}

/** What it needs from the client's peering (../runtime/peering.ts), which owns it. */
export interface RoomOwner extends RoomServices {
  readonly rooms: Map<string, AppRoom>
  readonly tracer: Tracer | undefined
  /** Returns a number that is higher than that of any earlier join. */
  nextStay(): number
  createConnection(name: string, options: RoomConnectionOptions): RoomConnection
}

/**
 * - `visible`: the application sees the member.
 * - `blocked`: the application has blocked the member, which still gets our keys and broadcasts.
 * - `excluded`: the member is hidden, and does not get the room's key. Either a feature keeps it
 *   out, or it is an *impostor*, whose identity does not belong to the user that the edge names.
 */
type Standing = 'visible' | 'blocked' | 'excluded'

type Input = MembershipInput<IncomingItem>
type Effect = MembershipEffect<IncomingItem>

export class AppRoom implements ChannelOwner {
  readonly client: JoiningClient
  readonly peering: RoomOwner
  readonly waypost: BaseWaypost
  readonly name: string
  /** The same as `name`, for the channels. */
  readonly room: string
  readonly password: string | undefined
  /** Passes the room's state and events to all of its handles. */
  readonly shared: SharedResource<RoomEvents<Fields>>
  readonly channels: Channels<RoomPeer<Fields>>

  readonly self: OwnMember
  /** Only the visible members. `connection.members` has all, whatever their standing. */
  readonly members: MemberList
  readonly hostTracker: HostTracker

  // `#join` sets these two once the client is ready. The channels make no calls before that.
  connection!: RoomConnection
  transport!: RoomTransport

  /** The application sees `shared.state` instead, which changes after this. */
  state: HandleState = 'loading'
  /**
   * The members whose key is not the one known for their user. ../host/feature-registry.ts
   * sets it.
   */
  unapproved: Room['unapproved'] = []

  readonly #machine = new MembershipMachine<IncomingItem>()
  readonly #runner = new MachineRunner<Input, Effect>(this.#machine, (effect) =>
    this.#perform(effect),
  )
  /**
   * Schedules an `endOfTurn` input after a batch of other inputs. The machine waits for it before
   * it sends our presence, so several changes in a row result in one message.
   */
  readonly #scheduleEndOfTurn = oncePerMicrotask(() => this.#runner.dispatch({ kind: 'endOfTurn' }))
  #isExcludedByFeature: ((endpoint: Endpoint) => boolean) | undefined
  /** True if messages of an unknown sender were missed while nobody listened for `missed`. */
  #hasUnreportedGap = false

  constructor(
    client: JoiningClient,
    peering: RoomOwner,
    name: string,
    presence: Fields,
    password: string | undefined,
  ) {
    this.client = client
    this.peering = peering
    this.waypost = client.api
    this.name = name
    this.room = name
    this.password = password

    const release = () => {
      peering.rooms.delete(name)
      return this.close()
    }

    this.shared = new SharedResource(`the room '${name}'`, ROOM_EVENTS, release, client)
    this.channels = new Channels(this)
    this.self = new OwnMember(this)
    this.members = new MemberList(peering, this.#machine)
    this.hostTracker = new HostTracker(this)
    this.self.changePresence(presence)

    peering.rooms.set(name, this)
    this.shared.startAfter(client.scope, () => this.#join())
  }

  // ---- joining ----------------------------------------------------------------------------------

  /** True from the start of the join, which waits for the client, until we begin to leave. */
  get hasConnection(): boolean {
    return this.connection?.isCurrent === true
  }

  #join(): void {
    const { peering, name, password } = this
    const stay = peering.nextStay()
    const { credentials: endpoint } = peering.parts.identity.connectionKey
    const credentials = encode(ROOM_CREDENTIALS, { endpoint, stay, passwordProof: NO_BYTES })

    this.connection = peering.createConnection(name, { credentials, password })
    this.transport = new RoomTransport(this, peering, stay)

    // If we have entered, and lack only some members' presence, a timeout need not fail the join.
    this.shared.timeoutError = (timeoutMs = 0) =>
      this.state === 'online' ? void this.#becomeReady() : this.connection.timeoutError(timeoutMs)

    this.connection.start(this)
  }

  /** The members that were here before us are listed, or we have stopped waiting for them. */
  #becomeReady(): void {
    if (this.state !== 'closed') {
      this.shared.setState(this.state, undefined, true)
    }
  }

  // ---- what the room's connection reports -------------------------------------------------------

  onEvent(event: RoomEvent): void {
    switch (event.kind) {
      case 'arrived':
        return this.#onArrived(event.member)
      case 'departed':
        return this.#onDeparted(event.member, event.departure, event.atMs)
      case 'revoked':
        return this.transport.onRevoked(event.atMs)

      case 'reachChanged':
        return this.#onSocketChanged(event.member)
      case 'entryChanged':
        this.#updateIfOutdated(event.member.connectionId)
        return this.#readPublishedPresence(event.member)
      case 'received':
        return this.#onReceived(event)
      case 'gap':
        return this.#reportGap()

      case 'appended':
        return this.transport.onAppended(event.number)

      case 'rateLimited':
        return this.transport.setOnline(true)
    }
  }

  #onReceived({ frameKind, member, payload }: RoomEventOf<'received'>): void {
    if (frameKind !== 'relay') {
      this.transport.receiveFromEdge(member, payload)
    }

    // `ready` waits longer for the presence of a member that is busy setting up its link to us.
    if (frameKind === 'relay' && this.#machine.isAwaited(member.connectionId)) {
      this.#dispatch({ kind: 'signOfLife', member: member.connectionId })
    }
  }

  stateChanged(state: HandleState, error?: WaypostError): void {
    if (state === this.state || this.state === 'closed') {
      return
    }

    this.state = state
    this.self.markPresenceUnsent() // The members may have seen us leave.

    if (state === 'closed') {
      this.#onClosed(this.shared.closedError(error))
    } else if (state === 'online') {
      this.#onConnected()
    } else {
      this.#onSocketLost()
    }

    for (const { connectionId } of this.members.current) {
      this.linkChanged(connectionId)
    }

    // A listener of the events above may have closed the room in the meantime.
    if (state === 'closed') {
      void this.shared.end(error)
    } else if (state === this.state && this.shared.isReady) {
      this.shared.setState(state)
    }
  }

  #onConnected(): void {
    this.hostTracker.onSelfEntered()
    this.transport.setOnline(true)
    this.#dispatch({ kind: 'entered' })

    // End the turn now, so that our presence is sent before the messages that have been waiting.
    this.#runner.dispatch({ kind: 'endOfTurn' })
  }

  #onSocketLost(): void {
    this.hostTracker.onSocketLost()
    this.#resign()
    this.#dispatch({ kind: 'interrupted' })
    this.transport.setOnline(false)
  }

  /**
   * Tells the members that we can still reach not to count on us as the host. Every member does so,
   * because it may be next in line. If this fails, they learn it from the edge, only later.
   */
  #resign(): void {
    // A host's term is identified by the time at which its socket connected.
    const term = this.hostTracker.connectedAtMs
    const bytes = encodeMessage(this.name, { kind: 'resignation', term })

    for (const member of this.members.current) {
      if (this.members.isReachable(member)) {
        this.transport
          .sendUnordered(member, bytes, { priority: 'critical' })
          .catch(() => this.client.dropped('resignation-unsent'))
      }
    }
  }

  // ---- who is visible ---------------------------------------------------------------------------

  isVisible(endpoint: Endpoint): boolean {
    return this.#standingOf(endpoint) === 'visible'
  }

  #standingOf(endpoint: Endpoint): Standing {
    if (endpoint.access?.isImpostor || this.#isExcludedByFeature?.(endpoint)) {
      return 'excluded'
    }

    return this.peering.links.blocked.has(endpoint.id) ? 'blocked' : 'visible'
  }

  /** Lets a feature keep certain members out of the room. */
  exclude(isExcluded: (endpoint: Endpoint) => boolean): void {
    this.#isExcludedByFeature = isExcluded
    this.refilter()
  }

  /** Call this when the standing of any member may have changed. */
  refilter(): void {
    for (const member of this.connection.members) {
      const standing = this.#standingOf(member)
      if (standing === 'excluded') {
        this.peering.links.findByEndpoint(member)?.withdraw(this.name)
        this.#onDeparted(member, 'revoked')
      } else if (standing === 'blocked') {
        this.transport.addMember(member)
        this.#removeVisible(member, 'revoked')
      } else if (!this.members.isCurrent(member.connectionId)) {
        this.#onArrived(member)
      }
    }
  }

  // ---- members that arrive, change and depart ---------------------------------------------------

  #onArrived(member: KnownMember): void {
    // The application finds impostors in `room.unapproved`, so each arrival and departure may
    // change that list.
    this.client.features?.updateUnapproved(this.name, member)

    const standing = this.#standingOf(member)
    if (this.state === 'closed' || standing === 'excluded') {
      return
    }

    if (!isGuest(member)) {
      this.hostTracker.onMemberChanged(member)
    }

    this.transport.addMember(member)
    if (standing === 'visible') {
      this.#addVisible(member)
    }
  }

  #addVisible(member: KnownMember): void {
    const { id: peerId, connectionId } = member

    // The member may have left and come back before we have emitted all events of its last stay.
    // Those events read its old entry, so `rejoining` makes the membership machine emit them before
    // we replace the entry. For a new member, it does nothing.
    this.#dispatch({ kind: 'rejoining', member: connectionId })
    this.members.add(member)
    this.#dispatch({
      kind: 'arrived',
      member: connectionId,
      peer: peerId,
      userId: member.access?.userId,
      isReachable: this.members.isReachable(member),
      hasPresence: !isGuest(member) && !lacks(member, DENIED.presence),
    })

    this.#readPublishedPresence(member)
    this.client.features?.membersChanged()
  }

  /** `atMs` is the edge's time of the departure, if the edge has reported it. */
  #onDeparted(member: KnownMember, departure: Departure, atMs = 0): void {
    this.client.features?.updateUnapproved(this.name, member)
    this.hostTracker.onMemberLeft(member)
    this.transport.removeMember(member, departure, atMs)
    this.#removeVisible(member, departure)
  }

  #removeVisible(member: KnownMember, departure: Departure): void {
    const { connectionId } = member
    if (this.members.isCurrent(connectionId)) {
      this.channels.requests.endpointLeft(member)
      this.#dispatch({ kind: 'departed', member: connectionId, isDeliberate: departure === 'left' })
      this.client.features?.membersChanged()
    }
  }

  /** The member has lost or regained its socket. */
  #onSocketChanged(member: KnownMember): void {
    if (!isGuest(member) && this.#standingOf(member) !== 'excluded') {
      this.hostTracker.onMemberChanged(member)
    }

    this.transport.onListed(member)
    this.linkChanged(member.connectionId)
  }

  /** Called when the way to a member has changed. */
  linkChanged(connectionId: string): void {
    const entry = this.members.entryOf(connectionId)

    if (entry !== undefined) {
      const isReachable = this.members.isReachable(entry.member)
      this.#dispatch({ kind: 'reachChanged', member: connectionId, isReachable })
      this.transport.reroute()

      // A member also loses its way just before it leaves, which should not cause an `update`.
      queueMicrotask(() => this.#updateIfOutdated(connectionId))
    }
  }

  #updateIfOutdated(connectionId: string): void {
    if (this.members.isOutdated(connectionId)) {
      this.#dispatch({ kind: 'detailsChanged', member: connectionId })
    }
  }

  /** A member publishes its encrypted presence as its `metadata` at the edge. */
  #readPublishedPresence(member: KnownMember): void {
    if (member.metadata.length > 0 && this.members.isCurrent(member.connectionId)) {
      void this.transport.readPresence(member)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  async send(bytes: Uint8Array, { to, ...options }: OwnerSendOptions): Promise<Via> {
    this.#throwIfClosed()

    const timedOptions = { ...options, timeoutMs: options.timeoutMs ?? DEFAULT_TIMEOUT_MS }
    if (to !== undefined && this.findOwnEndpoint(to)) {
      const sending = this.#sendToSelf(bytes, timedOptions)

      // The sender of an unreliable message never learns that it was rejected.
      return options.reliable === false ? sending.catch(() => 'direct') : sending
    }

    if (options.reliable === false) {
      return this.#sendUnreliable(bytes, to)
    }

    if (to === undefined) {
      return this.#sendReliable(bytes, timedOptions)
    }

    // The message goes to all endpoints that `to` names, and the first confirmation is enough.
    const sends = this.#requireRecipients(to).map((member) =>
      this.#sendReliable(bytes, timedOptions, member),
    )
    return firstSuccess(sends)
  }

  /** Sends to one member, or to everyone if there is no `recipient`. */
  async #sendReliable(
    message: Uint8Array,
    options: OwnerSendOptions & TimedOptions,
    recipient?: KnownMember,
  ): Promise<Via> {
    const { transport, members, self } = this
    const recipients = recipient === undefined ? members.current : [recipient]
    const { bytes, confirm } = self.attachPresence(
      message,
      recipients,
      options.priority ?? 'normal',
    )

    let sending: Promise<Via>
    if (recipient === undefined) {
      sending = transport.broadcast(bytes, options)
    } else if (options.isUnordered) {
      sending = transport.sendUnordered(recipient, bytes, options)
    } else {
      sending = transport.sendTo(recipient, bytes, options)
    }

    const via = await sending
    confirm()
    return via
  }

  /** Passes a message to our own channels, as if it had arrived over a direct link. */
  async #sendToSelf(bytes: Uint8Array, options: TimedOptions): Promise<Via> {
    // Listeners must not run before the call that sends to them has returned.
    await Promise.resolve()
    this.#throwIfClosed()

    const { transport, self } = this
    const outcome = Promise.withResolvers<Via>()
    const cancelDeadline = transport.setSendDeadline(options, outcome.reject)

    // The receiving channel accepts or refuses the message, and that verdict settles the send.
    const onVerdict = (rejection?: Rejection) =>
      rejection ? outcome.reject(rejectionError(rejection)) : outcome.resolve('direct')
    const onFinished = () => {} // No link is involved, so there is no flow control to update.
    const handling = createHandling(onVerdict, onFinished)

    const message = readMessage(self.endpoint, bytes, 'direct', handling)
    if (message === undefined) {
      handling.reject('invalid')
    } else {
      this.channels.receive({
        ...message,
        from: { ...self.snapshot, state: 'connected', via: 'direct' },
      })
    }

    return outcome.promise.finally(cancelDeadline)
  }

  /** Sends without acknowledgements. Returns the route to the first recipient. */
  #sendUnreliable(bytes: Uint8Array, to: To | undefined): Via {
    const { peering, members, transport } = this
    const endpoints = to === undefined ? members.current : this.#requireRecipients(to)

    if (to === undefined) {
      // The machine sends it as often as the room's rate limit allows.
      this.#dispatch({
        kind: 'sendUnreliable',
        data: bytes,
        otherSenders: this.#countOtherSenders(),
      })
    } else {
      for (const endpoint of endpoints) {
        transport.sendDatagram(endpoint, bytes)
      }
    }

    const [first] = endpoints
    const firstLink = first && peering.links.findByEndpoint(first)
    return firstLink?.via ?? 'relay'
  }

  // ---- finding recipients -----------------------------------------------------------------------

  /** Returns our own endpoint if `to` names this very tab. */
  findOwnEndpoint(to: To): Endpoint | undefined {
    const { endpoint } = this.self
    const isOwnTab = parseRecipient(to).connectionId === endpoint.connectionId
    return isOwnTab && belongsTo(endpoint, to) ? endpoint : undefined
  }

  /** Returns all other members, or undefined if we do not know them at the moment. */
  listEveryone(): readonly Endpoint[] | undefined {
    this.#throwIfClosed()

    // While we are reconnecting, an empty list does not mean that the room is empty.
    const { current } = this.members
    const knowsMembers = current.length > 0 || this.state === 'online'
    return knowsMembers ? current : undefined
  }

  /** Returns the most active of the members that `to` names. Throws if there are none. */
  findEndpoint(to: To): Endpoint {
    return this.members.mostActive(this.#requireRecipients(to))
  }

  #requireRecipients(to: To): readonly KnownMember[] {
    this.#throwIfClosed()

    const recipients = this.members.find(to)
    if (recipients.length === 0) {
      throw this.#notInRoomError(to)
    }

    return recipients
  }

  #notInRoomError(to: To): WaypostError {
    const isForOneTab = Boolean(parseRecipient(to).connectionId)
    const includesUs = isForOneTab
      ? this.findOwnEndpoint(to) !== undefined
      : belongsTo(this.self.endpoint, to)
    if (includesUs) {
      return new WaypostError('peer-unreachable', '`to` names nobody in the room but this tab', {
        hint: 'A tab can send itself only messages and requests, with `to: room.self`.',
      })
    }

    if (typeof to === 'string' && this.members.entryOf(to) !== undefined) {
      return new WaypostError('peer-unreachable', '`to` is a connection id, and not a peer id', {
        hint: 'To address one tab, pass its entry of `room.peers`.',
      })
    }

    const mayBeUserId = typeof to === 'string' && !isPeerId(to)
    return new WaypostError(
      'peer-unreachable',
      `${describeRecipient(to)} is not in the room '${this.name}'`,
      mayBeUserId ? { hint: adviceForUserId(to) } : {},
    )
  }

  // ---- permissions and reports ------------------------------------------------------------------

  /** Throws if the recipient has a new key that awaits approval, or we lack the right to send. */
  assertMaySend(to?: To): void {
    const { features, parts } = this.client
    const { roster } = this.connection.machine

    features?.extensions.checkKey?.(to)
    roster.requireRight(parts.identity, 'send')
  }

  /** Called when a channel has dropped a message, because too many were waiting for a listener. */
  onOverflow({ endpoint, isBroadcast }: ReceivedMessage): void {
    // The sender of a room-wide message is not notified when one member rejects it, so we report
    // the loss to our own application.
    if (isBroadcast) {
      this.#reportMissed(endpoint.connectionId)
    }
  }

  get tracer(): Tracer | undefined {
    return this.peering.tracer
  }

  #throwIfClosed(): void {
    if (this.state === 'closed') {
      throw this.shared.closedError(this.shared.error)
    }
  }

  // ---- incoming messages ------------------------------------------------------------------------
  //
  // The transport has each message admitted twice: first to wait until the edge has listed its
  // sender, and when its turn has come, to wait for that sender's `join` event.

  /** Lets the item proceed, refuses it, or holds it until we know more about its sender. */
  admit(item: IncomingItem): void {
    const { from } = item
    if (this.state === 'closed') {
      return item.reject('not-in-room')
    }

    if (!this.isVisible(from)) {
      return item.reject('unwanted')
    }

    // An item on a link can overtake the edge's notice that its sender has joined. If we no
    // longer know a sender that was listed, it has left.
    const senderState = this.#machine.stateOf(from.connectionId)
    const isOfLaterStay = item.isOfLaterStay?.() ?? false
    const mayBeJoining = (senderState === undefined && !item.wasListed) || isOfLaterStay
    if (mayBeJoining) {
      // The notice could also be missing because our socket has died, so we have it tested.
      this.connection.dispatch({ kind: 'mayBeDead' })
    }

    // An 'arriving' member is in the roster, but the application has not had its `join` event yet.
    const precedesJoinEvent = senderState === 'arriving' && item.waitsForJoinEvent
    if (mayBeJoining || precedesJoinEvent) {
      const held = { member: from.connectionId, message: item, bytes: item.size, isOfLaterStay }
      return this.#dispatch({ kind: 'hold', ...held })
    }

    const sender = this.#findSender(from)
    return sender === undefined ? item.reject('not-in-room') : item.proceed(sender)
  }

  /** Hands a message whose turn has come to its channel, once its sender has had its `join`. */
  deliverAfterJoin(message: ReceivedMessage): void {
    const reject = (reason: Rejection) => {
      rejectAndCount(this.client, message, reason)

      // The sender of a broadcast never learns of that, so we tell our own application.
      if (reason === 'overloaded' && message.isBroadcast) {
        this.#reportGap()
      }
    }

    const { endpoint: from, size } = message
    const proceed = () => this.#deliver(message, this.#findSender(from) as MemberEntry)
    this.admit({ from, size, waitsForJoinEvent: true, wasListed: true, proceed, reject })
  }

  #deliver(message: ReceivedMessage, sender: MemberEntry): void {
    const { member } = sender

    // A member without the right to send may still answer requests.
    if (lacks(member, DENIED.send) && isMessageOrRequest(message)) {
      return rejectAndCount(this.client, message, 'not-allowed')
    }

    if (message.kind === 'resignation') {
      this.hostTracker.onResigned(member.connectionId, message.term)
      return message.handling.finish()
    }

    sender.receivedAtMs = nowMs()
    this.channels.receive({ ...message, from: sender.snapshot })

    // A member's last requests can arrive after it has left. Nobody is waiting for the answers, so
    // we abort them at once.
    if (message.kind === 'request' && !this.members.isCurrent(member.connectionId)) {
      this.channels.requests.endpointLeft(member)
    }
  }

  onPresence(from: Endpoint, update: VersionedPresence, source: 'link' | 'edge'): void {
    const { version, presence } = update
    if (this.#findSender(from) !== undefined) {
      this.#dispatch({ kind: 'presence', member: from.connectionId, version, presence, source })
    }
  }

  /**
   * Also finds a member that has just left. It compares the peer id too, because a malicious edge
   * can give a connection id to another peer.
   */
  #findSender({ id, connectionId }: Endpoint): MemberEntry | undefined {
    const entry = this.members.entryOf(connectionId)
    return entry?.member.id === id ? entry : undefined
  }

  // ---- lost messages ----------------------------------------------------------------------------

  reportMissedAfterJoin(from: Endpoint): void {
    const proceed = () => this.#reportMissed(from.connectionId)

    // A sender that we have forgotten can no longer be named.
    const reject = (reason: Rejection) => reason !== 'unwanted' && this.#reportGap()
    this.admit({ from, size: 0, waitsForJoinEvent: true, wasListed: true, proceed, reject })
  }

  /** Emits `missed` for messages from this member. */
  #reportMissed(connectionId: string): void {
    const entry = this.members.entryOf(connectionId)

    // The messages of a member that may not send would have been rejected anyway.
    if (entry !== undefined && !lacks(entry.member, DENIED.send)) {
      this.shared.emit('missed', entry.snapshot)
    }
  }

  /** Emits `missed` for messages whose sender we do not know. */
  #reportGap(): void {
    // A gap can occur while the room is loading, before the application has added its listener.
    // We then remember the gap, and `onListener` reports it again.
    const handles = [...this.shared.handles]
    this.#hasUnreportedGap = !handles.some(({ listeners }) => listeners.has('missed'))

    if (this.state !== 'closed') {
      this.shared.emit('missed', undefined)
    }
  }

  /** Called when the application adds any listener. Repeats a report that nobody has received. */
  onListener(): void {
    if (this.#hasUnreportedGap) {
      this.#reportGap()
    }
  }

  // ---- our presence -----------------------------------------------------------------------------

  updatePresence(changes: Fields): void {
    this.self.changePresence(changes)
    if (this.hasConnection) {
      this.#dispatch({ kind: 'ownPresenceChanged', otherSenders: this.#countOtherSenders() })
    }

    this.shared.emit('presence', this.self.presence)
  }

  /** The more members have been sending recently, the more the machine throttles us. */
  #countOtherSenders(): number {
    return this.connection.machine.activeSenders(nowMs())
  }

  #sendPresence(entry: MemberEntry, as: 'datagram' | 'message'): void {
    const { connectionId } = entry.member
    const { presenceVersion: version, presence } = this.self
    const bytes = encodeMessage(this.name, { kind: 'presence', version, presence })
    if (as === 'datagram') {
      return this.transport.sendDatagram(entry.member, bytes)
    }

    const settle = (isDelivered: boolean) => {
      if (this.#isLatestEntry(entry)) {
        this.#dispatch({ kind: 'presenceSettled', member: connectionId, isDelivered })
      }
    }

    this.transport.sendUnordered(entry.member, bytes, { priority: 'critical' }).then(
      () => settle(true),
      () => settle(false),
    )
  }

  // ---- the membership machine -------------------------------------------------------------------

  /** Passes an input to the machine, and schedules the `endOfTurn` that must follow it. */
  #dispatch(input: Input): void {
    this.#runner.dispatch(input)
    this.#scheduleEndOfTurn()
  }

  #perform(effect: Effect): void {
    switch (effect.kind) {
      case 'ready':
        // The messages that have been waiting are sent then, which must not interrupt the machine.
        return queueMicrotask(() => this.#becomeReady())
      case 'release':
        // The machine has stopped holding this message, so we treat it as if it had just arrived.
        return this.admit(effect.message)
      case 'reject':
        return effect.message.reject(effect.reason)
      case 'publishPresence':
        return this.transport.publishPresence(this.self.presenceVersion, this.self.presence)
      case 'sendDatagrams':
        for (const member of this.members.current) {
          this.transport.sendDatagram(member, effect.data)
        }
        return
      case 'sendUnreliableFrame':
        return this.transport.sendUnreliable(effect.data)
      case 'dropUnreliable':
        return this.client.dropped('rate-limited')
      default:
        return this.#performForMember(effect)
    }
  }

  #performForMember(effect: Extract<Effect, { member: string }>): void {
    const connectionId = effect.member
    const entry = this.members.entryOf(connectionId)
    if (entry === undefined) {
      return // A listener has closed the room.
    }

    switch (effect.kind) {
      case 'join':
      case 'update':
        this.members.list(entry, effect.state, effect.presence as Fields)
        this.shared.emit(effect.kind, entry.snapshot)
        return

      case 'leave':
        this.members.unlist(entry)
        this.shared.emit('leave', entry.snapshot)
        return

      case 'linkDrained':
        // The member has departed, and nothing more will arrive over its link.
        return this.transport.afterLastFrames(entry.member, () => {})

      case 'forgotten':
        // This is the machine's last effect for the member.
        return this.transport.afterLastFrames(entry.member, () => {
          if (this.#isLatestEntry(entry)) {
            this.members.delete(connectionId)
          }
        })

      case 'sendPresence':
        return this.#sendPresence(entry, effect.as)
    }
  }

  /** False once the entry has been deleted, or replaced because its member has joined again. */
  #isLatestEntry(entry: MemberEntry): boolean {
    return this.members.entryOf(entry.member.connectionId) === entry
  }

  // ---- closing ----------------------------------------------------------------------------------
  //
  // A room closes in two steps. `#onClosed` stops receiving at once, while our last messages are
  // still being sent. The connection ends the transport once its socket has closed.

  /**
   * Closes the room for the application at once. The socket stays open for up to a second more,
   * until our last messages have been delivered and `sending` has settled.
   */
  async close(sending?: Promise<void>, error?: WaypostError): Promise<void> {
    if (!this.hasConnection || this.state === 'closed') {
      return
    }

    // Release the room's name first, because a `state` listener may join the room again.
    const leaving = this.connection.leave(Promise.all([this.transport.flush(), sending]))
    this.stateChanged('closed', error)
    await leaving
  }

  #onClosed(error: WaypostError): void {
    this.hostTracker.onSocketLost()
    this.members.clear()
    this.#runner.dispatch({ kind: 'close' })
    queueMicrotask(() => this.#runner.stop())
    this.transport.stopReceiving()
    this.channels.close(error)
    this.client.features?.membersChanged()
  }
}

function isGuest({ credentials }: KnownMember): boolean {
  return credentials.length === 0
}
