// The link to one remote endpoint, which is one running client of a peer. It combines three parts:
// the link machine (reliable, ordered delivery over whichever path works), the secure link
// (handshakes and encryption), and the negotiation of a direct connection, which loads on demand.
//
// A message goes from `send` to the link machine, whose `transmit` effects pass through the secure
// link to a path. Incoming bytes take the same route backwards, and end in `#deliver`.
//
// A link never changes its endpoint. A reloaded page is a new endpoint, and gets a new link.
//
//   path         one route to the endpoint: through a room or a circuit, or a direct connection
//   circuit      a route through a third peer, which the link treats like a room
//   hidden room  a room that only features are in; its name is reserved
//   lane         one of the link's independently ordered queues of messages
//   signal       a message that negotiates the direct connection, and travels through a room

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import { LINK_QUEUE_MESSAGES_MAX, LINK_TTL_MS } from '../../../protocol/core/link/limits.ts'
import type { LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import {
  type LinkEffect,
  type LinkInput,
  LinkMachine,
  type ReadPosition,
} from '../../../protocol/core/link/machine.ts'
import type { Departure } from '../../../protocol/core/room/client/roster.ts'
import {
  DATAGRAMS_HELD_MAX,
  DATAGRAMS_HELD_MS,
} from '../../../protocol/core/session/key-exchange/limits.ts'
import { OFFER_WAIT_MS } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import type { DeclineReason, Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import type { Endpoint, LinkVia, PeerId } from '../base/endpoint.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { DirectStatus, LinkStatus } from '../base/status-report.ts'
import type { ConnectableLink, DirectConnections } from '../webrtc/direct-connections.ts'
import type { Negotiation } from '../webrtc/negotiation.ts'
import { Deliveries, type DeliveryCounts, rejectionError } from './deliveries.ts'
import { createHandling, type Handling, UNACKNOWLEDGED } from './handling.ts'
import type { Relay, RelayPath } from './relay-path.ts'
import { SecureLink, type SecureLinkListener, type SecureLinkOptions } from './secure-link.ts'
import type { LinkSendOptions, PeerLinkSettings } from './send-options.ts'

/** The bit mask of denied rights that denies everything. */
export const ALL_DENIED = 255

/**
 * A new link to an endpoint must have a higher epoch number than any earlier link to it. A counter
 * in memory is enough, because after a reload we are a different endpoint ourselves.
 */
let lastEpoch = 0

export interface PeerLinkOptions extends SecureLinkOptions {
  readonly endpoint: Endpoint
  readonly counts: DeliveryCounts
  readonly settings: PeerLinkSettings
  /** The position up to which an earlier link to this endpoint had received messages. */
  readonly resumeAt: ReadPosition | undefined
  /** Loads the code for direct connections. Resolves to undefined if that fails. */
  loadDirect(): Promise<DirectConnections | undefined>
  /** The reason why this client never connects directly, if that is the case. */
  readonly directDisabledReason: DeclineReason | undefined
}

export interface LinkListener {
  /** Receives a message or datagram of the application. */
  receive(from: PeerLink, bytes: Uint8Array, via: LinkVia, handling: Handling): void
  /**
   * Receives an internal message, which belongs to a stream or a service rather than to the
   * application. Calling `finish` lets the sender send more.
   */
  receiveService(
    from: PeerLink,
    lane: 'streams' | 'service',
    bytes: Uint8Array,
    finish: () => void,
  ): void
  pathChanged(link: PeerLink): void
  /** Called when `isDirectAlive` has changed. */
  directChanged(link: PeerLink): void
  dropped(reason: DropReason): void
}

/** Measures a link's reliability and bandwidth from the messages that it sends. */
interface Meter {
  track(bytes: number, sending: Promise<LinkVia>): void
  read(): LinkQuality
}

export class PeerLink implements Endpoint, ConnectableLink {
  readonly id: PeerId
  readonly connectionId: string
  readonly settings: PeerLinkSettings

  // Only this class changes these four fields.
  /** True once the application shares a room with the endpoint. Before, only features use it. */
  isVisible = false
  /** True while we know the endpoint's id only from circuits, whose third peer could lie. */
  isUnverified = true
  isClosed = false
  /** When we last sent a datagram. */
  datagramAtMs = 0

  /** True unless the endpoint's last departure from a room was due to a lost connection. */
  #wasDepartureFinal = false
  #meter: Meter | undefined
  /** The rights that apply while the endpoint is in none of the application's rooms. */
  #accessOutsideAppRooms: Endpoint['access']
  /** The rights that the endpoint had when it left its last room, including hidden rooms. */
  #accessAtLastDeparture: Endpoint['access']
  readonly #options: PeerLinkOptions
  readonly #listener: LinkListener
  /** The endpoint's rooms and circuits, each with the path through it, if one is available. */
  readonly #relays = new Map<Relay, RelayPath | undefined>()
  readonly #machine: LinkMachine
  readonly #runner: MachineRunner<LinkInput, LinkEffect>
  readonly #deliveries: Deliveries
  #secure: SecureLink | undefined
  /** Undefined until a direct connection is wanted for the first time. */
  #negotiation: Negotiation | undefined
  #loadingNegotiation: Promise<void> | undefined
  /** Datagrams that wait for the first path to open. */
  #heldDatagrams: { readonly data: Uint8Array; readonly untilMs: number }[] = []
  #connectAlarm: Alarm | undefined
  /** Until this time we make no offer, because we expect one from the endpoint. */
  #awaitsOfferUntilMs = 0

  constructor(options: PeerLinkOptions, listener: LinkListener) {
    this.id = options.endpoint.id
    this.connectionId = options.endpoint.connectionId
    this.settings = options.settings
    this.#options = options
    this.#listener = listener

    const { resumeAt, settings } = options
    this.#machine = new LinkMachine(++lastEpoch, { needsVerdicts: true, resumeAt, settings })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#deliveries = new Deliveries(options.counts, () => this.hasLeft)
  }

  /**
   * Returns the link's encryption. It is created on first use, because most links in a large room
   * never carry anything.
   */
  ensureSecure(): SecureLink {
    if (this.#secure === undefined) {
      this.#secure = new SecureLink(this.#options, this.#createSecureListener())

      for (const path of this.#relays.values()) {
        if (path !== undefined) {
          this.#secure.addPath(path)
        }
      }

      if (this.isClosed) {
        this.#secure.close()
      }
    }

    return this.#secure
  }

  // ---- what we know about the endpoint ----------------------------------------------------------

  /** True if the endpoint is in none of our rooms, and has not merely lost its connection. */
  get hasLeft(): boolean {
    return this.#wasDepartureFinal && !this.isInRoom
  }

  /** The circuit through which the endpoint is known to answer, if there is one. */
  get confirmedCircuit(): Relay | undefined {
    // Only a confirmed circuit has a handler for stalls.
    return [...this.#relays.keys()].findLast((relay) => relay.onStall)
  }

  /** Undefined until `measureWith` has been called. */
  get quality(): LinkQuality | undefined {
    return this.#meter?.read()
  }

  /** Starts measuring the link, unless that has already been done. */
  measureWith(meter: Meter): void {
    this.#meter ??= meter
  }

  /** Lets the application use the link from now on. */
  reveal(): void {
    if (!this.isVisible) {
      this.isVisible = true
      this.#listener.pathChanged(this)
    }
  }

  // ---- the endpoint's rights --------------------------------------------------------------------
  //
  // The edge states a member's rights in each room. `access` governs what the application gets from
  // the endpoint, and `featureAccess` what features get. Undefined means that nothing is denied.

  /** The endpoint's rights in the latest room that it shares with the application. */
  get access(): Endpoint['access'] {
    const room = [...this.#relays.keys()].findLast(({ name }) => !isReservedName(name))
    return room ? room.machine.roster.access.get(this.connectionId) : this.#accessOutsideAppRooms
  }

  /**
   * Like `access`, but it also considers hidden rooms. The last known rights still apply after the
   * endpoint has left all rooms, because features go on using the link.
   */
  get featureAccess(): Endpoint['access'] {
    const stated = [...this.#relays.keys()].map(({ machine }) =>
      machine.roster.access.get(this.connectionId),
    )
    return stated.findLast(Boolean) ?? this.#accessAtLastDeparture
  }

  // ---- rooms and paths --------------------------------------------------------------------------

  /** True if a path has keys, so that a message can be sent now. */
  get isReachable(): boolean {
    return this.#machine.path !== undefined
  }

  get isDirectAlive(): boolean {
    return this.#machine.isDirectAlive && !this.isClosed
  }

  /** True while a received message has been neither accepted nor rejected. */
  get awaitsVerdict(): boolean {
    return this.#machine.awaitsVerdict
  }

  get readPosition(): ReadPosition | undefined {
    return this.#machine.readPosition
  }

  /**
   * True if the endpoint is a member of one of our rooms, even if it is unreachable at the moment.
   */
  get isInRoom(): boolean {
    return this.#relays.size > 0
  }

  /** Like `isInRoom`, but counts only the application's rooms, and not hidden ones. */
  get isInAppRoom(): boolean {
    return [...this.#relays.keys()].some(({ name }) => !isReservedName(name))
  }

  /** True if a room or a circuit can reach the endpoint. */
  get canSignal(): boolean {
    return [...this.#relays.values()].some((path) => path !== undefined)
  }

  /**
   * The route that a message would take now. It is `relay` as soon as a room can reach the
   * endpoint, even before the handshake.
   */
  get via(): LinkVia | undefined {
    return this.#machine.path ?? (this.canSignal ? 'relay' : undefined)
  }

  get roundTripMs(): number | undefined {
    const { path } = this.#machine
    return path && this.#machine.roundTripMs(path)
  }

  /** True if a direct connection exists or is being made. */
  get isConnecting(): boolean {
    return this.#negotiation?.isConnecting === true
  }

  get waitingMessages(): number {
    return this.#machine.waitingMessages
  }

  queueDepth(priority: Priority): number {
    return this.#machine.queueDepth(priority)
  }

  /**
   * Returns false while a room with a password is waiting for the endpoint to prove that it knows
   * it. All rooms share the link, so each of them must permit its use. Frames are dropped until
   * then, and the link retransmits them like any others that were lost.
   */
  #isPermitted(): boolean {
    return [...this.#relays.keys()].every((room) => room.permitsLink?.(this.connectionId) ?? true)
  }

  arrived(room: Relay): void {
    // The edge vouches for the members of a room.
    if (!room.isCircuit) {
      this.isUnverified = false
    }

    if (!this.#relays.has(room)) {
      this.#relays.set(room, undefined)
    }

    this.roomChanged()
  }

  /** `departure` is undefined if the endpoint stays, and it is we who no longer use the room. */
  departed(room: Relay, { access }: Endpoint, departure?: Departure): void {
    if (departure !== undefined) {
      this.#wasDepartureFinal = departure !== 'timeout'
    }

    // The edge has removed the member. A direct connection would outlive that, so we close it.
    if (departure === 'revoked') {
      this.closeDirect()
    }

    const path = this.#relays.get(room)
    this.#relays.delete(room)

    if (path !== undefined) {
      this.#secure?.removePath(path)
    }

    this.#accessAtLastDeparture = access ?? this.#accessAtLastDeparture

    // A room reports its members' rights only on a *closed* edge, which restricts access. An *open*
    // edge admits everyone, so there are no rights to take away.
    const admitsEveryone = access === undefined
    if (admitsEveryone || isReservedName(room.name)) {
      return
    }

    // On a closed edge, the endpoint may have left because it lost its access. So it has no rights
    // outside our rooms, and loses its direct connection when it has left the last of them.
    // No room vouches for its user any more, so that is empty.
    this.#accessOutsideAppRooms = { denied: ALL_DENIED, user: '' }

    if (!this.isInAppRoom) {
      this.closeDirect()
    }
  }

  /**
   * Called when a room's socket or members have changed, because the paths through it may have
   * changed too.
   */
  roomChanged(): void {
    let hasNewPath = false
    for (const [room, oldPath] of this.#relays) {
      const path = room.pathTo(this.connectionId)
      if (path === oldPath || path?.isSameAs(oldPath)) {
        continue
      }

      if (oldPath !== undefined) {
        this.#secure?.removePath(oldPath)
      }

      this.#relays.set(room, path)

      if (path !== undefined) {
        this.#secure?.addPath(path)
        hasNewPath = true
      }
    }

    if (!hasNewPath) {
      return
    }

    // Messages may have been waiting for a path, and now need a handshake.
    if (!this.#machine.isIdle) {
      this.ensureSecure().requestKeys()
    }

    this.#negotiation?.dispatch({ kind: 'reachable' })
  }

  /** Receives a record or a handshake message that a room has forwarded. */
  receiveRelayed(room: Relay, payload: Uint8Array): void {
    const path = this.#relays.get(room)
    if (path === undefined) {
      this.#listener.dropped('unknown-peer')
    } else {
      this.ensureSecure().receive(path, 'control', payload)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  /**
   * Resolves when the endpoint has the message. Rejects with `queue-full` if too many messages are
   * queued.
   */
  async send(lane: Lane, bytes: Uint8Array, options: LinkSendOptions = {}): Promise<LinkVia> {
    if (this.isClosed) {
      throw rejectionError('not-in-room')
    }

    const { priority = 'normal', timeoutMs = LINK_TTL_MS, signal: abortSignal } = options

    // The settings may lower the queue limit, but only for the application's messages. Internal
    // ones, such as replies, presence and reports of missed messages, must still get through.
    const queueMax = lane === 'messages' ? this.settings.queueMessagesMax : LINK_QUEUE_MESSAGES_MAX
    if (lane !== 'streams' && this.waitingMessages >= queueMax) {
      throw new WaypostError('queue-full', `${queueMax} messages to ${this.id} are waiting`)
    }

    // The lane `service` carries the client's internal messages and those of features. They need a
    // handshake, but are no reason to open a direct connection.
    if (lane !== 'service') {
      this.connect()
    } else if (!this.isReachable) {
      this.ensureSecure().requestKeys()
    }

    const deadlineMs = nowMs() + timeoutMs
    // If the application has limited its bandwidth, the gate decides when the message may be sent.
    const gate = this.settings.shaper?.gateOf(this, lane, options)
    const start = (token: number) =>
      this.#runner.dispatch({ kind: 'send', token, lane, data: bytes, deadlineMs, gate, priority })
    const cancel = (token: number) => this.#runner.dispatch({ kind: 'cancel', token })

    const sending = this.#deliveries.begin(lane, abortSignal, start, cancel)
    this.#meter?.track(bytes.length, sending)
    return sending
  }

  /**
   * Sends an unreliable message. Before the link has keys, the latest few are held for a moment.
   */
  sendDatagram(data: Uint8Array): void {
    this.datagramAtMs = nowMs()

    if (this.isReachable) {
      return this.#runner.dispatch({ kind: 'datagram', data })
    }

    if (!this.canSignal) {
      return
    }

    this.ensureSecure().requestKeys()

    if (this.#heldDatagrams.length === DATAGRAMS_HELD_MAX) {
      this.#heldDatagrams.shift()
    }

    this.#heldDatagrams.push({ data, untilMs: nowMs() + DATAGRAMS_HELD_MS })
  }

  #sendHeldDatagrams(): void {
    const held = this.#heldDatagrams
    this.#heldDatagrams = []

    for (const { data, untilMs } of held) {
      if (nowMs() < untilMs) {
        this.sendDatagram(data)
      }
    }
  }

  // ---- control and status -----------------------------------------------------------------------

  networkChanged(): void {
    this.#negotiation?.dispatch({ kind: 'networkChanged' })
    this.wake()
  }

  /** Limits the unacknowledged bytes of each lane. */
  limitWindow(bytes: number): void {
    this.#machine.limitWindow(bytes)
  }

  /** Sends whatever is due, and recomputes the link's timer. */
  wake(): void {
    this.#runner.dispatch({ kind: 'wake' })
  }

  /** Abandons all messages that the endpoint has not acknowledged. */
  abandon(): void {
    this.#heldDatagrams = []
    this.#runner.dispatch({ kind: 'abandon' })
  }

  close(): void {
    this.isClosed = true
    this.#deliveries.close()
    this.abandon()
    this.#connectAlarm?.cancel()
    this.#negotiation?.close()
    this.#secure?.close()
    this.#runner.stop()
  }

  get status(): Omit<LinkStatus, 'streams'> {
    const machine = this.#machine
    const reason = this.#options.directDisabledReason
    const beforeNegotiation: DirectStatus =
      reason === undefined ? { state: 'idle' } : { state: 'off', reason }

    return {
      peer: this.id,
      connectionId: this.connectionId,
      via: this.via,
      direct: this.#negotiation?.status ?? beforeNegotiation,
      roundTripMs: { direct: machine.roundTripMs('direct'), relay: machine.roundTripMs('relay') },
      ...this.#negotiation?.health.quality,
      ...this.quality,
      waitingMessages: machine.waitingMessages,
      unacknowledgedBytes: machine.bytesInFlight,
      isOfFeature: !this.isVisible, // Only features use a link that the application cannot see.
    }
  }

  // ---- effects of the link machine, and events of the secure link -------------------------------

  #perform(effect: LinkEffect): void {
    switch (effect.kind) {
      case 'transmit':
        if (!this.#isPermitted()) {
          return
        }

        for (const { length } of effect.frame) {
          this.#options.counts.sentBytes += length
        }

        return this.ensureSecure().transmit(effect.path, effect.channel, effect.frame)

      case 'deliver':
        return this.#deliver(effect)

      case 'deliverDatagram':
        return this.#listener.receive(this, effect.data, effect.via, UNACKNOWLEDGED)

      case 'rejected':
        return this.#deliveries.reject(effect.token, effect.reason)

      case 'directChanged':
        return this.#listener.directChanged(this)

      case 'settled':
        return effect.outcome === 'acknowledged'
          ? this.#deliveries.resolve(effect.token, effect.via)
          : this.#deliveries.reject(effect.token, effect.outcome)

      case 'pathChanged':
        return this.#listener.pathChanged(this)

      case 'unanswered':
        return this.#onUnanswered()

      case 'directSilent':
        // The direct connection has gone silent, perhaps because we have lost our network. The
        // sockets of our rooms would then be dead too, so we make them check.
        for (const room of this.#relays.keys()) {
          room.dispatch({ kind: 'suspected' })
        }
        return this.#negotiation?.dispatch({ kind: 'silent' })

      case 'directResponsive':
        return this.#negotiation?.dispatch({ kind: 'responsive' })

      case 'drop':
        return this.dropped(effect.reason)
    }
  }

  /**
   * Nothing gets through, so the two sides may have different keys, and we start a new handshake.
   * If we depend on a circuit, we have that replaced first, which would interrupt a handshake.
   */
  #onUnanswered(): void {
    const replaceCircuit = this.confirmedCircuit?.onStall
    if (replaceCircuit === undefined) {
      this.ensureSecure().onUnanswered()
    } else {
      replaceCircuit()
    }
  }

  #deliver({ lane, data, via, ticket }: Extract<LinkEffect, { kind: 'deliver' }>): void {
    this.#options.counts.received++
    const bytes = data.length // Read the length now, so that the closures do not retain the data.
    const finish = () => this.#runner.dispatch({ kind: 'consumed', lane, bytes })

    if (lane === 'streams' || lane === 'service') {
      return this.#listener.receiveService(this, lane, data, finish)
    }

    this.settings.shaper?.received(this, bytes)

    const onVerdict = (rejection?: Rejection) =>
      this.#runner.dispatch({ kind: 'verdict', ticket, rejection })
    this.#listener.receive(this, data, via, createHandling(onVerdict, finish))
  }

  #createSecureListener(): SecureLinkListener {
    return {
      frame: (path, bytes) => {
        this.#options.counts.receivedBytes += bytes.length
        if (this.#isPermitted()) {
          this.#runner.dispatch({ kind: 'frame', path, bytes })
        }
      },
      pathUp: (path, roundTripMs) => {
        if (path === 'relay') {
          this.#runner.dispatch({ kind: 'pathUp', path, roundTripMs })
        } else if (this.#negotiation !== undefined) {
          this.#runner.dispatch({ kind: 'pathUp', path, health: this.#negotiation.health })
        }

        this.#sendHeldDatagrams()
        this.#negotiation?.onSecured()
      },
      pathDown: (path) => this.#runner.dispatch({ kind: 'pathDown', path }),
      dropped: (reason) => this.dropped(reason),
    }
  }

  // ---- the direct connection --------------------------------------------------------------------

  /**
   * Starts a direct connection, unless one exists. It is negotiated while the handshake and the
   * first messages go through the relay.
   */
  connect(): void {
    if (!this.isReachable) {
      this.ensureSecure().requestKeys()
    }

    const hasStarted = this.#negotiation?.isIdle === false
    if (this.#options.directDisabledReason !== undefined || hasStarted) {
      return
    }

    this.#connectAlarm ??= setAlarm(Math.max(nowMs(), this.#awaitsOfferUntilMs), () => {
      this.#connectAlarm = undefined
      this.#withNegotiation((negotiation) => negotiation.dispatch({ kind: 'connect' }))
    })
  }

  /**
   * Receives the first handshake message of an endpoint that has just joined a small room. That
   * endpoint is about to offer a direct connection, so we delay our own offer to avoid a collision.
   */
  receiveHello(room: Relay, hello: Uint8Array): void {
    this.#awaitsOfferUntilMs = nowMs() + OFFER_WAIT_MS
    this.receiveRelayed(room, hello)
  }

  /** Closes the direct connection, so that messages go through the relay from now on. */
  closeDirect(): void {
    this.#negotiation?.dispatch({ kind: 'close' })
  }

  /** Receives a WebRTC signal from the endpoint. */
  receiveSignal(payload: Uint8Array): void {
    this.#withNegotiation((negotiation) => negotiation.receiveSignal(payload))
  }

  /** Runs `next` with the negotiation, loading its code first if necessary. Calls stay in order. */
  #withNegotiation(next: (negotiation: Negotiation) => void): void {
    if (this.#negotiation !== undefined) {
      return next(this.#negotiation)
    }

    this.#loadingNegotiation ??= this.#loadNegotiation()
    void this.#loadingNegotiation.then(() => {
      if (this.#negotiation !== undefined) {
        next(this.#negotiation)
      }
    })
  }

  async #loadNegotiation(): Promise<void> {
    const direct = await this.#options.loadDirect()
    this.#loadingNegotiation = undefined // After a failed download, the next message tries again.

    if (!this.isClosed) {
      this.#negotiation = direct?.negotiate(this, this.#options.winsTies)
    }
  }

  /** Sends a WebRTC signal through the first room that can reach the endpoint. */
  signal(payload: Uint8Array): void {
    for (const [room, path] of this.#relays) {
      if (path !== undefined) {
        return room.dispatch({ kind: 'signal', to: this.connectionId, payload })
      }
    }
  }

  dropped(reason: DropReason): void {
    this.#listener.dropped(reason)
  }
}
