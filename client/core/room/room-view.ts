// The application's side of a room: who is in it, and whose messages get through. The edge's
// *roster* lists the members, and the membership machine (protocol/core/room/membership/machine.ts)
// turns that into `join`, `update` and `leave` events. This class runs that machine, and keeps the
// room's other parts informed of the members:
//
// - room-sender.ts and message-delivery.ts send messages, and message-receiver.ts receives them.
// - sealed-frames.ts encrypts what goes to everyone through the edge, with the room's key.
// - room-handle.ts builds the public `Room`.
//
// A member is an *endpoint*, such as one browser tab. A *guest* is a member that has joined only to
// reach somebody, and has neither presence nor the key.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { encodeMessage, hasContent } from '../../../protocol/core/channels/messages.ts'
import type { RoomEvent, RoomEventOf } from '../../../protocol/core/room/client/machine.ts'
import {
  type Departure,
  type KnownMember,
  lacks,
} from '../../../protocol/core/room/client/roster.ts'
import { isGuest } from '../../../protocol/core/room/key/credentials.ts'
import {
  type MembershipEffect,
  type MembershipInput,
  MembershipMachine,
} from '../../../protocol/core/room/membership/machine.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Fields, HandleState, Room, RoomEvents, RoomPeer } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { type Endpoint, isServerUser } from '../base/endpoint.ts'
import { SharedResource } from '../base/handles.ts'
import { MachineRunner, oncePerMicrotask } from '../base/machine-runner.ts'
import { mergePresence } from '../base/presence.ts'
import { Channels } from '../channels/channels.ts'
import { type Arrival, type ReceivedMessage, reject } from '../channels/messages.ts'
import type { ActiveRoom, ApplicationView } from './active-room.ts'
import { type FormerRoom, getFormerRooms } from './former-rooms.ts'
import { MemberList, type TrackedMember } from './member-list.ts'
import { MessageDelivery } from './message-delivery.ts'
import { MessageReceiver, type ReceivingRoom, type VersionedPresence } from './message-receiver.ts'
import { type HandleServices, type HandleSource, ROOM_EVENTS } from './room-handle.ts'
import { RoomSender, type SenderServices, type SendingView } from './room-sender.ts'
import { type FramesClient, SealedFrames } from './sealed-frames.ts'
import { SelfAndHost } from './self-and-host.ts'
import { sendDatagram } from './sending.ts'

export interface ViewServices extends FramesClient, HandleServices, SenderServices {}

export class RoomView implements ApplicationView, HandleSource, ReceivingRoom, SendingView {
  readonly name: string
  /** The room's connection to the edge. */
  readonly active: ActiveRoom
  readonly delivery: MessageDelivery
  readonly receiver: MessageReceiver
  readonly frames: SealedFrames
  /** Our own entry in the room, and which member is its *host*. */
  readonly selfAndHost: SelfAndHost
  readonly members: MemberList
  /** The state and the events that all `Room` objects (*handles*) of this room share. */
  readonly shared: SharedResource<RoomEvents<Fields>>
  readonly channels: Channels<RoomPeer<Fields>>
  readonly sender: RoomSender

  /**
   * The room's current state. `stateChanged` sets it first, then updates the members, and only then
   * tells the handles, so `shared.state` can briefly lag behind.
   */
  state: HandleState = 'connecting'
  presence: Fields = {}
  presenceVersion = 0
  /** The members whose key is not the one known for their user. ../host/impostors.ts sets it. */
  unapproved: Room['unapproved'] = []

