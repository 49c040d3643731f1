// Opens, probes and closes our ends of circuits, and receives all frames that concern them. In an
// overlay, a circuit leads through the neighbour that has introduced the peer, until the two have
// connected directly. In rooms, the table in protocol/features/connections/forwarder-table.ts
// chooses the routes on each tick.
//
// The forwarder is never trusted: a circuit opens only for a request that the other end has signed,
// and WebRTC signals travel inside the encrypted link.

import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { REGIONS } from '../../../protocol/core/edge/regions.ts'
import {
  CIRCUIT_TICK_MS,
  type CircuitRoute,
  ForwarderTable,
  isChooser,
  RequestGuard,
  type RoomMember,
} from '../../../protocol/features/connections/forwarder-table.ts'
import {
  type CircuitFrame,
  type CircuitRequestKind,
  encodeFrame,
  parseEndpointKey,
  type RelayFrame,
  toEndpointKey,
} from '../../../protocol/features/connections/frames.ts'
import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import {
  type CircuitEnd,
  type Endpoint,
  type FeatureHost,
  getLinks,
  getLinkTuning,
  getRooms,
  nowMs,
} from '../../host/index.ts'
import { signRequest, verifyRequest } from './circuit-requests.ts'
import { Forwarder } from './forwarder.ts'
import { type Traffic, trySend } from './traffic.ts'

interface OpenCircuit {
  /**
   * A `room` circuit joins two members of a room who have lost every other path to each other. An
   * `introduced` one lets two peers of an overlay meet while the edge is unreachable.
   */
  readonly kind: 'room' | 'introduced'
  /** The forwarder, and the number of the request that opened the circuit. */
  readonly route: CircuitRoute
  /** The path that the circuit adds to our link with the other peer. */
  readonly end: CircuitEnd
}

/** Maximum number of circuits that one neighbour can introduce to us at a time. */
const CIRCUITS_PER_NEIGHBOUR_MAX = 4

export class Circuits {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #traffic: Traffic
  /** Returns true if a feature has asked the connection pool to keep this link open. */
  readonly #isHeld: (peer: string) => boolean
  /** Records the offers and requests of room members, and chooses the forwarders in rooms. */
  readonly #table: ForwarderTable
  /** Forwards for other peers, when we are the middle of their circuit. */
  readonly #ownForwarder: Forwarder

  /** Our ends of the open circuits of both kinds. There is at most one for each peer. */
  readonly #byPeer = new Map<string, OpenCircuit>()
  /** The requests that are being signed. Our packets must not overtake them. */
  readonly #signing = new WeakMap<CircuitRoute, Promise<void>>()

  /** Limits the rate of requests, and detects replayed ones. */
  readonly #guard = new RequestGuard()
  /** The requests that are being verified, by forwarder and peer. */
  readonly #verifying = new Map<string, Promise<void>>()

  /** The neighbour that introduced each link. The entry remains after the circuit has closed. */
  readonly #introducers = new WeakMap<Endpoint, string>()
  /** Our requests are numbered, so that a forwarder cannot replay one. */
  #lastSequence = 0
  #timer: ReturnType<typeof setInterval> | undefined

