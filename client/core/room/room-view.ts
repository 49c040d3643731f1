// Implements the public `Room` interface. The edge's *roster* lists who is in the room, and the
// membership machine (protocol/core/room/membership/machine.ts) turns that into `join`, `update`
// and `leave` events. This class keeps the snapshot that the application sees of each member, also
// after a leave until the member's last messages have arrived. It leaves the order of messages and
// the room's key to room-traffic.ts.
//
// active-room.ts calls this class with the events of the room's connection, and client.ts with the
// messages that arrive over links. A received message passes through three stages. `admit` holds it
// until its sender is a member, the *inbox* (message-delivery.ts) holds it until all earlier
// messages have been delivered, and `#deliver` hands it to its channel.
//
// The application does not see everyone in the roster:
// - A *blocked* member is one that the application has blocked. It still gets the room's key.
// - An *excluded* member gets no key. Its own key contradicts its user, or a feature has banned it.
// - *Hidden* means blocked or excluded.
//
// A *guest* has joined only to reach somebody, and has neither presence nor the key. Each member is
// an *endpoint*, which is one running client of a peer, such as a browser tab. The state machines
// identify it by its connection id, so a string called `member` holds such an id. A *frame* is a
// message that is encrypted with the room's key and sent through the edge.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { encodeMessage, hasContent } from '../../../protocol/core/channels/messages.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { LogEntry, Resumption } from '../../../protocol/core/room/client/log-reader.ts'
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
import type {
  Fields,
  Handle,
  HandleState,
  Peer,
  PeerState,
  Room,
  RoomEvents,
  RoomHost,
  To,
  Via,
} from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { OpenHandle, Shared } from '../base/handles.ts'
import { MachineRunner, oncePerMicrotask } from '../base/machine-runner.ts'
import { mergePresence } from '../base/presence.ts'
import {
  adviceForUserId,
  belongsTo,
  describeRecipient,
  type Endpoint,
  isServerUser,
  parseRecipient,
  toContact,
} from '../base/types.ts'
import { Channels } from '../channels/channels.ts'
import {
  type Arrival,
  type ChannelOwner,
  type OwnerSendOptions,
  type ReceivedMessage,
  readMessage,
  reject,
} from '../channels/messages.ts'
import { firstSuccess } from '../channels/recipients.ts'
import type { Tracer } from '../extensions.ts'
import { rejectionError } from '../link/deliveries.ts'
import { createHandling } from '../link/handling.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { ActiveRoom, ApplicationView } from './active-room.ts'
import { addMedia, type MediaServices } from './add-media.ts'
import type { MessageDelivery } from './message-delivery.ts'
import { openTraffic } from './room-traffic.ts'
import type { FramesClient, SealedFrames } from './sealed-frames.ts'
import { SelfAndHost } from './self-and-host.ts'
import { setSendDeadline, type TimedOptions } from './sending.ts'

const ROOM_EVENTS = [
  'join',
  'leave',
  'update',
  'presence',
  'host',
  'missed',
  'media',
  'mediaBlocked',
  'server',
  'unapproved',
] as const

export interface ViewServices extends FramesClient, MediaServices {
  readonly roomTracer: Tracer | undefined
  openStream(endpoint: Endpoint): Promise<PeerStream>
}

interface TrackedMember {
  readonly endpoint: KnownMember
  /**
   * The snapshot that the application sees. Each change creates a new object, so that React detects
   * it.
   */
  peer: Peer<Fields>
  /** The member's user and rights when the snapshot was made. */
  access?: Endpoint['access']
  /** True between the member's `join` and `leave` events. */
  isListed?: boolean
  /** When we last delivered a message from the member, or 0. */
  receivedAtMs: number
}

