// The link to one *endpoint*, which is one running client of a peer. A reloaded page is a new
// endpoint, and gets a new link. The link reaches it directly or through a *relay*: a room, or a
// circuit through a third peer. Each such route is a *path*.
//
// This class tracks the relays, and connects the parts that do the work:
//
//   LinkMachine      delivers messages reliably and in order, over whichever path works
//   SecureLink       runs handshakes, and encrypts the machine's frames
//   DirectConnector  sets up the direct connection
//   EndpointRights   decides what the endpoint may do
//
// A message goes from `send` to the link machine, whose `transmit` effects pass through the secure
// link to a path. Incoming bytes take the same route backwards, and end in `#deliver`.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import type { DeliverEffect } from '../../../protocol/core/link/host-interface.ts'
import { LINK_QUEUE_MESSAGES_MAX, LINK_TTL_MS } from '../../../protocol/core/link/limits.ts'
import type { LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import {
  type LinkEffect,
  type LinkInput,
  LinkMachine,
  type ReadPosition,
} from '../../../protocol/core/link/machine.ts'
import type { Departure, MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import {
  DATAGRAMS_HELD_MAX,
  DATAGRAMS_HELD_MS,
} from '../../../protocol/core/session/key-exchange/limits.ts'
import type { DeclineReason, Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint, LinkVia, PeerId } from '../base/endpoint.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { DirectStatus, LinkStatus } from '../base/status-report.ts'
import type { ConnectableLink } from '../webrtc/direct-connections.ts'
import { Deliveries, type DeliveryCounts, rejectionError } from './deliveries.ts'
import { DirectConnector, type DirectConnectorOptions } from './direct-connector.ts'
import { EndpointRights } from './endpoint-rights.ts'
import { createHandling, type Handling, UNACKNOWLEDGED } from './handling.ts'
import {
  type CircuitRelay,
  isAppRoom,
  listPaths,
  listRooms,
  type Relay,
  type RelayPath,
  type RoomRelay,
} from './relay.ts'
import { SecureLink, type SecureLinkListener, type SecureLinkOptions } from './secure-link.ts'
import { type LinkSendOptions, NO_ROOM, type PeerLinkSettings } from './send-options.ts'

/**
 * A new link to an endpoint must have a higher epoch number than any earlier link to it. A counter
 * in memory is enough, because after a reload we are a different endpoint ourselves.
 */
let lastEpoch = 0

export interface PeerLinkOptions extends SecureLinkOptions, DirectConnectorOptions {
  readonly endpoint: Endpoint
  readonly counts: DeliveryCounts
  readonly settings: PeerLinkSettings
  /** The position up to which an earlier link to this endpoint had received messages. */
  readonly resumeAt: ReadPosition | undefined
  /** The reason why this client never connects directly, if that is the case. */
  readonly directDisabledReason: DeclineReason | undefined
}

export interface LinkListener {
  /** Undefined until either side has opened a stream. */
  readonly streams: { withdraw(link: PeerLink, rooms: readonly string[]): void } | undefined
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
  readonly rights: EndpointRights

  // Only this class changes these four fields.
  /**
   * True once the application shares a room with the endpoint. Until then, the link serves only
   * *features*, the optional modules that plug into the client.
   */
  isVisible = false
  /** True while we know the endpoint's id only from circuits, whose third peer could lie. */
  isUnverified = true
  isClosed = false
  /** When we last sent a datagram. */
  datagramAtMs = 0

  readonly #options: PeerLinkOptions
  readonly #listener: LinkListener
  readonly #machine: LinkMachine
  readonly #runner: MachineRunner<LinkInput, LinkEffect>
  readonly #deliveries: Deliveries
  readonly #direct: DirectConnector
  #secure: SecureLink | undefined
  #meter: Meter | undefined
  /** The relays that we share with the endpoint. Each has a path while it can reach it. */
  readonly #relays = new Map<Relay, RelayPath | undefined>()
  /** Why the endpoint last left one of our rooms. */
  #lastDeparture: Departure | undefined
  /** Datagrams that wait for the first path to open. */
  #heldDatagrams: { readonly data: Uint8Array; readonly untilMs: number }[] = []

  constructor(options: PeerLinkOptions, listener: LinkListener) {
    this.id = options.endpoint.id
    this.connectionId = options.endpoint.connectionId
    this.settings = options.settings
    this.#options = options
    this.#listener = listener
    this.#direct = new DirectConnector(this, options)
    this.rights = new EndpointRights(this.connectionId, this.#relays)

    // With `needsVerdicts`, the application can reject a message before it is acknowledged.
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

      for (const path of listPaths(this.#relays)) {
        this.#secure.addPath(path)
      }

      if (this.isClosed) {
        this.#secure.close()
      }
    }

    return this.#secure
  }

  // ---- what we know about the endpoint ----------------------------------------------------------

  /** The endpoint's user, and its rights in the application. */
  get access(): MemberAccess | undefined {
    return this.rights.forApplication
  }

  /** True if we share a room or a circuit with the endpoint, even if it cannot be reached now. */
  get hasRelay(): boolean {
    return this.#relays.size > 0
  }

  get isInAppRoom(): boolean {
    return listRooms(this.#relays).some(isAppRoom)
  }

  /** True if the endpoint is gone from all relays, and has not merely lost its connection. */
  get hasLeft(): boolean {
    const departure = this.#lastDeparture
    return departure !== undefined && departure !== 'timeout' && !this.hasRelay
  }

  /** The circuit through which the endpoint is known to answer, if there is one. */
  get confirmedCircuit(): CircuitRelay | undefined {
    const circuits = [...this.#relays.keys()].filter((relay) => relay.isCircuit === true)
    return circuits.findLast((circuit) => circuit.isConfirmed)
  }

  /** Lets the application use the link from now on. */
  reveal(): void {
    if (!this.isVisible) {
      this.isVisible = true
      this.#listener.pathChanged(this)
    }
  }

  // ---- relays and paths -------------------------------------------------------------------------

  /** True if a path has keys, so that a message can be sent now. */
  get isReachable(): boolean {
    return this.#machine.path !== undefined
  }

  /** True while the endpoint answers on the direct connection. */
  get isDirectAlive(): boolean {
    return this.#machine.isDirectAlive && !this.isClosed
  }

  /** True if a relay can reach the endpoint, and so can carry the negotiation of a connection. */
  get canSignal(): boolean {
    return listPaths(this.#relays).length > 0
  }

  /**
   * The route that a message would take now. It is `relay` as soon as a relay can reach the
   * endpoint, even before the handshake.
   */
  get via(): LinkVia | undefined {
    return this.#machine.path ?? (this.canSignal ? 'relay' : undefined)
  }

  onArrived(relay: Relay): void {
    // The edge vouches for the members of a room.
    if (!relay.isCircuit) {
      this.isUnverified = false
    }

    if (!this.#relays.has(relay)) {
      this.#relays.set(relay, undefined)
    }

    this.refreshPaths()
  }

  /** `departure` is undefined if the endpoint stays, and it is we who no longer use the relay. */
  onDeparted(relay: Relay, { access }: Endpoint, departure?: Departure): void {
    this.#lastDeparture = departure ?? this.#lastDeparture

    const path = this.#relays.get(relay)
    this.#relays.delete(relay)
    const hasLostAllRights = this.rights.onDeparted(relay, access)

    // This comes first, because a change of path resends everything that is unacknowledged.
    const isRevoked = departure === 'revoked'
    if (isRevoked) {
      this.withdraw((relay as RoomRelay).name)
    }

    if (path !== undefined) {
      this.#secure?.removePath(path)
    }

    // A direct connection would outlive the member's access, so we close it.
    if (isRevoked || hasLostAllRights) {
      this.closeDirect()
    }
  }

  /**
   * Sends nothing more of what a room has queued, because the endpoint has lost access to it. With
   * its last room, it also loses the client's own channels. Other rooms and features carry on.
   */
  withdraw(room: string): void {
    const rooms = this.rights.hasLostAccess ? [room, NO_ROOM] : [room]

    this.#heldDatagrams = []
    this.#listener.streams?.withdraw(this, rooms)
    this.#runner.dispatch({ kind: 'withdraw', rooms })
  }

  /** Asks each relay for its current path. Call this when a room's socket or members change. */
  refreshPaths(): void {
    let hasNewPath = false
    for (const [relay, oldPath] of this.#relays) {
      const path = relay.pathTo(this.connectionId)
      if (path === oldPath || path?.isSameAs(oldPath)) {
        continue
      }

      if (oldPath !== undefined) {
        this.#secure?.removePath(oldPath)
      }

      this.#relays.set(relay, path)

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

    this.#direct.negotiation?.dispatch({ kind: 'signalingRestored' })
  }

  /** Receives encrypted data or a handshake message that a relay has forwarded. */
  receiveRelayed(relay: Relay, payload: Uint8Array): void {
    const path = this.#relays.get(relay)
    if (path === undefined) {
      this.#listener.dropped('unknown-peer')
    } else {
      this.ensureSecure().receive(path, 'control', payload)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  /**
   * Queues a message, and resolves when the endpoint has it. Rejects with `queue-full` if too many
   * messages are queued. Each `lane` is a queue with its own order:
   *
   * - `messages`: the application's messages
   * - `replies`: replies to requests, and presence
   * - `streams`: the data of byte streams
   * - `service`: internal messages, for features and room keys
   */
  async send(lane: Lane, bytes: Uint8Array, options: LinkSendOptions = {}): Promise<LinkVia> {
    if (this.isClosed) {
      throw rejectionError('not-in-room')
    }

    const { priority = 'normal', timeoutMs = LINK_TTL_MS, signal: abortSignal, room } = options

    // The settings may lower the queue limit only for the application's messages, so that internal
    // ones still get through. Streams have their own flow control, and need no limit here.
    const queueMax = lane === 'messages' ? this.settings.queueMessagesMax : LINK_QUEUE_MESSAGES_MAX
    if (lane !== 'streams' && this.waitingMessages >= queueMax) {
      throw new WaypostError('queue-full', `${queueMax} messages to ${this.id} are waiting`)
    }

    // Service messages need a handshake, but are no reason to open a direct connection.
    if (lane !== 'service') {
      this.connect()
    } else if (!this.isReachable) {
      this.ensureSecure().requestKeys()
    }

    const deadlineMs = nowMs() + timeoutMs
    // If the application has limited its bandwidth, the gate holds the message back as needed.
    const gate = this.settings.shaper?.createGate(this, lane, options)

    // `Deliveries` gives the message a send id, by which the machine later reports its outcome.
    const start = (sendId: number) =>
      this.#runner.dispatch({
        kind: 'send',
        sendId,
        lane,
        data: bytes,
        deadlineMs,
        gate,
        priority,
        room,
      })
    const cancel = (sendId: number) => this.#runner.dispatch({ kind: 'cancel', sendId })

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
    this.#direct.negotiation?.dispatch({ kind: 'networkChanged' })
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

  close(cause?: WaypostError): void {
    this.isClosed = true
    this.#deliveries.close(cause)
    this.abandon()
    this.#direct.close()
    this.#secure?.close()
    this.#runner.stop()
  }

  /** True while the application has yet to accept or reject a message that it has received. */
  get awaitsVerdict(): boolean {
    return this.#machine.awaitsVerdict
  }

  /** How far we have received the endpoint's messages. */
  get readPosition(): ReadPosition | undefined {
    return this.#machine.readPosition
  }

  get roundTripMs(): number | undefined {
    const { path } = this.#machine
    return path && this.#machine.roundTripMs(path)
  }

  get waitingMessages(): number {
    return this.#machine.waitingMessages
  }

  queueDepth(priority: Priority): number {
    return this.#machine.queueDepth(priority)
  }

  /** Starts measuring the link's `quality`, unless that has already been done. */
  measureWith(meter: Meter): void {
    this.#meter ??= meter
  }

  get quality(): LinkQuality | undefined {
    return this.#meter?.read()
  }

  get status(): Omit<LinkStatus, 'streams'> {
    const machine = this.#machine
    const { negotiation } = this.#direct
    const reason = this.#options.directDisabledReason
    const beforeNegotiation: DirectStatus =
      reason === undefined ? { state: 'idle' } : { state: 'off', reason }

    return {
      peer: this.id,
      connectionId: this.connectionId,
      via: this.via,
      direct: negotiation?.status ?? beforeNegotiation,
      roundTripMs: { direct: machine.roundTripMs('direct'), relay: machine.roundTripMs('relay') },
      ...negotiation?.monitor.quality,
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
        // The machine resends the frames that we withhold, like any others that were lost.
        if (!this.rights.permitsLink) {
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
        return this.#deliveries.reject(effect.sendId, effect.reason)

      case 'directChanged':
        return this.#listener.directChanged(this)

      case 'settled':
        return effect.outcome === 'acknowledged'
          ? this.#deliveries.resolve(effect.sendId, effect.via)
          : this.#deliveries.reject(effect.sendId, effect.outcome)

      case 'pathChanged':
        return this.#listener.pathChanged(this)

      case 'unanswered':
        return this.#onUnanswered()

      case 'overdue':
        return this.#probeIfHost()

      case 'directSilent':
        // The direct connection has gone silent, perhaps because we have lost our network. The
        // sockets of our rooms would then be dead too, so we make them check.
        for (const room of listRooms(this.#relays)) {
          room.dispatch({ kind: 'mayBeDead' })
        }

        this.#probeIfHost()
        return this.#direct.negotiation?.dispatch({ kind: 'silent' })

      case 'directResponsive':
        return this.#direct.negotiation?.dispatch({ kind: 'responsive' })

      case 'drop':
        return this.dropped(effect.reason)
    }
  }

  /**
   * The endpoint is slow to answer. A room would take 30 seconds to notice that it has frozen,
   * which is too long to wait for a host, so we have the rooms that it hosts check on it now.
   */
  #probeIfHost(): void {
    for (const room of listRooms(this.#relays)) {
      if (room.hostId === this.connectionId) {
        room.dispatch({ kind: 'probe', to: this.connectionId })
      }
    }
  }

  /**
   * Nothing gets through to the endpoint. The two sides may have different keys, so we start a new
   * handshake. If we use a circuit, we ask for another circuit instead.
   */
  #onUnanswered(): void {
    const circuit = this.confirmedCircuit
    if (circuit === undefined) {
      this.ensureSecure().restartHandshake()
    } else {
      circuit.reportStall()
    }
  }

  #deliver({ lane, data, via, ticket }: DeliverEffect): void {
    this.#options.counts.received++
    const size = data.length // Read the length now, so that the closures do not retain the data.

    // The receiver calls `finish` once it has used the message. The sender may then send more.
    const finish = () => this.#runner.dispatch({ kind: 'consumed', lane, bytes: size })

    if (lane === 'streams' || lane === 'service') {
      return this.#listener.receiveService(this, lane, data, finish)
    }

    this.settings.shaper?.countMessage(this, size)

    // The machine acknowledges the message only after the application's *verdict*, which accepts
    // or rejects it. The `ticket` tells the machine which message a verdict is for.
    const onVerdict = (rejection?: Rejection) =>
      this.#runner.dispatch({ kind: 'verdict', ticket, rejection })
    this.#listener.receive(this, data, via, createHandling(onVerdict, finish))
  }

  #createSecureListener(): SecureLinkListener {
    return {
      frame: (path, bytes) => {
        this.#options.counts.receivedBytes += bytes.length
        if (this.rights.permitsLink) {
          this.#runner.dispatch({ kind: 'frame', path, bytes })
        }
      },
      pathUp: (path, roundTripMs) => {
        const { negotiation } = this.#direct
        if (path === 'relay') {
          this.#runner.dispatch({ kind: 'pathUp', path, roundTripMs })
        } else if (negotiation !== undefined) {
          this.#runner.dispatch({ kind: 'pathUp', path, monitor: negotiation.monitor })
        }

        this.#sendHeldDatagrams()
        negotiation?.onSecured()
      },
      pathDown: (path) => this.#runner.dispatch({ kind: 'pathDown', path }),
      overdue: () => this.#probeIfHost(),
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

    if (this.#options.directDisabledReason === undefined) {
      this.#direct.connect()
    }
  }

  /** True if a direct connection is open or is being opened. */
  get hasDirectConnection(): boolean {
    return this.#direct.negotiation?.hasConnection === true
  }

  /**
   * Receives the first handshake message of an endpoint that has just entered a small room. Such an
   * endpoint is about to offer a direct connection.
   */
  receiveHello(room: Relay, hello: Uint8Array): void {
    this.#direct.expectOffer()
    this.receiveRelayed(room, hello)
  }

  /** Closes the direct connection, so that messages go through a relay from now on. */
  closeDirect(): void {
    this.#direct.negotiation?.dispatch({ kind: 'disconnect' })
  }

  /** Receives a WebRTC signal from the endpoint. */
  receiveSignal(payload: Uint8Array): void {
    this.#direct.receiveSignal(payload)
  }

  /** Sends a WebRTC signal through the first relay that can reach the endpoint. */
  sendSignal(payload: Uint8Array): void {
    listPaths(this.#relays)[0]?.sendSignal(payload)
  }

  /** Counts something that the endpoint has sent and that we have discarded. */
  dropped(reason: DropReason): void {
    this.#listener.dropped(reason)
  }
}