  constructor(
    host: FeatureHost,
    settings: ConnectionSettings,
    traffic: Traffic,
    isHeld: (peer: string) => boolean,
  ) {
    this.#host = host
    this.#settings = settings
    this.#traffic = traffic
    this.#isHeld = isHeld
    this.#table = new ForwarderTable(toEndpointKey(host.self), settings)
    this.#ownForwarder = new Forwarder(host, settings, traffic, (peer) => this.#isNeighbour(peer))

    getLinks(host).onChange((endpoint) =>
      queueMicrotask(() => this.#onLinkChanged(toEndpointKey(endpoint))),
    )
    host.signal.addEventListener('abort', () => clearInterval(this.#timer))
  }

  get size(): number {
    return this.#byPeer.size
  }

  has(peer: string): boolean {
    return this.#byPeer.has(peer)
  }

  receive(from: Endpoint, frame: RelayFrame): void {
    const sender = toEndpointKey(from)
    switch (frame.kind) {
      case 'relayOffer':
        return this.#table.recordOffer(sender, frame, nowMs())
      case 'forward':
        return this.#ownForwarder.forward(sender, frame)
      case 'forwarded':
        return this.#receiveThrough(sender, frame)
    }
  }

  /** Handles a frame that a forwarder has passed to us from the other end of a circuit. */
  #receiveThrough(forwarder: string, frame: CircuitFrame): void {
    const { content, peer } = frame

    // Packets may follow a request at once. They wait until it has been verified and accepted.
    const verification = this.#verifying.get(forwarder + peer)
    if (verification !== undefined) {
      void verification.then(() => this.#receiveThrough(forwarder, frame))
    } else if (content === 'roomRequest' || content === 'overlayRequest') {
      this.#onRequest(content, forwarder, frame)
    } else {
      this.#deliver(forwarder, frame)
    }
  }

  /** Hands an encrypted packet (`record`) or the notice `closed` to our end of its circuit. */
  #deliver(forwarder: string, { content, peer, bytes }: CircuitFrame): void {
    const isPacket = content === 'record'
    const circuit = this.#byPeer.get(peer)

    // We have no circuit to the peer, or ours leads through another forwarder. We answer a packet
    // with `closed`, because the other end of an introduced circuit would not notice by itself.
    if (circuit?.route.forwarder !== forwarder) {
      if (isPacket && this.#isNeighbour(forwarder)) {
        this.#sendThrough(forwarder, peer, 'closed', NO_BYTES)
      }

      return this.#host.report.dropped('stale')
    }

    if (isPacket) {
      circuit.end.receive(bytes)
    } else {
      // This leaves a room's circuit open. Its ends test it regularly, and notice if it has failed.
      this.closeIntroduced(peer)
    }
  }

  /**
   * Returns true if we hold a link to the peer and that link is direct. Both hops of a circuit must
   * be direct, because a circuit may pass through only one forwarder.
   */
  #isNeighbour(peer: string): boolean {
    return this.#isHeld(peer) && this.#isDirect(peer)
  }

  #isDirect(peer: string): boolean {
    return getLinks(this.#host).find(parseEndpointKey(peer))?.isDirectOpen ?? false
  }

  // ---- our ends ---------------------------------------------------------------------------------

  /**
   * Opens our end of a circuit by adding a path to the link with the peer. Returns undefined if the
   * peer is blocked, or if it was introduced and is already reachable.
   */
  #openEnd(peer: string, route: CircuitRoute, kind: OpenCircuit['kind']): OpenCircuit | undefined {
    const send = async (frame: Uint8Array) => {
      await this.#signing.get(route)
      this.#sendThrough(route.forwarder, peer, 'record', frame)
    }

    const links = getLinks(this.#host)
    const endpoint = parseEndpointKey(peer)
    const end = links.openCircuit(endpoint, send, { isCutOff: kind === 'room' })
    if (end === undefined) {
      return undefined
    }

    const isLinkGone = links.find(endpoint) === undefined
    if (isLinkGone) {
      return undefined
    }

    const circuit = { kind, route, end }
    this.#byPeer.set(peer, circuit)
    return circuit
  }

  #closeEnd(peer: string): void {
    const circuit = this.#byPeer.get(peer)
    this.#byPeer.delete(peer)
    circuit?.end.close()
  }