export class RoomView implements ChannelOwner, ApplicationView {
  readonly room: string
  readonly delivery: MessageDelivery
  readonly frames: SealedFrames
  /** Marks the roster's members that may hold the key, which includes the blocked ones. */
  readonly #keyHolders = new WeakSet<KnownMember>()
  readonly #ready = Promise.withResolvers<void>()
  readonly #active: ActiveRoom
  readonly #client: ViewServices
  readonly #selfAndHost: SelfAndHost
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
  /** All members that the membership machine tracks, in any state. */
  readonly #members = new Map<string, TrackedMember>()
  /** The cached value of `room.peers`. It is cleared whenever a member changes. */
  #peers: readonly Peer<Fields>[] | undefined
  #unapproved: Room['unapproved'] = []
  readonly #updateUnapprovedSoon = oncePerMicrotask(() => this.#updateUnapproved())
  /** The state and the events that all handles of this room share. */
  readonly shared: Shared<RoomEvents<Fields>>
  readonly channels = new Channels<Peer<Fields>>(this)
  #presence: Fields = {}
  #presenceVersion = 0
  /** Set by a feature that keeps certain endpoints out of the room. */
  #isBanned: ((endpoint: Endpoint) => boolean) | undefined
  /** True if messages of an unknown sender were missed while nobody listened for `missed`. */
  #hasUnreportedGap = false
  /**
   * The room's current state. `stateChanged` sets it first, then updates the members, and only then
   * tells the handles, so `shared.state` can briefly lag behind.
   */
  #state: HandleState = 'connecting'

  constructor(active: ActiveRoom, client: ViewServices, presence: Fields) {
    this.room = active.name
    this.#active = active
    this.#client = client

    this.#selfAndHost = new SelfAndHost(active.connection, client.parts.identity, (host) =>
      this.#announceHost(host),
    )

    const traffic = openTraffic(active, client, {
      holders: this.#keyHolders,
      admit: (arrival) => this.admit(arrival),
      presence: (from, version, presence) => this.#receiveSealedPresence(from, version, presence),
      resealPresence: () => this.#dispatch({ kind: 'republish' }),
      deliver: (message) => this.#deliver(message),
      missed: (member) => this.#reportMissed(member),
      encodePresence: () => this.#encodePresence(),
    })

    this.delivery = traffic.delivery
    this.frames = traffic.frames

    this.#ready.promise.catch(() => {}) // The error is reported to each caller of `join()`.
    this.#setPresence(presence)

