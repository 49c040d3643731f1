// The application's side of a room. It decides which members the application sees, lets only their
// messages through, and emits `missed` when some are lost.
//
// This is the host of the membership machine (protocol/rooms/membership/machine.ts), which
// decides when to emit `join`, `update` and `leave`, and when to send our presence.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { encodeMessage, isMessageOrRequest } from '../../protocol/core/channels/messages.ts'
import { DENIED, type Rejection } from '../../protocol/core/wire/frame-registry.ts'
import type { RoomEvent, RoomEventOf } from '../../protocol/rooms/client/machine.ts'
import { type Departure, type KnownMember, lacks } from '../../protocol/rooms/client/roster.ts'
import {
  type MembershipEffect,
  type MembershipInput,
  MembershipMachine,
} from '../../protocol/rooms/membership/machine.ts'
import type { Fields, HandleState, Room, RoomEvents, RoomPeer } from '../core/api.ts'
import { nowMs } from '../core/base/clock.ts'
import type { Endpoint } from '../core/base/endpoint.ts'
import type { SharedResource } from '../core/base/handles.ts'
import { MachineRunner, oncePerMicrotask } from '../core/base/machine-runner.ts'
import type { IncomingItem } from '../core/channels/admit-content.ts'
import type { Channels } from '../core/channels/channels.ts'
import { type ReceivedMessage, rejectAndCount } from '../core/channels/messages.ts'
import type { ActiveRoom, ApplicationView } from './active-room.ts'
import type { ViewServices } from './client-services.ts'
import { HostTracker, type MemberEntry, MemberList, OwnMember } from './members.ts'
import type { RoomConnection } from './room-connection.ts'
import { RoomTransport, type VersionedPresence } from './room-transport.ts'

/** What the application has had since before the client was ready (open-room.ts). */
type ApplicationParts = Pick<RoomView, 'shared' | 'channels'>

/**
 * - `visible`: the application sees the member.
 * - `blocked`: the application has blocked the member, which still gets our keys and broadcasts.
 * - `excluded`: the member is hidden, and does not get the room's key. Either a feature keeps it
 *   out, or it is an *impostor*, whose identity does not belong to the user that the edge names.
 */
type Standing = 'visible' | 'blocked' | 'excluded'

type Input = MembershipInput<IncomingItem>
type Effect = MembershipEffect<IncomingItem>

export class RoomView implements ApplicationView {
  readonly name: string
  /** Joins and leaves the room, and calls this view with the events of `connection`. */
  readonly activeRoom: ActiveRoom
  readonly connection: RoomConnection
  /** Passes state and events to the `Room` objects that the application holds. */
  readonly shared: SharedResource<RoomEvents<Fields>>

  readonly self: OwnMember
  /** Only the visible members. `activeRoom.members` has all, whatever their standing. */
  readonly members: MemberList
  readonly hostTracker: HostTracker
  readonly channels: Channels<RoomPeer<Fields>>
  readonly transport: RoomTransport

  /** The application sees `shared.state` instead, which changes after this. */
  state: HandleState = 'loading'
  /**
   * The members whose key is not the one known for their user. ../host/feature-registry.ts
   * sets it.
   */
  unapproved: Room['unapproved'] = []

  readonly client: ViewServices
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

  /** `stay` tells this join from the client's others. */
  constructor(
    activeRoom: ActiveRoom,
    client: ViewServices,
    { shared, channels }: ApplicationParts,
    presence: Fields,
    stay: number,
  ) {
    const { name, connection } = activeRoom
    this.name = name
    this.activeRoom = activeRoom
    this.connection = connection
    this.client = client
    this.shared = shared
    this.channels = channels

    this.self = new OwnMember(this)
    this.members = new MemberList(client.links, this.#machine)
    this.hostTracker = new HostTracker(this)
    this.transport = new RoomTransport(this, client, stay)

    this.self.changePresence(presence)

    // If we have entered, and lack only some members' presence, a timeout need not fail the join.
    shared.timeoutError = (timeoutMs = 0) =>
      this.state === 'online' ? void this.#becomeReady() : activeRoom.timeoutError(timeoutMs)
  }

  /** The members that were here before us are listed, or we have stopped waiting for them. */
  #becomeReady(): void {
    if (this.state !== 'closed') {
      this.shared.setState(this.state, undefined, true)
    }
  }

  onJoinFailed(error: WaypostError): void {
    this.shared.setFailure(error)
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

    return this.client.links.blocked.has(endpoint.id) ? 'blocked' : 'visible'
  }

  /** Lets a feature keep certain members out of the room. */
  exclude(isExcluded: (endpoint: Endpoint) => boolean): void {
    this.#isExcludedByFeature = isExcluded
    this.refilter()
  }

  /** Call this when the standing of any member may have changed. */
  refilter(): void {
    for (const member of this.activeRoom.members) {
      const standing = this.#standingOf(member)
      if (standing === 'excluded') {
        this.client.links.findByEndpoint(member)?.withdraw(this.name)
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
    const proceed = () => this.reportMissed(from.connectionId)

    // A sender that we have forgotten can no longer be named.
    const reject = (reason: Rejection) => reason !== 'unwanted' && this.#reportGap()
    this.admit({ from, size: 0, waitsForJoinEvent: true, wasListed: true, proceed, reject })
  }

  /** Emits `missed` for messages from this member. */
  reportMissed(connectionId: string): void {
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

  // ---- presence and unreliable broadcasts -------------------------------------------------------

  updatePresence(changes: Fields): void {
    this.self.changePresence(changes)
    this.#dispatch({ kind: 'ownPresenceChanged', otherSenders: this.#countOtherSenders() })
  }

  /** Sends to everyone without acknowledgements, as often as the room's rate limit allows. */
  broadcast(data: Uint8Array): void {
    this.#dispatch({ kind: 'sendUnreliable', data, otherSenders: this.#countOtherSenders() })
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
  // still being sent. `onSocketEnded` then stops sending too.

  /**
   * Closes the room for the application at once. The socket stays open for up to a second more,
   * until our last messages have been delivered and `sending` has settled.
   */
  async close(sending?: Promise<void>, error?: WaypostError): Promise<void> {
    if (this.state === 'closed') {
      return
    }

    // Release the room's name first, because a `state` listener may join the room again.
    const leaving = this.activeRoom.leave(Promise.all([this.transport.flush(), sending]))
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

  /** Called by `activeRoom` when the socket has closed for good, so nothing more can be sent. */
  onSocketEnded(error: WaypostError): void {
    // If a failure has made us leave, `error` says only that we have left.
    this.transport.end(this.shared.error ?? error)
  }
}

function isGuest({ credentials }: KnownMember): boolean {
  return credentials.length === 0
}