  /** Asks the peer to open its end too. The request is signed, so the forwarder cannot forge it. */
  #sendRequest(peer: string, { kind, route }: OpenCircuit): void {
    // On the wire, an introduced circuit is named after the overlay that it serves.
    const requestKind = kind === 'room' ? 'roomRequest' : 'overlayRequest'
    const signing = signRequest(this.#host, requestKind, peer, route)
      .then((request) => this.#sendThrough(route.forwarder, peer, requestKind, request))
      .catch(this.#host.report.failure('requesting a circuit'))

    this.#signing.set(route, signing)
  }

  /** Hands bytes to the forwarder, for it to pass on to the peer. */
  #sendThrough(
    forwarder: string,
    peer: string,
    content: CircuitFrame['content'],
    bytes: Uint8Array,
  ): void {
    const frame = { kind: 'forward', content, peer, bytes } as const
    void this.#traffic.sendNow(parseEndpointKey(forwarder), frame)
  }

  // ---- other peers' requests, which must be expected, within the rate limit, signed, and new ----

  #onRequest(kind: CircuitRequestKind, forwarder: string, { peer, bytes }: CircuitFrame): void {
    if (!this.#mayRequest(kind, forwarder, peer)) {
      return this.#host.report.dropped('unexpected')
    }

    if (!this.#guard.chargeRequest(kind, forwarder, peer, nowMs())) {
      return this.#host.report.dropped('rate-limited')
    }

    const pair = forwarder + peer
    const verifying = this.#verifyAndAccept(kind, forwarder, peer, bytes)
      .catch(this.#host.report.failure('accepting a circuit'))
      .finally(() => this.#verifying.delete(pair))
    this.#verifying.set(pair, verifying)
  }

  #mayRequest(kind: CircuitRequestKind, forwarder: string, peer: string): boolean {
    if (kind === 'roomRequest') {
      return this.#table.mayRequest(forwarder, peer)
    }

    return this.#isNeighbour(forwarder) && this.#hasRoomFor(forwarder)
  }

  async #verifyAndAccept(
    kind: CircuitRequestKind,
    forwarder: string,
    peer: string,
    bytes: Uint8Array,
  ): Promise<void> {
    // A peer numbers its requests, so that we can recognize one that a forwarder has replayed.
    const sequence = await verifyRequest(this.#host, kind, peer, forwarder, bytes)
    if (sequence === undefined) {
      return this.#host.report.dropped('malformed')
    }

    // Links and rooms may have changed during the verification.
    if (this.#host.signal.aborted || !this.#mayRequest(kind, forwarder, peer)) {
      return
    }

    if (kind === 'roomRequest') {
      this.#table.recordRequest(forwarder, peer, sequence) // The next tick opens the circuit.
    } else if (this.#guard.acceptOverlayRequest(peer, sequence)) {
      this.#acceptIntroduced(peer, { forwarder, sequence })
    } else {
      this.#host.report.dropped('replayed')
    }
  }

  // ---- circuits to peers that a neighbour has introduced ----------------------------------------

  /** Opens a circuit through the introducer, unless there is already another path to the peer. */
  openIntroduced(peer: string, introducer: string): void {
    this.#lastSequence++
    const circuit = this.#openIntroducedEnd(peer, {
      forwarder: introducer,
      sequence: this.#lastSequence,
    })
    if (circuit !== undefined) {
      this.#sendRequest(peer, circuit)
    }
  }

  #hasRoomFor(introducer: string): boolean {
    const existing = [...this.#byPeer.values()].filter(
      ({ kind, route }) => kind === 'introduced' && route.forwarder === introducer,
    )
    return existing.length < CIRCUITS_PER_NEIGHBOUR_MAX
  }

  /**
   * Opens our end of the circuit that a peer has asked for, in a request that has been verified.
   */
  #acceptIntroduced(peer: string, route: CircuitRoute): void {
    if (!this.#byPeer.has(peer)) {
      this.#openIntroducedEnd(peer, route)
    }
  }

  findIntroducer(endpoint: Endpoint): string | undefined {
    return this.#introducers.get(getLinks(this.#host).find(endpoint)?.endpoint ?? endpoint)
  }

  /** Closes the circuit to the peer, if that is an introduced one. */
  closeIntroduced(peer: string): void {
    if (this.#byPeer.get(peer)?.kind === 'introduced') {
      this.#closeEnd(peer)
    }
  }

  closeAllIntroduced(): void {
    for (const peer of [...this.#byPeer.keys()]) {
      this.closeIntroduced(peer)
    }
  }

  #openIntroducedEnd(peer: string, route: CircuitRoute): OpenCircuit | undefined {
    const circuit = this.#openEnd(peer, route, 'introduced')
    const link = getLinks(this.#host).find(parseEndpointKey(peer))
    if (circuit !== undefined && link !== undefined) {
      this.#introducers.set(link.endpoint, route.forwarder)
    }

    return circuit
  }

  /**
   * Closes a circuit when its ends connect directly, or when the peer or the introducer is gone.
   */
  #onLinkChanged(changedPeer: string): void {
    for (const [peer, { kind, route }] of [...this.#byPeer]) {
      const isAffected = peer === changedPeer || route.forwarder === changedPeer
      if (kind !== 'introduced' || !isAffected) {
        continue
      }

      const hasLinkEnded = getLinks(this.#host).find(parseEndpointKey(peer)) === undefined
      if (hasLinkEnded || this.#isDirect(peer) || !this.#isDirect(route.forwarder)) {
        this.closeIntroduced(peer)
      }
    }
  }

  // ---- circuits between the members of a room ---------------------------------------------------

  /** The chosen routes, as they appear in the client's status. */
  get roomStatus() {
    return [...this.#table.chosenRoutes].map(([peer, { forwarder }]) => {
      const reputation = this.#table.getReputation(forwarder)
      return { peer: parseEndpointKey(peer).id, relay: parseEndpointKey(forwarder).id, reputation }
    })
  }

  /** Starts the ticks once the application has turned on `roomRelays`. */
  async onSettingsChanged(): Promise<void> {
    if (this.#settings.roomRelays === 'off' || this.#host.signal.aborted) {
      return
    }

    this.#timer ??= setInterval(() => this.#tick(), CIRCUIT_TICK_MS)
    const info = await this.#host.edge.info()
    this.#table.setRegion(REGIONS.find((region) => region === info?.region))
  }

  #tick(): void {
    const members = describeRoomMembers(this.#host, this.#settings)

    this.#table.tick(members, nowMs(), Math.random)
    this.#ownForwarder.offer(members.keys(), this.#table)
    this.#closeUnchosen()
    this.#openAndProbeChosen()
  }

  /** Closes the circuits whose route the table has given up or replaced. */
  #closeUnchosen(): void {
    for (const [peer, { kind, route }] of this.#byPeer) {
      const chosenRoute = this.#table.chosenRoutes.get(peer)

      // A neighbour can also set up a circuit, by introducing a peer. Such a circuit stays open
      // only while the table has no route. Otherwise the neighbour could force itself on us as the
      // forwarder.
      if (kind === 'introduced' && chosenRoute === undefined) {
        continue
      }

      // The table keeps the same route object for as long as it stands by that choice.
      if (chosenRoute !== route) {
        this.#closeEnd(peer)
      }
    }
  }

  #openAndProbeChosen(): void {
    for (const [peer, route] of this.#table.chosenRoutes) {
      const alreadyOpen = this.#byPeer.get(peer)
      const circuit = alreadyOpen ?? this.#openEnd(peer, route, 'room')
      if (circuit === undefined) {
        continue // The peer is blocked, or our link to it is gone.
      }

      const isProbeUnanswered = route.probedAtMs !== undefined

      // Only one of the two ends chooses the forwarder. It asks the other to open the circuit, and
      // repeats that for as long as a probe is unanswered.
      const needsRequest = alreadyOpen === undefined || isProbeUnanswered
      if (needsRequest && isChooser(toEndpointKey(this.#host.self), peer)) {
        this.#sendRequest(peer, circuit)
      }

      if (!isProbeUnanswered) {
        void this.#probe(peer, circuit)
      }
    }
  }

  /**
   * Sends a probe to the other end, to check that the circuit works. A failure needs no handling
   * here, because the forwarder table notices that the probe stays unanswered.
   */
  async #probe(peer: string, circuit: OpenCircuit): Promise<void> {
    const { route, end } = circuit
    this.#table.recordProbeSent(route, nowMs())

    // The probe is encrypted end to end, so only the peer itself can acknowledge it.
    const probe = encodeFrame({ kind: 'probe' })
    const to = parseEndpointKey(peer)
    const isAnswered = await trySend(this.#host, to, probe, { waitsForKeys: true })

    // If the circuit was replaced while we waited, the answer may have come through its
    // replacement, and says nothing about this one.
    if (isAnswered && this.#byPeer.get(peer) === circuit) {
      this.#table.recordProbeAnswer(route)

      // If messages stop getting through later on, the next tick replaces the circuit.
      const onStall = () => this.#table.recordStall(route)
      end.confirm(onStall)
    }
  }
}

/** Returns the members of all our rooms, by endpoint key. It is empty unless `roomRelays` is on. */
function describeRoomMembers(
  host: FeatureHost,
  settings: ConnectionSettings,
): Map<string, RoomMember> {
  const rooms = getRooms(host)
  const links = getLinks(host)
  const tuning = getLinkTuning(host)
  const members = new Map<string, RoomMember>()

  if (settings.roomRelays === 'off') {
    return members
  }

  for (const room of rooms.all) {
    for (const member of room.members) {
      // A direct link counts only if something has arrived on it recently.
      const link = links.find(member)
      const isResponsive =
        link?.directAliveAtMs !== undefined && nowMs() - link.directAliveAtMs < settings.suspectMs
      const directMs = isResponsive ? link.roundTripMs : undefined

      // A peer that is in several of our rooms is cut off only if none of them reaches it.
      const earlier = members.get(toEndpointKey(member))
      const isCutOffInOtherRooms = earlier?.isCutOff ?? true

      members.set(toEndpointKey(member), {
        rooms: [...(earlier?.rooms ?? []), room.name],
        isCutOff: isCutOffInOtherRooms && room.isCutOff(member),
        directMs,
        ...tuning.getQuality(member),
      })
    }
  }

  return members
}