    const title = `the room '${this.room}'`
    this.shared = new Shared<RoomEvents<Fields>>(title, ROOM_EVENTS, () => this.close())
  }

  // ---- the application's handle -----------------------------------------------------------------

  /**
   * Resolves when the members that were here before us are listed, or when we have stopped waiting
   * for their presence. `join()` waits for this.
   */
  get ready(): Promise<void> {
    return this.#ready.promise
  }

  /** Returns a new handle for `join()`. */
  open(): Room<Fields> {
    const view = this
    const handle = new OpenHandle(this.shared)
    handle.onListener = () => {
      if (this.#hasUnreportedGap) {
        this.#reportMissed()
      }
    }

    const emptyList: never[] = []
    const room: Room<Fields> = handle.expose<Omit<Room<Fields>, keyof Handle>>({
      name: this.room,
      get peers() {
        view.#peers ??= view.#listPeers().filter((peer) => !isServerUser(peer))
        return handle.signal.aborted ? emptyList : view.#peers
      },
      get servers() {
        return view.#listPeers().filter(isServerUser)
      },
      get unapproved() {
        return handle.signal.aborted ? emptyList : view.#unapproved
      },
      get self() {
        return view.#selfAndHost.self(view.#presence)
      },
      get host() {
        return view.#selfAndHost.host
      },
      now: () => this.#active.connection.machine.edgeTimeMs(nowMs()),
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
        return handle.own(addMedia(this.#client, room, stream, options))
      },
    })

    // Without the feature `calls`, a listener for media would never be called. Wrap `on`, so that
    // adding one throws instead.
    const { on } = room
    const checkedOn: typeof on = (event, listener) => {
      if (event === 'media' || event === 'mediaBlocked') {
        this.#client.requireFeature('calls', `the event '${event}'`)
      }

      return on(event, listener)
    }

    return Object.assign(room, { on: checkedOn })
  }

  /** Returns the people and the servers whose `join` has been announced. */
  #listPeers(): Peer<Fields>[] {
    return [...this.#members.values()].filter(({ isListed }) => isListed).map(({ peer }) => peer)
  }

  /**
   * Updates `room.unapproved`: the members whose key contradicts the user that the edge has named.
   */
  #updateUnapproved(): void {
    const unapproved = this.#active.members
      .filter(({ access }) => access?.isImpostor)
      .map(({ id, connectionId, access }) => ({ id, connectionId, userId: access?.statedUserId }))

    if (JSON.stringify(unapproved) !== JSON.stringify(this.#unapproved)) {
      this.#unapproved = unapproved
      this.shared.emit('unapproved')
    }
  }

  /**
   * Schedules an update of `room.unapproved` if this member can have changed it. An update scans
   * all members, so doing one for every arrival would make joining take quadratic time.
   */
  #checkUnapproved({ access }: KnownMember): void {
    if (access?.isImpostor || this.#unapproved.length > 0) {
      this.#updateUnapprovedSoon()
    }
  }

  // ---- what the room's connection reports -------------------------------------------------------

  arrived(endpoint: KnownMember): void {
    this.#checkUnapproved(endpoint)

    // Ignore an excluded member, and one without a link. The latter happens if a malicious edge has
    // given it a connection id that already belongs to our link to another peer.
    const { links } = this.#client
    if (this.#state === 'closed' || this.#isExcluded(endpoint) || !links.to(endpoint)) {
      return
    }

    const { id, connectionId } = endpoint
    if (!isGuest(endpoint)) {
      this.#selfAndHost.update(endpoint)
    }

    const isBlocked = links.blocked.has(id)
    this.delivery.setBlocked(connectionId, isBlocked)

    // A blocked member shares the room's key, but we neither list it nor expect its messages.
    if (isBlocked) {
      this.delivery.forget(endpoint, isBlocked)
      return this.#addKeyHolder(endpoint)
    }

    // Some of our earlier messages may be waiting for a key, and the newcomer must not be able to
    // read them. So the outbox, which sends our messages, hears of the member first, and can
    // withdraw those frames before the member becomes a holder of the key.
    this.delivery.added(endpoint)
    this.#addKeyHolder(endpoint)

    const snapshot = this.#snapshot(endpoint, 'connected', {})

    // The member may have left and come back before we have emitted all events of its last visit.
    // Those events read its old entry, so the machine must emit them before we replace that.
    this.#dispatch({ kind: 'replacing', member: connectionId })
    this.#members.set(connectionId, { endpoint, peer: snapshot, receivedAtMs: 0 })
    this.#dispatch({
      kind: 'arrived',
      member: connectionId,
      peer: id,
      userId: endpoint.access?.userId,
      isReachable: this.#isReachable(endpoint),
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

  departed(endpoint: KnownMember, departure: Departure): void {
    this.#checkUnapproved(endpoint)
    this.#selfAndHost.departed(endpoint)

    // Whoever leaves with the room's key may make a new key necessary. A guest is reported too,
    // because it may still have the key from an earlier join as a full member.
    const wasKeyHolder = this.#keyHolders.delete(endpoint)
    if (wasKeyHolder || isGuest(endpoint)) {
      this.frames.keys.left(endpoint, departure)
    }

    this.delivery.setBlocked(endpoint.connectionId, false)
    this.#remove(endpoint, departure)
  }

  /** Takes a member that has departed, or that is now hidden, out of the application's view. */
  #remove(endpoint: KnownMember, departure: Departure): void {
    const member = endpoint.connectionId
    this.delivery.removed(member, departure === 'timeout')

    if (this.#isMember(member)) {
      this.channels.endpointLeft(endpoint)
      this.#dispatch({ kind: 'departed', member, hasLeft: departure === 'left' })
      this.#client.features?.membersChanged()
    }
  }

  reachChanged(endpoint: KnownMember): void {
    if (this.#keyHolders.has(endpoint)) {
      this.#selfAndHost.update(endpoint)
      this.frames.keys.update(endpoint)
    }

    this.linkChanged(endpoint.connectionId)
  }

  /**
   * Called when a member has sent us something through the relay. If `join()` is still waiting for
   * that member's presence, this shows that the member is alive, and extends the wait.
   */
  receivedRelayed({ connectionId }: KnownMember): void {
    if (this.#machine.isAwaited(connectionId)) {
      this.#dispatch({ kind: 'heard', member: connectionId })
    }
  }

  resumed(resumption: Resumption): void {
    this.frames.resumed(resumption)
  }

  logged(entry: LogEntry): void {
    this.frames.logged(entry)
  }

  /** The member's entry in the roster has changed: its user, its rights or its presence. */
  described(endpoint: KnownMember): void {
    this.#checkForUpdate(endpoint.connectionId)
    this.#readRosterPresence(endpoint)
  }

  /**
   * Called when the route to a member has changed. A member also loses its route just before it
   * leaves, and that should not cause an `update` event, so we check only after a microtask.
   */
  pathChanged(member: string): void {
    queueMicrotask(() => this.#checkForUpdate(member))
  }

  /** Emits `update` if the member's path, user or rights differ from its snapshot. */
  #checkForUpdate(member: string): void {
    const tracked = this.#members.get(member)
    if (!tracked?.isListed || !this.#isMember(member)) {
      return
    }

    const { peer, access, endpoint } = tracked
    const hasSameAccess =
      access?.user === endpoint.access?.user && access?.denied === endpoint.access?.denied
    if (!hasSameAccess || peer.via !== this.#findVia(member)) {
      this.#dispatch({ kind: 'detailsChanged', member })
    }
  }

  #snapshot(endpoint: Endpoint, state: PeerState, presence: Fields): Peer<Fields> {
    const { connectionId } = endpoint
    const via = this.#findVia(connectionId)
    return { ...toContact(endpoint), connectionId, state, presence, via }
  }

  #findVia(connectionId: string): Via | undefined {
    const link = this.#client.links.all.get(connectionId)

    // If no relay is available, a link keeps using an unresponsive direct path. Report the peer as
    // unreachable in that case.
    return link?.via === 'direct' && !link.isDirectAlive ? undefined : link?.via
  }

  /** Called when the member's socket or our direct link to it has changed. */
  linkChanged(member: string): void {
    const endpoint = this.#members.get(member)?.endpoint
    if (endpoint !== undefined) {
      this.#dispatch({ kind: 'reachChanged', member, isReachable: this.#isReachable(endpoint) })
      this.pathChanged(member)
    }
  }

  /** A member without a socket can still be reached directly, or through another member. */
  #isReachable(endpoint: KnownMember): boolean {
    const link = this.#client.links.to(endpoint)
    const isLinked = link !== undefined && (link.isDirectAlive || Boolean(link.confirmedCircuit))
    return endpoint.attendance === 'present' || isLinked
  }

  stateChanged(state: HandleState, error?: WaypostError): void {
    if (state === this.#state || this.#state === 'closed') {
      return
    }

    this.#state = state

    if (state === 'closed') {
      this.#shutDown(error ?? this.shared.closedError())
    } else if (state === 'connected') {
      this.#selfAndHost.entered()
      this.frames.entered()
      this.#dispatch({ kind: 'entered' })
      this.#runner.dispatch({ kind: 'endOfTurn' }) // Our presence precedes our waiting messages.
      this.delivery.setOnline(true)
    } else {
      this.#selfAndHost.interrupted()
      this.frames.keys.interrupted()
      this.#dispatch({ kind: 'interrupted' })
      this.delivery.setOnline(false)
    }

    for (const { connectionId } of this.everyone) {
      this.linkChanged(connectionId)
    }

    // A listener of the events above may have closed the room in the meantime.
    if (state === this.#state) {
      this.shared.setState(state, error)
    }
  }

  // ---- the membership machine -------------------------------------------------------------------

  #dispatch(input: MembershipInput<Arrival>): void {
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
        void this.frames.publishPresence(this.#presenceVersion, this.#presence)
        return
      case 'sendDatagrams':
        for (const { connectionId } of this.everyone) {
          this.#sendDatagram(connectionId, effect.data)
        }
        return
      case 'sendUnreliableFrame':
        void this.frames.sendUnreliable(effect.data)
        return
      case 'dropUnreliable':
        return this.dropped('rate-limited')
      default:
        return this.#performForMember(effect)
    }
  }

  #performForMember(effect: Extract<MembershipEffect<Arrival>, { member: string }>): void {
    const member = this.#members.get(effect.member)
    if (member === undefined) {
      return // A listener has closed the room.
    }

    const { endpoint } = member
    switch (effect.kind) {
      case 'join':
      case 'update': {
        const presence = lacks(endpoint, DENIED.presence) ? {} : (effect.presence as Fields)
        member.peer = this.#snapshot(endpoint, effect.state, presence)
        member.access = endpoint.access

        if (!member.isListed) {
          // Moving the entry to the end keeps `room.peers` in the order of the `join` events.
          this.#members.delete(effect.member)
          this.#members.set(effect.member, member)
          member.isListed = true
        }

        return this.#announce(effect.kind, member.peer)
      }

      case 'leave':
        member.isListed = false
        return this.#announce('leave', member.peer)

      case 'silenced':
        // Nothing more will arrive over the member's link.
        return this.#afterFrames(member, () =>
          this.delivery.forget(endpoint, this.#isHidden(endpoint)),
        )

      case 'forgotten':
        // This is the machine's last effect for the member.
        return this.#afterFrames(member, () => this.#members.delete(effect.member))

      case 'sendPresence':
        return this.#sendPresence(effect.member, effect.as)
    }
  }

  /**
   * Emits `host` in a microtask. A new host is often caused by a join or a leave, and listeners
   * should find `room.peers` already updated. A host that has been replaced by then is skipped.
   */
  #announceHost(host: RoomHost): void {
    queueMicrotask(() => {
      if (this.#selfAndHost.host === host && this.#state !== 'closed') {
        this.shared.emit('host', host)
      }
    })
  }

  #announce(change: 'join' | 'update' | 'leave', peer: Peer<Fields>): void {
    this.#peers = undefined
    this.shared.emit(isServerUser(peer) ? 'server' : change, peer)
  }

  /** Calls `next` when a departed member's last frames have been opened, unless it is back. */
  #afterFrames(member: TrackedMember, next: () => void): void {
    const { connectionId } = member.endpoint
    this.frames.afterFrames(connectionId, () => {
      if (this.#members.get(connectionId) === member) {
        next()
      }
    })
  }

  /** False for a member that has departed, even while we keep its entry for its last messages. */
  #isMember(connectionId: string): boolean {
    return this.#members.has(connectionId) && this.#machine.has(connectionId)
  }

  /** Emits `missed`. Without a connection id, we do not know whose messages were lost. */
  #reportMissed(connectionId?: string): void {
    if (connectionId === undefined) {
      // A gap can occur before `join()` resolves, when the application cannot have a listener yet.
      // We then remember it, and `open` reports it again once a listener is added.
      const hasListener = [...this.shared.handles].some(({ listeners }) => listeners.has('missed'))
      this.#hasUnreportedGap = !hasListener

      if (this.#state !== 'closed') {
        this.shared.emit('missed', undefined)
      }

      return
    }

    const member = this.#members.get(connectionId)

    // The messages of a member that may not send would have been rejected anyway.
    if (member !== undefined && !lacks(member.endpoint, DENIED.send)) {
      this.shared.emit('missed', member.peer)
    }
  }

  // ---- blocked and excluded members -------------------------------------------------------------

  /**
   * Hides the endpoints that the application has blocked or a feature has excluded, and shows the
   * others again.
   */
  refilter(isBanned = this.#isBanned): void {
    this.#isBanned = isBanned
    for (const endpoint of this.#active.members) {
      if (this.#isExcluded(endpoint)) {
        this.departed(endpoint, 'revoked')
      } else if (this.#isHidden(endpoint)) {
        this.delivery.setBlocked(endpoint.connectionId, true)
        this.#remove(endpoint, 'revoked')
      } else if (!this.#isMember(endpoint.connectionId)) {
        this.arrived(endpoint)
      }
    }
  }

  /** Unlike a blocked member, an excluded one does not get the room's key. */
  #isExcluded(endpoint: Endpoint): boolean {
    return Boolean(endpoint.access?.isImpostor || this.#isBanned?.(endpoint))
  }

  #isHidden(endpoint: Endpoint): boolean {
    return this.#client.links.blocked.has(endpoint.id) || this.#isExcluded(endpoint)
  }

  // ---- presence ---------------------------------------------------------------------------------

  updatePresence(changes: Fields): void {
    this.#setPresence(changes)
    this.#dispatch({ kind: 'ownPresenceChanged', otherSenders: this.#otherSenders })
    this.shared.emit('presence', this.#presence)
  }

  #setPresence(changes: Fields): void {
    this.#presence = mergePresence(this.#presence, changes)
    this.#presenceVersion = ++this.#client.updateCounter
  }

  /**
   * How many other members have recently sent presence or unreliable frames. The machine uses this
   * number to throttle our own.
   */
  get #otherSenders(): number {
    return this.#active.connection.machine.activeSenders(nowMs())
  }

  #encodePresence(): Uint8Array {
    const version = this.#presenceVersion
    return encodeMessage(this.room, { kind: 'presence', version, presence: this.#presence })
  }

  #sendPresence(member: string, as: 'datagram' | 'message'): void {
    const bytes = this.#encodePresence()
    if (as === 'datagram') {
      return this.#sendDatagram(member, bytes)
    }

    // Presence is sent ahead of all other messages, so that peers already have our presence when
    // our first message arrives.
    const tracked = this.#members.get(member)
    const settle = (isDelivered: boolean) => {
      // Ignore the result if the member's entry has been removed or replaced by then.
      if (this.#members.get(member) === tracked) {
        this.#dispatch({ kind: 'presenceSettled', member, isDelivered })
      }
    }

    this.delivery.sendUnordered(bytes, { priority: 'critical' }, member).then(
      () => settle(true),
      () => settle(false),
    )
  }

  /** Reads the presence that a member has published in its roster entry. */
  #readRosterPresence(endpoint: KnownMember): void {
    const { metadata } = endpoint
    if (metadata.length > 0 && this.#isMember(endpoint.connectionId)) {
      void this.frames.open('presence', endpoint, metadata)
    }
  }

  #receiveSealedPresence(from: Endpoint, version: number, presence: object): void {
    const member = from.connectionId
    if (this.#members.get(member)?.endpoint.id === from.id) {
      this.#dispatch({ kind: 'presence', member, version, presence, source: 'edge' })
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  /** Receives a message from a link. */
  receive(message: ReceivedMessage): void {
    const proceed = () => {
      if (message.kind !== 'presence') {
        return this.delivery.receiveByLink(message)
      }

      const { endpoint, version, presence, handling } = message
      const member = endpoint.connectionId
      handling.finish()
      this.#dispatch({ kind: 'presence', member, version, presence, source: 'link' })
    }

    this.admit({
      from: message.endpoint,
      bytes: message.size,
      followsJoin: message.kind !== 'presence',
      proceed,
      refuse: (reason) => reject(this, message, reason),
    })
  }

  receiveUnreliable(from: KnownMember, frame: Uint8Array): void {
    void this.frames.open('unreliable', from, frame)
  }

  receiveKeyMessage(from: Endpoint, message: Uint8Array): void {
    this.frames.keys.receive(from, message)
  }

  /**
   * A message can arrive over a link before the edge has announced its sender, so the machine holds
   * such messages until then.
   */
  admit(arrival: Arrival): void {
    const { id, connectionId } = arrival.from
    if (this.#state === 'closed') {
      return arrival.refuse('not-in-room')
    }

    if (this.#isHidden(arrival.from)) {
      return arrival.refuse('unwanted')
    }

    const state = this.#machine.stateOf(connectionId)
    const tracked = this.#members.get(connectionId)
    const isStranger = state === undefined && !arrival.isFrame
    if (isStranger) {
      // A peer believes that it shares this room with us, but the edge has not announced it. Our
      // socket may have died unnoticed, so we ask the connection to test it.
      this.#active.connection.dispatch({ kind: 'suspected' })
    }

    const waitsForJoinEvent = state === 'arriving' && arrival.followsJoin
    if (isStranger || waitsForJoinEvent) {
      this.#dispatch({ kind: 'hold', member: connectionId, message: arrival, bytes: arrival.bytes })
    } else if (tracked?.endpoint.id === id) {
      arrival.proceed(tracked)
    } else {
      arrival.refuse('not-in-room')
    }
  }

  #deliver(message: ReceivedMessage): void {
    const member = this.#members.get(message.endpoint.connectionId)
    if (member?.endpoint.id !== message.endpoint.id) {
      return reject(this, message, 'not-in-room')
    }

    if (this.#isHidden(member.endpoint)) {
      return reject(this, message, 'unwanted')
    }

    // A member without the right to send may still answer requests.
    if (lacks(member.endpoint, DENIED.send) && hasContent(message)) {
      return reject(this, message, 'not-allowed')
    }

    member.receivedAtMs = nowMs()
    this.channels.receive({ ...message, from: member.peer })

    // A member's last requests can arrive after it has left. Nobody is waiting for the answers, so
    // we abort them at once.
    if (message.kind === 'request' && !this.#isMember(member.endpoint.connectionId)) {
      this.channels.endpointLeft(member.endpoint)
    }
  }

  overflowed({ endpoint, position }: ReceivedMessage): void {
    // The sender of a room-wide message is not notified when one member rejects it, so we report
    // the loss to our own application.
    if (position?.kind === 'roomWide') {
      this.#reportMissed(endpoint.connectionId)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  get unsent(): number {
    return this.channels.unsent
  }

  checkRight(to?: To): void {
    this.#client.features?.extensions.checkKey?.(to)
    this.#active.connection.machine.roster.requireRight(this.#client.parts.identity, 'send')
  }

  async send(bytes: Uint8Array, { to, ...options }: OwnerSendOptions): Promise<Via> {
    this.#checkOpen()
    this.#client.links.messageAtMs = nowMs()

    const limits = { ...options, timeoutMs: options.timeoutMs ?? DEFAULT_TIMEOUT_MS }
    if (to !== undefined && this.findOwnEndpoint(to)) {
      const sending = this.#sendToSelf(bytes, limits)

      // The sender of an unreliable message never learns that it was rejected.
      return options.reliable === false ? sending.catch(() => 'direct') : sending
    }

    if (options.reliable === false) {
      return this.#sendUnreliable(bytes, to)
    }

    if (to === undefined) {
      return this.delivery.send(bytes, limits)
    }

    // A peer id or a user can refer to several endpoints. The message goes to all of them, and the
    // first confirmation is enough.
    const sending = this.#findEndpoints(to).map(({ connectionId }) => {
      // The member holds our message until it has our presence, so the machine may send that first.
      this.#dispatch({ kind: 'addressing', member: connectionId })
      return options.isUnordered
        ? this.delivery.sendUnordered(bytes, limits, connectionId)
        : this.delivery.send(bytes, limits, connectionId)
    })

    return firstSuccess(sending)
  }

  /** Passes a message to our own channels, as if it had arrived over a direct link. */
  async #sendToSelf(bytes: Uint8Array, options: TimedOptions): Promise<Via> {
    // Listeners must not run before the call that sends to them has returned.
    await Promise.resolve()
    this.#checkOpen()

    const outcome = Promise.withResolvers<Via>()
    const cancelDeadline = setSendDeadline(this.#active.connection, options, outcome.reject)
    const handling = createHandling(
      (rejection) =>
        rejection ? outcome.reject(rejectionError(rejection)) : outcome.resolve('direct'),
      () => {},
    )

    const { endpoint } = this.#selfAndHost
    const message = readMessage(endpoint, bytes, 'direct', handling)
    if (message === undefined) {
      handling.refuse('invalid')
    } else {
      const self = this.#selfAndHost.self(this.#presence)
      this.channels.receive({ ...message, from: { ...self, state: 'connected', via: 'direct' } })
    }

    return outcome.promise.finally(cancelDeadline)
  }

  findOwnEndpoint(to: To): Endpoint | undefined {
    const { endpoint } = this.#selfAndHost
    const isThisTab = parseRecipient(to).connectionId === endpoint.connectionId
    return isThisTab && belongsTo(endpoint, to) ? endpoint : undefined
  }

  /** Returns the route to the first recipient. */
  #sendUnreliable(bytes: Uint8Array, to: To | undefined): Via {
    const endpoints = to === undefined ? this.everyone : this.#findEndpoints(to)

    if (to === undefined) {
      this.#dispatch({ kind: 'unreliable', data: bytes, otherSenders: this.#otherSenders })
    } else {
      for (const { connectionId } of endpoints) {
        this.#sendDatagram(connectionId, bytes)
      }
    }

    const firstLink = this.#client.links.all.get(endpoints[0]?.connectionId ?? '')
    return firstLink?.via ?? 'relay'
  }

  #sendDatagram(connectionId: string, bytes: Uint8Array): void {
    const link = this.#client.links.all.get(connectionId)
    link?.connect()
    link?.sendDatagram(bytes)
  }

  openStream(endpoint: Endpoint): Promise<PeerStream> {
    return this.#client.openStream(endpoint)
  }

  /** The current members, including those whose `join` has not been emitted yet. */
  get everyone(): readonly KnownMember[] {
    return [...this.#members.values()]
      .map(({ endpoint }) => endpoint)
      .filter((endpoint) => this.#isMember(endpoint.connectionId))
  }

  audience(): readonly Endpoint[] | undefined {
    this.#checkOpen()

    const { everyone } = this

    // While we are reconnecting, an empty list does not mean that the room is empty.
    const isKnown = everyone.length > 0 || this.#state === 'connected'
    return isKnown ? everyone : undefined
  }

  /** Returns the peer's reachable endpoint from which we most recently received something. */
  endpointOf(to: To): Endpoint {
    const rank = (endpoint: KnownMember) => {
      const receivedAtMs = this.#members.get(endpoint.connectionId)?.receivedAtMs ?? 0

      // An unreachable endpoint ranks below even one that has never sent anything.
      return this.#isReachable(endpoint) ? receivedAtMs : -1
    }

    return this.#findEndpoints(to).reduce((best, endpoint) =>
      rank(endpoint) > rank(best) ? endpoint : best,
    )
  }

  /** Returns the members that `to` names. Throws if there are none. */
  #findEndpoints(to: To): readonly KnownMember[] {
    this.#checkOpen()

    const { connectionId } = parseRecipient(to)
    const named = this.#members.get(connectionId ?? '')?.endpoint
    if (named && belongsTo(named, to) && this.#isMember(named.connectionId)) {
      return [named]
    }

    // A named endpoint that has left is not replaced by another one of the same peer.
    const candidates = connectionId === undefined ? this.everyone : []
    const found = candidates.filter((endpoint) => belongsTo(endpoint, to))
    if (found.length > 0) {
      return found
    }

    const isOnlyUs = connectionId
      ? this.findOwnEndpoint(to)
      : belongsTo(this.#selfAndHost.endpoint, to)
    if (isOnlyUs) {
      throw new WaypostError('peer-unreachable', '`to` names nobody in the room but this tab', {
        hint: 'A tab can send itself only messages and requests, with `to: room.self`.',
      })
    }

    throw new WaypostError(
      'peer-unreachable',
      `${describeRecipient(to)} is not in the room '${this.room}'`,
      typeof to === 'string' && !isPeerId(to) ? { hint: adviceForUserId(to) } : {},
    )
  }

  get tracer() {
    return this.#client.roomTracer
  }

  dropped(reason: DropReason): void {
    this.#client.dropped(reason)
  }

  // ---- closing ----------------------------------------------------------------------------------

  /**
   * Closes the room for the application at once. The socket stays open for up to a second more,
   * until our last messages have been delivered and `sending` has settled.
   */
  async close(sending?: Promise<void>, error?: WaypostError): Promise<void> {
    if (this.#state === 'closed') {
      return
    }

    // Release the room's name first, because a `state` listener may join the room again.
    const leaving = this.#active.leave(Promise.all([this.delivery.flush(), sending]))
    this.stateChanged('closed', error)
    await leaving
  }

  #checkOpen(): void {
    if (this.#state === 'closed') {
      throw this.shared.closedError()
    }
  }

  #shutDown(error: WaypostError): void {
    this.#selfAndHost.interrupted()
    this.#members.clear()
    this.#peers = undefined
    this.#runner.dispatch({ kind: 'close' })
    queueMicrotask(() => this.#runner.stop())
    this.delivery.stopReceiving()
    this.#ready.reject(error)
    this.channels.close(error)
    this.#client.features?.membersChanged()
  }
}
