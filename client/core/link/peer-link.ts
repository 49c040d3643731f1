// The link to one endpoint. This is the host of its machine (protocol/core/link/README.md defines
// the terms). It keeps the link's carriers, and knows what the endpoint may do.
//
// A message goes from `send` to the machine, whose packets are sealed (secure-carriers.ts) and
// handed to a carrier. Incoming frames take the same route backwards, and end in `#deliver`.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { KIB, MIB, NEVER } from '../../../protocol/core/base/units.ts'
import type { EndpointIds } from '../../../protocol/core/identity/credentials.ts'
import type { Backlog } from '../../../protocol/core/link/backlog.ts'
import { type OwnKeys, PairKeys } from '../../../protocol/core/link/crypto/pair-keys.ts'
import type { Lane } from '../../../protocol/core/link/frames.ts'
import { LINK_QUEUE_MESSAGES_MAX, LINK_TTL_MS } from '../../../protocol/core/link/limits.ts'
import type { LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import {
  type LinkEffect,
  type LinkInput,
  LinkMachine,
  type Received,
} from '../../../protocol/core/link/machine.ts'
import type { Outcome, OutgoingMessage } from '../../../protocol/core/link/outgoing-sequence.ts'
import {
  type DeclineReason,
  type Rejection,
  SERVICE_SIGNAL,
} from '../../../protocol/core/wire/frame-registry.ts'
import type { Departure, MemberAccess } from '../../../protocol/rooms/client/roster.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import { setDeadline } from '../base/deadline.ts'
import type { Endpoint, LinkVia, PeerId } from '../base/endpoint.ts'
import { MachineRunner, oncePerMicrotask } from '../base/machine-runner.ts'
import type { DirectStatus, LinkStatus } from '../base/status-report.ts'
import type { Negotiation } from '../webrtc/negotiation.ts'
import { createHandling, type Handling, UNACKNOWLEDGED } from './handling.ts'
import { type Carrier, SecureCarriers } from './secure-carriers.ts'
import {
  type LinkSendOptions,
  NO_ROOM,
  type PeerLinkSettings,
  rejectionError,
  revokedError,
  sendAbortedError,
} from './send-options.ts'

/** The bit mask of denied rights that denies everything. */
export const ALL_DENIED = 255

/** No room vouches for the endpoint's user any more, so the user is empty. */
const NO_RIGHTS: MemberAccess = { denied: ALL_DENIED, user: '' }

/** How long we leave the first offer of a direct connection to an endpoint that is making one. */
const OFFER_WAIT_MS = 2_000

/** From a blocked peer we need only room keys, so we drop its incomplete messages at this size. */
const BLOCKED_FRAGMENT_BYTES_MAX = MIB

/** What a queued message costs in promises and timers. */
const MESSAGE_OVERHEAD_BYTES = 2 * KIB

/** Forwards frames to the endpoint: a room that we share, or a circuit through a third peer. */
export interface Relay extends Carrier {
  /** Undefined for a circuit. */
  readonly room?: string
  /** On a closed edge, a room states the endpoint's user and rights. */
  readonly member: Endpoint
  /** The most that it can buffer for each lane. */
  readonly windowBytes: number
  isUp(): boolean
  /** True for a circuit through which the endpoint has answered. */
  readonly isConfirmedCircuit?: boolean
  /**
   * The link has trouble: an answer is `overdue`, this relay has `stalled` for several tries, or
   * the direct carrier has gone `silent`, perhaps because we have lost our network.
   */
  onTrouble(trouble: 'overdue' | 'stalled' | 'silent'): void
}

/** The counts of all links of a client. */
export interface DeliveryCounts {
  delivered: number
  failed: number
  /** Number of reliable messages received. */
  received: number
  /** Bytes of all packets, including acknowledgements, pings and retransmissions. */
  sentBytes: number
  receivedBytes: number
}

/** What all links of a client share (links.ts). */
export interface LinkOwner {
  readonly ownKeys: OwnKeys
  readonly backlog: Backlog
  readonly blocked: ReadonlySet<string>
  readonly listener: LinkListener
  readonly counts: DeliveryCounts
  readonly settings: PeerLinkSettings
  /** The reason why this client never connects directly, if that is the case. */
  readonly directDisabledReason: DeclineReason | undefined
  negotiate(link: PeerLink): Negotiation
  isHeld(link: PeerLink): boolean
  /** `source` is the endpoint's peer id, or the `source` of the carrier. */
  admitsKeys(source: string): boolean
  onFailure(error: unknown): void
}

interface LinkedStreams {
  withdraw(link: PeerLink, rooms: readonly string[]): void
  /** Whatever ends the main connection, such as a loss of access, ends the extra ones too. */
  closeExtraConnections(link: PeerLink): void
}

export interface LinkListener {
  /** Undefined until either side has opened a stream. */
  readonly streams: LinkedStreams | undefined
  /** Receives a message, or a datagram if there is no `lane`. */
  receive(
    from: PeerLink,
    lane: Lane | undefined,
    bytes: Uint8Array,
    via: LinkVia,
    handling: Handling,
  ): void
  /** Called when `via`, `isReachable`, `isDirectAlive` or `isVisible` has changed. */
  linkChanged(link: PeerLink): void
  dropped(reason: DropReason): void
}

/** Measures a link's reliability and bandwidth from the messages that it sends. */
interface Meter {
  track(bytes: number, sending: Promise<LinkVia>): void
  read(): LinkQuality
}

export class PeerLink implements Endpoint {
  readonly id: PeerId
  readonly connectionId: string
  readonly received: Received

  /**
   * True once the application shares a room with the endpoint. Until then, only features use it.
   */
  isVisible = false
  /** False while only circuits have named the endpoint, whose third peer could lie. */
  wasInRoom = false
  isClosed = false
  /** When we last sent a datagram. */
  datagramAtMs = 0
  /** These two decide whose direct connection gives way to a new one (see `LinkUse`). */
  usedAtMs = -NEVER
  evictedAtMs = -NEVER
  /** Set by whoever first wants to know the link's `quality`. */
  meter: Meter | undefined
  /** Undefined until either side wants a direct connection, which most links never do. */
  negotiation: Negotiation | undefined
  /** The carriers of the extra connections that streams have opened, by their numbers. */
  readonly extraCarriers = new Map<number, Carrier>()

  readonly #owner: LinkOwner
  readonly #machine: LinkMachine
  readonly #runner: MachineRunner<LinkInput, LinkEffect>
  readonly #secure: SecureCarriers
  readonly #scheduleFlush = oncePerMicrotask(() => this.#runner.dispatch({ kind: 'flush' }))

  /** The relays that we share, oldest first, each under the room or circuit that provides it. */
  readonly #relays = new Map<object, Relay>()
  #relay: Relay | undefined
  #direct: Carrier | undefined

  #lastDeparture: Departure | undefined
  #accessAtLastDeparture: MemberAccess | undefined
  #hasLeftAppRoomOnClosedEdge = false
  /** What the unsettled messages fail with when the link closes. */
  #closeError: WaypostError | undefined
  /** Set while we wait for the endpoint's offer. */
  #offerAlarm: Alarm | undefined

  constructor(endpoint: Endpoint & EndpointIds, received: Received, owner: LinkOwner) {
    this.id = endpoint.id
    this.connectionId = endpoint.connectionId
    this.received = received
    this.#owner = owner

    this.#machine = new LinkMachine({
      settings: owner.settings,
      received,
      isHeld: () => owner.isHeld(this),
      limitWindow: (sequence, bytes) => owner.settings.shaper?.limitWindow(this, sequence, bytes),
      observe: (direct) => this.negotiation?.observer?.observeLink(direct),
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))

    this.#secure = new SecureCarriers(new PairKeys(owner.ownKeys, endpoint), {
      admitsKeys: ({ source }) => !this.isClosed && owner.admitsKeys(source ?? this.id),
      onPacket: (bytes, via) => {
        owner.counts.receivedBytes += bytes.length

        // A large message can be under way for minutes between its call and its delivery.
        if (this.#machine.direct?.isBusy) {
          this.usedAtMs = nowMs()
        }

        if (!this.isClosed) {
          this.#dispatch({ kind: 'packet', via, bytes })
          this.#limitFragments()
        }
      },
      // A relay may look fine from here and still not reach the endpoint, so we follow its choice.
      onCarrierUsed: (carrier) => {
        carrier.onUsed?.()
        const relay =
          carrier === this.#relay ? undefined : this.#upRelays.find((r) => r === carrier)
        if (relay !== undefined) {
          this.#switchRelay(relay, { mayHaveLost: false })
        }
      },
      onKeys: (wasLacking) => this.reportKeys(wasLacking),
      dropped: (reason) => this.dropped(reason),
      onFailure: owner.onFailure,
    })
  }

  // ---- who the endpoint is ----------------------------------------------------------------------
  //
  // A closed edge states each member's rights in each room, and an open edge states nothing. Of
  // several shared rooms, the newest counts.

  /**
   * The endpoint's user, and its rights in the application. On a closed edge, it may have left a
   * room because it lost its access, so it has no rights outside the application's rooms.
   */
  get access(): MemberAccess | undefined {
    const outside = this.#hasLeftAppRoomOnClosedEdge ? NO_RIGHTS : undefined
    const relay = [...this.#relays.values()].findLast(isAppRoom)

    return relay === undefined ? outside : relay.member.access
  }

  /** True once the endpoint has left the last of the application's rooms on a closed edge. */
  get hasLostAccess(): boolean {
    return this.access === NO_RIGHTS
  }

  /** Features go on using a link after the endpoint has left, with its last known rights. */
  get accessForFeatures(): MemberAccess | undefined {
    const relay = [...this.#relays.values()].findLast(({ member }) => member.access)
    return relay?.member.access ?? this.#accessAtLastDeparture
  }

  get isInAppRoom(): boolean {
    return [...this.#relays.values()].some(isAppRoom)
  }

  /** True if the endpoint is gone from all relays, and has not merely lost its connection. */
  get hasLeft(): boolean {
    const departure = this.#lastDeparture
    return departure !== undefined && departure !== 'timeout' && !this.hasRelay
  }

  /** Lets the application use the link from now on. */
  reveal(): void {
    if (!this.isVisible) {
      this.isVisible = true
      this.#owner.listener.linkChanged(this)
    }
  }

  // ---- carriers ---------------------------------------------------------------------------------

  /** The way that a message would take now, even if it would first have to wait for keys. */
  get via(): LinkVia | undefined {
    return this.#machine.via
  }

  /** True if there is a way to the endpoint, and both directions have keys. */
  get isReachable(): boolean {
    return this.#machine.isReachable
  }

  get isDirectAlive(): boolean {
    return this.#machine.isDirectAlive
  }

  get isKnownOnline(): boolean {
    return this.#machine.isKnownOnline
  }

  /** When the direct carrier was last known to work. Undefined unless one is open. */
  get directAliveAtMs(): number | undefined {
    return this.#machine.direct?.aliveAtMs(nowMs())
  }

  /** True if we share a room or a circuit with the endpoint, even if it cannot be reached now. */
  get hasRelay(): boolean {
    return this.#relays.size > 0
  }

  get hasConfirmedCircuit(): boolean {
    return [...this.#relays.values()].some((relay) => relay.isConfirmedCircuit)
  }

  get #upRelays(): Relay[] {
    return [...this.#relays.values()].filter((relay) => relay.isUp())
  }

  /** `provider` is the room or the circuit, by which the relay is found again. */
  addRelay(provider: object, relay: Relay): void {
    this.wasInRoom ||= relay.room !== undefined
    this.#relays.set(provider, relay)
    this.refreshRelay(provider)
  }

  /** `departure` is undefined if the endpoint stays, and it is we who no longer use the relay. */
  removeRelay(provider: object, departure?: Departure): void {
    const relay = this.#relays.get(provider)
    if (relay === undefined) {
      return
    }

    this.#relays.delete(provider)
    this.#lastDeparture = departure ?? this.#lastDeparture

    const { access } = relay.member
    const isAppRoomOnClosedEdge = access !== undefined && isAppRoom(relay)
    this.#accessAtLastDeparture = access ?? this.#accessAtLastDeparture
    this.#hasLeftAppRoomOnClosedEdge ||= isAppRoomOnClosedEdge

    if (departure === 'revoked') {
      this.withdraw(relay.room as string)
    }

    if (relay === this.#relay) {
      this.#switchRelay(this.#upRelays.at(-1), { mayHaveLost: true })
    }

    // A direct connection would outlive the member's access, so we close it.
    if (departure === 'revoked' || (isAppRoomOnClosedEdge && this.hasLostAccess)) {
      this.closeDirect()
    }
  }

  /** Call this when a socket at either end of the provider's relay has been lost or replaced. */
  refreshRelay(provider: object): void {
    const relay = this.#relays.get(provider)
    const current = this.#relay

    // A circuit is opened only because the rooms have failed, so it takes over.
    if (relay?.isUp() && (relay === current || !current?.isUp() || relay.room === undefined)) {
      this.#switchRelay(relay, { mayHaveLost: true })
      this.negotiation?.dispatch({ kind: 'signalingRestored' })
    } else if (current !== undefined && !current.isUp()) {
      this.#switchRelay(this.#upRelays.at(-1), { mayHaveLost: true })
    }
  }

  #switchRelay(relay: Relay | undefined, { mayHaveLost }: { mayHaveLost: boolean }): void {
    this.#relay = relay
    this.#dispatch({ kind: 'relay', windowBytes: relay?.windowBytes, mayHaveLost })
  }

  /** Sets the carrier of a direct connection that has opened, or removes it. */
  setDirect(carrier: Carrier | undefined): void {
    if (carrier !== this.#direct) {
      this.#direct = carrier
      this.#owner.listener.streams?.closeExtraConnections(this)
      this.#dispatch({ kind: 'direct', isOpen: carrier !== undefined && !this.isClosed })
    }
  }

  receive(carrier: Carrier, frame: Uint8Array): void {
    this.#secure.receive(carrier, frame)
  }

  #limitFragments(): void {
    const { received } = this
    const { backlog, blocked } = this.#owner

    if (blocked.has(this.id) && received.fragmentBytes > BLOCKED_FRAGMENT_BYTES_MAX) {
      received.dropFragments()
    }

    backlog.set(received.dropFragments, received.fragmentBytes)
  }

  receiveRelayed(provider: object, frame: Uint8Array): void {
    const relay = this.#relays.get(provider)
    return relay === undefined ? this.dropped('unknown-peer') : this.receive(relay, frame)
  }

  /**
   * Tells the machine which keys we have. It then waits a while before it asks for the others, so
   * this is also for a card that has travelled with our join.
   */
  reportKeys(wasLacking = false): void {
    const { canSeal, canOpen } = this.#secure.keys
    this.#dispatch({ kind: 'keys', canSeal, canOpen, wasLacking })
  }

  /** Shows the endpoint our new card, if it has made a key for an older one. */
  announceCard(): void {
    const carrier = this.#carrierFor(this.via)
    if (carrier !== undefined && this.#secure.keys.isOutdated) {
      this.#secure.requestKeys(carrier)
    }
  }

  #carrierFor(via: LinkVia | undefined): Carrier | undefined {
    return via === 'direct' ? this.#direct : this.#relay
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Queues a message, and resolves when the endpoint has accepted it. */
  async send(lane: Lane, data: Uint8Array, options: LinkSendOptions = {}): Promise<LinkVia> {
    const { priority = 'normal', timeoutMs = LINK_TTL_MS, signal } = options
    const { settings, counts, backlog } = this.#owner

    if (this.isClosed) {
      throw rejectionError('not-in-room')
    }

    // The settings may lower the queue limit only for the application's messages, so that internal
    // ones still get through. Streams have their own flow control, and need no limit here.
    const isOfApplication = lane === 'messages' || lane === 'broadcasts'
    const queueMax = isOfApplication ? settings.queueMessagesMax : LINK_QUEUE_MESSAGES_MAX
    if (lane !== 'streams' && this.waitingMessages >= queueMax) {
      throw new WaypostError('queue-full', `${queueMax} messages to ${this.id} are waiting`)
    }

    // The client's own messages are no reason to open a direct connection, or to keep one.
    if (lane !== 'service') {
      this.usedAtMs = nowMs()
      this.connect()
    }

    const outcome = Promise.withResolvers<Outcome | 'timeout' | 'aborted'>()
    const gate = settings.shaper?.createGate(this, lane, options)
    const message: OutgoingMessage = {
      ...options,
      lane,
      data,
      priority,
      gate,
      settle: outcome.resolve,
    }

    const giveUp = (reason: 'timeout' | 'aborted' = 'aborted') => {
      outcome.resolve(reason)
      this.#dispatch({ kind: 'cancel', message })
    }

    this.#dispatch({ kind: 'send', message })
    const cancelDeadline = setDeadline({ timeoutMs, signal }, giveUp)
    backlog.set(giveUp, options.isAnswer ? data.length + MESSAGE_OVERHEAD_BYTES : 0)

    const sending = outcome.promise.then((result) => {
      cancelDeadline()
      backlog.set(giveUp, 0)

      if (result === 'direct' || result === 'relay') {
        counts.delivered++
        return result
      }

      // A peer that closes its page usually leaves some presence unacknowledged. It no longer needs
      // that, so only the application's messages count as failed then.
      const wasNeeded = isOfApplication || !this.hasLeft
      if (wasNeeded && result !== 'aborted' && this.#closeError?.code !== 'closed') {
        counts.failed++
      }

      throw this.#toError(result, signal)
    })

    this.meter?.track(data.length, sending)
    return sending
  }

  #toError(failure: Exclude<Outcome, LinkVia> | 'timeout' | 'aborted', signal?: AbortSignal) {
    switch (failure) {
      case 'aborted':
        return sendAbortedError(signal)

      case 'timeout':
        return new WaypostError(
          'timeout',
          'the peer did not acknowledge the message in time; it may still arrive',
        )

      case 'withdrawn':
        return revokedError()

      case 'abandoned':
        return this.#closeError

      default:
        return rejectionError(failure)
    }
  }

  /**
   * Sends an unreliable message. Before the link has keys, the latest few are held for a moment.
   */
  sendDatagram(data: Uint8Array): void {
    this.datagramAtMs = nowMs()
    this.usedAtMs = this.datagramAtMs
    this.#dispatch({ kind: 'datagram', data })
  }

  /**
   * Sends nothing more of what a room has queued, because the endpoint has lost access to it. With
   * its last room, it also loses the client's own channels. Other rooms and features carry on.
   */
  withdraw(room: string): void {
    const rooms = this.hasLostAccess ? [room, NO_ROOM] : [room]

    this.#owner.listener.streams?.withdraw(this, rooms)
    this.#dispatch({ kind: 'withdraw', rooms })
  }

  /** Sends whatever a bandwidth limit or a setting has been holding back. */
  wake(): void {
    this.#scheduleFlush()
  }

  /** The unsettled messages fail with `error`. */
  close(error: WaypostError): void {
    this.isClosed = true
    this.#closeError = error
    this.#offerAlarm?.cancel()
    this.#relays.clear()
    this.#owner.backlog.set(this.received.dropFragments, 0)

    // The machine keeps running without carriers, because verdicts must still reach `received`.
    this.#dispatch({ kind: 'close' })
    this.negotiation?.close()
  }

  #dispatch(input: LinkInput): void {
    this.#runner.dispatch(input)
    this.#scheduleFlush()
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: LinkEffect): void {
    const { counts, listener } = this.#owner

    switch (effect.kind) {
      case 'transmit': {
        // An earlier effect of the same input may have removed the carrier.
        const carrier = this.extraCarriers.get(effect.connection) ?? this.#carrierFor(effect.via)
        counts.sentBytes += effect.packet.length
        return carrier && this.#secure.send(carrier, effect.packet, effect.channel)
      }

      case 'requestKeys': {
        const carrier = this.#carrierFor(effect.via)
        return carrier && this.#secure.requestKeys(carrier)
      }

      case 'deliver':
        return this.#deliver(effect)

      case 'deliverDatagram':
        this.usedAtMs = nowMs()
        return listener.receive(this, undefined, effect.data, effect.via, UNACKNOWLEDGED)

      case 'overdue':
        return this.#onOverdue(effect.isStalled)

      case 'directSilent':
        this.#reportTrouble('silent')
        return this.negotiation?.dispatch({ kind: 'silent' })

      case 'directResponsive':
        return this.negotiation?.dispatch({ kind: 'responsive' })

      case 'changed':
        return listener.linkChanged(this)

      case 'drop':
        return this.dropped(effect.reason)
    }
  }

  #deliver({ sequence, data, via, number }: Extract<LinkEffect, { kind: 'deliver' }>): void {
    const { counts, listener, settings } = this.#owner
    const { lane } = sequence
    const bytes = data.length // Read the length now, so that the closures do not retain the data.

    if (lane !== 'service') {
      this.usedAtMs = nowMs()
    }

    counts.received++
    if (lane !== 'streams' && lane !== 'service') {
      settings.shaper?.countMessage(this, bytes)
    }

    const handling = createHandling(
      (rejection?: Rejection) => this.#dispatch({ kind: 'verdict', sequence, number, rejection }),
      () => this.#dispatch({ kind: 'read', sequence, bytes }),
    )

    if (lane === 'service' && data[0] === SERVICE_SIGNAL) {
      if (via === 'relay') {
        this.#dispatch({ kind: 'delayAck', sequence, number })
      }

      handling.finish()
      this.#ensureNegotiation()?.receiveSignal(data.subarray(1))
    } else {
      listener.receive(this, lane, data, via, handling)
    }
  }

  #onOverdue(isStalled: boolean): void {
    this.#reportTrouble('overdue')

    const stalled = isStalled ? this.#relay : undefined
    const relays = this.#upRelays

    if (stalled !== undefined && relays.length > 1) {
      this.#relay = relays[(relays.indexOf(stalled) + 1) % relays.length]
    }

    stalled?.onTrouble('stalled')
  }

  #reportTrouble(trouble: 'overdue' | 'silent'): void {
    for (const relay of [...this.#relays.values()]) {
      relay.onTrouble(trouble)
    }
  }

  /** Counts something that the endpoint has sent and that we have discarded. */
  dropped(reason: DropReason): void {
    this.#owner.listener.dropped(reason)
  }

  // ---- the direct connection --------------------------------------------------------------------

  /** Gets keys, and offers a direct connection unless one exists or must wait for its retry. */
  connect(): void {
    if (!this.isReachable) {
      this.#dispatch({ kind: 'connect' })
    }

    const mayOffer = this.#owner.directDisabledReason === undefined && !this.#offerAlarm
    const state = this.negotiation?.state ?? 'idle'
    if (mayOffer && (state === 'idle' || state === 'declined')) {
      this.#ensureNegotiation()?.dispatch({ kind: 'connect' })
    }
  }

  /** Like `connect`, but leaves the first offer to the endpoint, so that two do not collide. */
  awaitOffer(): void {
    this.#offerAlarm ??= setAlarm(nowMs() + OFFER_WAIT_MS, () => {
      this.#offerAlarm = undefined
      this.connect()
    })
  }

  #ensureNegotiation(): Negotiation | undefined {
    if (this.isClosed) {
      return undefined
    }

    this.negotiation ??= this.#owner.negotiate(this)
    return this.negotiation
  }

  /** True if a direct connection is open or is being opened. */
  get hasDirectConnection(): boolean {
    return this.negotiation?.hasConnection === true
  }

  /** True if a relay can reach the endpoint, and so can carry the negotiation of a connection. */
  get canSignal(): boolean {
    return this.#relay !== undefined
  }

  /** A signal that is lost after all only makes the negotiation try again. */
  sendSignal(signal: Uint8Array, service = SERVICE_SIGNAL): void {
    const message = concat([Uint8Array.of(service), signal])
    const options = { priority: 'critical', timeoutMs: 10_000, isAckDelayed: true } as const
    this.send('service', message, options).catch(() => {})
  }

  /** Has the direct carrier tested, because it may have broken. */
  doubtDirect(): void {
    this.#dispatch({ kind: 'doubtDirect' })
  }

  closeDirect(): void {
    this.negotiation?.dispatch({ kind: 'disconnect' })
  }

  // ---- status -----------------------------------------------------------------------------------

  get roundTripMs(): number | undefined {
    const { direct, relayRoundTripMs, via } = this.#machine
    return via === 'direct' ? direct?.roundTripMs : via && relayRoundTripMs
  }

  get waitingMessages(): number {
    return this.#machine.waitingMessages
  }

  queueDepth(priority: Priority): number {
    return this.#machine.queueDepth(priority)
  }

  get quality(): LinkQuality {
    return { ...this.meter?.read(), ...this.#machine.observer?.quality }
  }

  get status(): Omit<LinkStatus, 'streams'> {
    const machine = this.#machine
    const reason = this.#owner.directDisabledReason
    const beforeNegotiation: DirectStatus =
      reason === undefined ? { state: 'idle' } : { state: 'off', reason }

    return {
      peer: this.id,
      connectionId: this.connectionId,
      via: this.via,
      direct: this.negotiation?.status ?? beforeNegotiation,
      roundTripMs: { direct: machine.direct?.roundTripMs, relay: machine.relayRoundTripMs },
      ...this.quality,
      waitingMessages: machine.waitingMessages,
      unacknowledgedBytes: machine.unsettledBytes,
      extraConnections: this.extraCarriers.size,
      isOfFeature: !this.isVisible,
    }
  }
}

/** The rooms that only features use have reserved names, and give no rights in the application. */
function isAppRoom({ room }: Relay): boolean {
  return room !== undefined && !isReservedName(room)
}