  readonly #client: ViewServices
  /** Marks the roster's members that may hold the key, which includes the blocked ones. */
  readonly #keyHolders = new WeakSet<KnownMember>()
  readonly #ready = Promise.withResolvers<void>()
  readonly #machine = new MembershipMachine<Arrival>()
  readonly #runner = new MachineRunner<MembershipInput<Arrival>, MembershipEffect<Arrival>>(
    this.#machine,
    (effect) => this.#perform(effect),
  )
  /**
   * Schedules an `endOfTurn` input after a batch of other inputs. The machine waits for it before
   * it sends our presence, so several changes in a row result in one message.
   */
  readonly #endTurn = oncePerMicrotask(() => this.#runner.dispatch({ kind: 'endOfTurn' }))
  /** Set by a feature that keeps certain endpoints out of the room. */
  #isExcludedByFeature: ((endpoint: Endpoint) => boolean) | undefined
  /** True if messages of an unknown sender were missed while nobody listened for `missed`. */
  #hasUnreportedGap = false
  /** The message numbers that we store when we close, in case we join this room again. */
  readonly #former: FormerRoom

  constructor(active: ActiveRoom, client: ViewServices, presence: Fields) {
    this.name = active.name
    this.active = active
    this.#client = client
    this.members = new MemberList(client.links, this.#machine)
    this.sender = new RoomSender(this, client)
    this.channels = new Channels(this.sender)

    this.selfAndHost = new SelfAndHost(active.connection, client.parts.identity, {
      onHost: (host) => this.#announceHost(host),
      presenceOf: (member) => this.#presenceOf(member),
    })

    this.frames = new SealedFrames(active, client, {
      holders: this.#keyHolders,
      onOpened: (from, frame) => this.receiver.receiveFrame(from, frame),
      onUnreadable: (from, label, isForUs) => this.receiver.skipUnreadable(from, label, isForUs),
      onGap: () => this.receiver.onLogGap(),
      onAppended: (id) => this.delivery.confirm(id),
      resealPresence: () => this.dispatch({ kind: 'resealPresence' }),
    })

    const { connectionId } = client.parts.identity
    const { handover, inbox } = getFormerRooms(client).take(this.name, connectionId)
    this.#former = { handover, inbox }
    this.delivery = new MessageDelivery(active.connection, this.frames, client.links, handover)
    this.receiver = new MessageReceiver(this, client, inbox)

    this.#ready.promise.catch(() => {}) // The error is reported to each caller of `join()`.
    this.#setPresence(presence)

    const title = `the room '${this.name}'`
    this.shared = new SharedResource<RoomEvents<Fields>>(title, ROOM_EVENTS, () => this.close())
  }

  /**
   * Resolves when the members that were here before us are listed, or when we have stopped waiting
   * for their presence. `join()` waits for this.
   */
  get ready(): Promise<void> {
    return this.#ready.promise
  }

  /** Reports a gap that has occurred while nobody listened for `missed`. */
  onListener(): void {
    if (this.#hasUnreportedGap) {
      this.reportGap()
    }
  }

  // ---- what the room's connection reports -------------------------------------------------------

  onEvent(event: RoomEvent): void {
    switch (event.kind) {
      case 'arrived':
        return this.#onArrived(event.member)
      case 'departed':
        return this.#onDeparted(event.member, event.departure)
      case 'returned':
      case 'reachChanged':
        return this.#onReachChanged(event.member)
      case 'entryChanged':
        this.#checkForUpdate(event.member.connectionId)
        return this.#readRosterPresence(event.member)
      case 'received':
        return this.#onReceived(event)
      case 'logResumed':
        return this.frames.onLogResumed(event.resumption)
      case 'logEntry':
        return this.frames.onLogEntry(event.entry)
      case 'rateLimited':
        return this.delivery.resend()
    }
  }

  #onArrived(endpoint: KnownMember): void {
    this.#client.features?.updateUnapproved(this.name, endpoint)

    // Ignore an excluded member, and one without a link. The latter happens if a malicious edge has
    // given it a connection id that already belongs to our link to another peer.
    const { links } = this.#client
    if (this.state === 'closed' || this.#isExcluded(endpoint) || !links.findByEndpoint(endpoint)) {
      return
    }

    const { id, connectionId } = endpoint
    if (!isGuest(endpoint)) {
      this.selfAndHost.update(endpoint)
    }

    const isBlocked = links.blocked.has(id)
    this.delivery.setBlocked(endpoint, isBlocked)

    // A blocked member shares the room's key, but we neither list it nor expect its messages.
    if (isBlocked) {
      this.receiver.forget(endpoint, { isBlocked })
      return this.#addKeyHolder(endpoint)
    }

    // Some of our earlier messages may be waiting for a key, and the newcomer must not be able to
    // read them. So the outbox, which sends our messages, hears of the member first, and can
    // withdraw those frames before the member becomes a holder of the key.
    this.delivery.addMember(endpoint)
    this.#addKeyHolder(endpoint)

    // The member may have left and come back before we have emitted all events of its last visit.
    // Those events read its old entry, so the machine must emit them before we replace that.
    this.dispatch({ kind: 'rejoining', member: connectionId })
    this.members.add(endpoint)
    this.dispatch({
      kind: 'arrived',
      member: connectionId,
      peer: id,
      userId: endpoint.access?.userId,
      isReachable: this.members.isReachable(endpoint),
      hasPresence: !isGuest(endpoint) && !lacks(endpoint, DENIED.presence),
    })

    this.#readRosterPresence(endpoint)
    this.#client.features?.membersChanged()
  }

  #addKeyHolder(endpoint: KnownMember): void {
    if (!isGuest(endpoint) && !this.#keyHolders.has(endpoint)) {
      this.#keyHolders.add(endpoint)
      this.frames.keys.update(endpoint)
    }
  }

  #onDeparted(endpoint: KnownMember, departure: Departure): void {
    this.#client.features?.updateUnapproved(this.name, endpoint)
    this.selfAndHost.departed(endpoint)

    // Whoever leaves with the room's key may make a new key necessary. A guest is reported too,
    // because it may still have the key from an earlier join as a full member.
    const wasKeyHolder = this.#keyHolders.delete(endpoint)
    if (wasKeyHolder || isGuest(endpoint)) {
      this.frames.keys.left(endpoint, departure)
    }

    this.delivery.setBlocked(endpoint, false)
    this.#remove(endpoint, departure)
  }

  /** Takes a member that has departed, or that is now hidden, out of the application's view. */
  #remove(endpoint: KnownMember, departure: Departure): void {
    const { connectionId } = endpoint
    this.delivery.removeMember(endpoint, departure)

    if (this.members.has(connectionId)) {
      this.channels.endpointLeft(endpoint)
      this.dispatch({ kind: 'departed', member: connectionId, hasLeft: departure === 'left' })
      this.#client.features?.membersChanged()
    }
  }

  #onReachChanged(endpoint: KnownMember): void {
    if (this.#keyHolders.has(endpoint)) {
      this.selfAndHost.update(endpoint)
      this.frames.keys.update(endpoint)
    }

    this.linkChanged(endpoint.connectionId)
  }

  #onReceived({ frameKind, member, payload }: RoomEventOf<'received'>): void {
    if (frameKind === 'broadcast') {
      void this.frames.open('unreliable', member, payload)
    }

    // `join()` waits longer for the presence of a member that is busy setting up its link to us.
    if (frameKind === 'relay' && this.#machine.isAwaited(member.connectionId)) {
      this.dispatch({ kind: 'signOfLife', member: member.connectionId })
    }
  }

  /**
   * Called when the route to a member has changed. A member also loses its route just before it
   * leaves, and that should not cause an `update` event, so we check only after a microtask.
   */
  pathChanged(connectionId: string): void {
    queueMicrotask(() => this.#checkForUpdate(connectionId))
  }

  /** Emits `update` if the member's path, user or rights differ from what the application sees. */
  #checkForUpdate(connectionId: string): void {
    if (this.members.isOutdated(connectionId)) {
      this.dispatch({ kind: 'detailsChanged', member: connectionId })
    }
  }

  /** Called when the member's socket or our direct link to it has changed. */
  linkChanged(connectionId: string): void {
    const endpoint = this.members.get(connectionId)?.endpoint
    if (endpoint !== undefined) {
      const isReachable = this.members.isReachable(endpoint)
      this.dispatch({ kind: 'reachChanged', member: connectionId, isReachable })
      this.pathChanged(connectionId)
    }
  }

  stateChanged(state: HandleState, error?: WaypostError): void {
    if (state === this.state || this.state === 'closed') {
      return
    }

    this.state = state
    this.sender.resendPresence() // The members may have seen us leave.

    if (state === 'closed') {
      this.#shutDown(error ?? this.shared.closedError())
    } else if (state === 'connected') {
      this.selfAndHost.entered()
      this.frames.onEntered()
      this.dispatch({ kind: 'entered' })
      this.#runner.dispatch({ kind: 'endOfTurn' }) // Our presence precedes our waiting messages.
      this.delivery.setOnline(true)
      this.receiver.setOnline(true)
    } else {
      this.selfAndHost.interrupted()
      this.#resign()
      this.frames.keys.interrupted()
      this.dispatch({ kind: 'interrupted' })
      this.delivery.setOnline(false)
      this.receiver.setOnline(false)
    }

    for (const { connectionId } of this.members.everyone) {
      this.linkChanged(connectionId)
    }

    // A listener of the events above may have closed the room in the meantime.
    if (state === this.state) {
      this.shared.setState(state, error)
    }
  }

  /**
   * Tells the members that we can still reach not to count on us as the host. Every member does so,
   * because it may be next in line. If this fails, they learn it from the edge, only later.
   */
  #resign(): void {
    const bytes = encodeMessage(this.name, { kind: 'resignation', term: this.selfAndHost.term })
    for (const member of this.members.everyone) {
      if (this.members.isReachable(member)) {
        this.delivery
          .sendUnordered(bytes, { priority: 'critical' }, member.connectionId)
          .catch(() => this.#client.dropped('resignation-unsent'))
      }
    }
  }

  // ---- the membership machine -------------------------------------------------------------------

  dispatch(input: MembershipInput<Arrival>): void {
    this.#runner.dispatch(input)
    this.#endTurn()
  }

  #perform(effect: MembershipEffect<Arrival>): void {
    switch (effect.kind) {
      case 'ready':
        return this.#ready.resolve()
      case 'release':
        return this.admit(effect.message)
      case 'refuse':
        return effect.message.refuse(effect.reason)
      case 'publishPresence':
        void this.frames.publishPresence(this.presenceVersion, this.presence)
        return
      case 'sendDatagrams':
        for (const { connectionId } of this.members.everyone) {
          sendDatagram(this.#client.links, connectionId, effect.data)
        }
        return
      case 'sendUnreliableFrame':
        void this.frames.sendUnreliable(effect.data)
        return
      case 'dropUnreliable':
        return this.#client.dropped('rate-limited')
      default:
        return this.#performForMember(effect)
    }
  }

  #performForMember(effect: Extract<MembershipEffect<Arrival>, { member: string }>): void {
    const tracked = this.members.get(effect.member)
    if (tracked === undefined) {
      return // A listener has closed the room.
    }

    const { endpoint } = tracked
    switch (effect.kind) {
      case 'join':
      case 'update':
        this.members.show(tracked, effect.state, effect.presence as Fields)
        return this.#announce(effect.kind, tracked.peer)

      case 'leave':
        this.members.hide(tracked)
        return this.#announce('leave', tracked.peer)

      case 'linkDrained':
        return this.#afterLastFrames(tracked, () =>
          this.receiver.forget(endpoint, { isBlocked: this.#isHidden(endpoint) }),
        )

      case 'forgotten':
        // This is the machine's last effect for the member.
        return this.#afterLastFrames(tracked, () => this.members.delete(effect.member))

      case 'sendPresence':
        return this.#sendPresence(effect.member, effect.as)
    }
  }

  /**
   * Emits `host` in a microtask. A new host is often caused by a join or a leave, and listeners
   * should find `room.peers` already updated. A host that has been replaced by then is skipped.
   */
  #announceHost(host: Room<Fields>['host']): void {
    queueMicrotask(() => {
      if (this.selfAndHost.host === host && this.state !== 'closed') {
        this.shared.emit('host', host)
      }
    })
  }

  /** The application's server can be a member too, but has an event of its own. */
  #announce(change: 'join' | 'update' | 'leave', peer: RoomPeer<Fields>): void {
    this.shared.emit(isServerUser(peer) ? 'server' : change, peer)
  }

  /** Calls `next` when a departed member's last frames have been opened, unless it is back. */
  #afterLastFrames(tracked: TrackedMember, next: () => void): void {
    const { connectionId } = tracked.endpoint
    this.frames.afterFrames(connectionId, () => {
      if (this.members.get(connectionId) === tracked) {
        next()
      }
    })
  }

  /** Emits `missed` for messages whose sender we do not know. */
  reportGap(): void {
    // A gap can occur before `join()` resolves, when the application cannot have a listener yet. We
    // then remember it, and `onListener` reports it again.
    const hasListener = [...this.shared.handles].some(({ listeners }) => listeners.has('missed'))
    this.#hasUnreportedGap = !hasListener

    if (this.state !== 'closed') {
      this.shared.emit('missed', undefined)
    }
  }

  reportMissed(connectionId: string): void {
    const tracked = this.members.get(connectionId)

    // The messages of a member that may not send would have been rejected anyway.
    if (tracked !== undefined && !lacks(tracked.endpoint, DENIED.send)) {
      this.shared.emit('missed', tracked.peer)
    }
  }

  // ---- blocked and excluded members -------------------------------------------------------------

  /** Lets a feature keep certain endpoints out of the room. */
  exclude(isExcluded: (endpoint: Endpoint) => boolean): void {
    this.#isExcludedByFeature = isExcluded
    this.refilter()
  }

  /** Hides the endpoints that are blocked or excluded now, and shows the others again. */
  refilter(): void {
    for (const endpoint of this.active.members) {
      if (this.#isExcluded(endpoint)) {
        this.#onDeparted(endpoint, 'revoked')
      } else if (this.#isHidden(endpoint)) {
        this.delivery.setBlocked(endpoint, true)
        this.#remove(endpoint, 'revoked')
      } else if (!this.members.has(endpoint.connectionId)) {
        this.#onArrived(endpoint)
      }
    }
  }

  /**
   * True if the member's key contradicts its user, or a feature keeps it out. Unlike a member that
   * the application has blocked, it does not get the room's key.
   */
  #isExcluded(endpoint: Endpoint): boolean {
    return Boolean(endpoint.access?.isImpostor || this.#isExcludedByFeature?.(endpoint))
  }

  #isHidden(endpoint: Endpoint): boolean {
    return this.#client.links.blocked.has(endpoint.id) || this.#isExcluded(endpoint)
  }

  // ---- presence ---------------------------------------------------------------------------------

  updatePresence(changes: Fields): void {
    this.#setPresence(changes)

    // The more members have recently sent presence, the more the machine throttles ours.
    const otherSenders = this.active.connection.machine.activeSenders(nowMs())
    this.dispatch({ kind: 'ownPresenceChanged', otherSenders })
    this.shared.emit('presence', this.presence)
  }

  #presenceOf(connectionId: string): Fields {
    const isSelf = connectionId === this.#client.parts.identity.connectionId
    return isSelf ? this.presence : (this.members.get(connectionId)?.peer.presence ?? {})
  }

  #setPresence(changes: Fields): void {
    this.presence = mergePresence(this.presence, changes)
    this.presenceVersion = ++this.#client.updateCounter
    this.sender.resendPresence()
  }

  #sendPresence(connectionId: string, as: 'datagram' | 'message'): void {
    const { presenceVersion: version, presence } = this
    const bytes = encodeMessage(this.name, { kind: 'presence', version, presence })
    if (as === 'datagram') {
      return sendDatagram(this.#client.links, connectionId, bytes)
    }

    const tracked = this.members.get(connectionId)
    const settle = (isDelivered: boolean) => {
      // Ignore the result if the member's entry has been removed or replaced by then.
      if (this.members.get(connectionId) === tracked) {
        this.dispatch({ kind: 'presenceSettled', member: connectionId, isDelivered })
      }
    }

    this.delivery.sendUnordered(bytes, { priority: 'critical' }, connectionId).then(
      () => settle(true),
      () => settle(false),
    )
  }

  /** Reads the presence that a member has published in its roster entry. */
  #readRosterPresence(endpoint: KnownMember): void {
    const { metadata } = endpoint
    if (metadata.length > 0 && this.members.has(endpoint.connectionId)) {
      void this.frames.open('presence', endpoint, metadata)
    }
  }

  onPresence(from: Endpoint, update: VersionedPresence, source: 'link' | 'edge'): void {
    const { version, presence } = update
    if (this.members.get(from.connectionId)?.endpoint.id === from.id) {
      this.dispatch({ kind: 'presence', member: from.connectionId, version, presence, source })
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  receiveKeyMessage(from: Endpoint, message: Uint8Array): void {
    this.frames.keys.receive(from, message)
  }

  /**
   * A message can arrive over a link before the edge has announced its sender, so the machine holds
   * such messages until then.
   */
  admit(arrival: Arrival): void {
    const { id, connectionId } = arrival.from
    if (this.state === 'closed') {
      return arrival.refuse('not-in-room')
    }

    if (this.#isHidden(arrival.from)) {
      return arrival.refuse('unwanted')
    }

    const state = this.#machine.stateOf(connectionId)
    const tracked = this.members.get(connectionId)
    const isStranger = state === undefined && !arrival.isFrame
    if (isStranger) {
      // A peer believes that it shares this room with us, but the edge has not announced it. Our
      // socket may have died unnoticed, so we ask the connection to test it.
      this.active.connection.dispatch({ kind: 'mayBeDead' })
    }

    const waitsForJoinEvent = state === 'arriving' && arrival.followsJoin
    if (isStranger || waitsForJoinEvent) {
      this.dispatch({ kind: 'hold', member: connectionId, message: arrival, bytes: arrival.bytes })
    } else if (tracked?.endpoint.id === id) {
      arrival.proceed(tracked)
    } else {
      arrival.refuse('not-in-room')
    }
  }

  /** Hands a message whose turn has come to its channel. */
  deliver(message: ReceivedMessage): void {
    const tracked = this.members.get(message.endpoint.connectionId)
    if (tracked?.endpoint.id !== message.endpoint.id) {
      return reject(this.#client, message, 'not-in-room')
    }

    if (this.#isHidden(tracked.endpoint)) {
      return reject(this.#client, message, 'unwanted')
    }

    // A member without the right to send may still answer requests.
    if (lacks(tracked.endpoint, DENIED.send) && hasContent(message)) {
      return reject(this.#client, message, 'not-allowed')
    }

    if (message.kind === 'resignation') {
      this.selfAndHost.resigned(tracked.endpoint.connectionId, message.term)
      return message.handling.finish()
    }

    this.members.markReceived(tracked)
    this.channels.receive({ ...message, from: tracked.peer })

    // A member's last requests can arrive after it has left. Nobody is waiting for the answers, so
    // we abort them at once.
    if (message.kind === 'request' && !this.members.has(tracked.endpoint.connectionId)) {
      this.channels.endpointLeft(tracked.endpoint)
    }
  }

  // ---- closing ----------------------------------------------------------------------------------

  /**
   * Closes the room for the application at once. The socket stays open for up to a second more,
   * until our last messages have been delivered and `sending` has settled.
   */
  async close(sending?: Promise<void>, error?: WaypostError): Promise<void> {
    if (this.state === 'closed') {
      return
    }

    // Release the room's name first, because a `state` listener may join the room again.
    const leaving = this.active.leave(Promise.all([this.delivery.flush(), sending]))
    this.stateChanged('closed', error)
    await leaving
  }

  stopSending(error: WaypostError): void {
    this.delivery.end(error)
    this.frames.keys.close()

    // Our next join need not repeat what has been confirmed since we began to leave.
    this.#former.handover = this.delivery.handOver()
  }

  #shutDown(error: WaypostError): void {
    this.selfAndHost.interrupted()
    this.members.clear()
    this.#runner.dispatch({ kind: 'close' })
    queueMicrotask(() => this.#runner.stop())
    this.receiver.close()

    this.#former.handover = this.delivery.handOver()
    getFormerRooms(this.#client).store(this.name, this.#former)

    this.#ready.reject(error)
    this.channels.close(error)
    this.#client.features?.membersChanged()
  }
}
