// Circuits connect two peers while the edge is unreachable. A third peer, the *forwarder*, which
// has direct links to both, passes on their encrypted records (forwarder.ts). This file manages our
// ends of circuits.
//
// There are two kinds of circuit. Two members of a room (`roomRequest`) use the forwarder that the
// forwarder table (protocol/connections/forwarder-table.ts) chooses each tick. Two peers in an
// *overlay*, which is a mesh of direct links (`overlayRequest`), use the neighbour that introduced
// them to each other. The forwarder is never trusted: a circuit opens only for a request that the
// other end has signed, and WebRTC signals travel inside the encrypted link.
//
// Peers are identified by their endpoint keys, which combine a peer id and a connection id. A
// *neighbour* is a peer to which we hold a direct link, and a *record* is an encrypted packet of a
// link.

import {
  CIRCUIT_TICK_MS,
  ForwarderTable,
  isChooser,
  type RoomMember,
  type Circuit as Route,
} from '../../protocol/connections/forwarder-table.ts'
import {
  type CircuitFrame,
  encodeFrame,
  type Frame,
  parseEndpointKey,
  type RelayFrame,
  type RequestKind,
  toEndpointKey,
} from '../../protocol/connections/frames.ts'
import { RequestGuard } from '../../protocol/connections/request-guard.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { REGIONS } from '../../protocol/core/edge/regions.ts'
import { type Endpoint, type FeatureHost, nowMs } from '../core/index.ts'
import { type CircuitEnd, getLinks } from '../core/internals.ts'
import { signRequest, verifyRequest } from './circuit-requests.ts'
import { Forwarder } from './forwarder.ts'
import { describeRoomMembers } from './room-members.ts'
import type { Traffic } from './traffic.ts'
import { trySend } from './try-send.ts'

/** Maximum number of circuits that one neighbour can introduce to us at a time. */
const CIRCUITS_PER_NEIGHBOUR_MAX = 4

interface OpenCircuit {
  readonly kind: RequestKind
  /** The forwarder, and the number of the request that opened the circuit. */
  readonly route: Route
  /** The path that the circuit adds to our link with the other peer. */
  readonly end: CircuitEnd
}

export class Circuits {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #traffic: Traffic
  /** Returns true if a feature has asked the connection pool to keep this link open. */
  readonly #isHeld: (peer: string) => boolean
  /** Chooses the route to each room member that needs a circuit. */
  readonly #table: ForwarderTable
  readonly #guard = new RequestGuard()
  /** Forwards for other peers, when we are the middle of their circuit. */
  readonly #ownForwarder: Forwarder
  /** Keyed by the peer at the other end. */
  readonly #openCircuits = new Map<string, OpenCircuit>()
  /** The requests that are being signed. Our records must not overtake them. */
  readonly #signing = new WeakMap<Route, Promise<void>>()
  /** The requests that are being verified, by forwarder and peer. Later frames wait for them. */
  readonly #verifying = new Map<string, Promise<void>>()
  /** The neighbour that introduced each link. The entry remains after the circuit has closed. */
  readonly #introducers = new WeakMap<Endpoint, string>()
  /** The number of our last request for a circuit in an overlay. */
  #lastOverlaySequence = 0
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
    return this.#openCircuits.size
  }

  has(peer: string): boolean {
    return this.#openCircuits.has(peer)
  }

  // ---- opening and sending ----------------------------------------------------------------------

  /**
   * Opens our end of a circuit by adding a path to the link with the peer. Returns undefined if the
   * peer is blocked, or if the circuit is for an overlay and the peer is already reachable.
   */
  #openEnd(peer: string, route: Route, kind: RequestKind): OpenCircuit | undefined {
    // The link gives us WebRTC signals, and records to relay through the forwarder.
    const send = async (purpose: 'relay' | 'signal', bytes: Uint8Array) => {
      if (purpose === 'signal') {
        // If the signal is lost, the negotiation times out.
        await this.#sendOverLink(peer, { kind: 'signal', bytes })
      } else {
        await this.#signing.get(route)
        this.#sendThrough(route.forwarder, peer, 'record', bytes)
      }
    }

    // A link that still has a path normally refuses a circuit. But room members open one only once
    // they know that their other paths do not work.
    const haveOtherPathsFailed = kind === 'roomRequest'
    const links = getLinks(this.#host)
    const end = links.openCircuit(parseEndpointKey(peer), send, haveOtherPathsFailed)
    const link = links.find(parseEndpointKey(peer))
    if (end === undefined || link === undefined) {
      return undefined
    }

    if (kind === 'overlayRequest') {
      this.#introducers.set(link.endpoint, route.forwarder)
    }

    const circuit = { kind, route, end }
    this.#openCircuits.set(peer, circuit)
    return circuit
  }

  /**
   * Pass `isCutOff` if the peer cannot be reached through the edge. The link then restarts its
   * handshake, which the failing circuit may have interrupted, unless it has a direct path.
   */
  #close(peer: string, { isCutOff = false }: { isCutOff?: boolean | undefined } = {}): void {
    const circuit = this.#openCircuits.get(peer)
    this.#openCircuits.delete(peer)
    circuit?.end.close(isCutOff)
  }

  #request(peer: string, { route, kind }: OpenCircuit): void {
    const signing = signRequest(this.#host, kind, peer, route)
      .then((request) => this.#sendThrough(route.forwarder, peer, kind, request))
      .catch(this.#host.report.failure('requesting a circuit'))
    this.#signing.set(route, signing)
  }

  #sendThrough(
    forwarder: string,
    peer: string,
    content: CircuitFrame['content'],
    bytes: Uint8Array,
  ): void {
    void this.#traffic.sendNow(parseEndpointKey(forwarder), {
      kind: 'forward',
      content,
      peer,
      bytes,
    })
  }

  /** Sends a frame encrypted end to end. Resolves to true if the peer has acknowledged it. */
  #sendOverLink(peer: string, frame: Frame): Promise<boolean> {
    return trySend(this.#host, parseEndpointKey(peer), encodeFrame(frame), { mayHandshake: true })
  }

  // ---- receiving --------------------------------------------------------------------------------

  receive(from: Endpoint, frame: RelayFrame): void {
    const sender = toEndpointKey(from)
    switch (frame.kind) {
      case 'relayOffer':
        return this.#table.recordOffer(sender, frame, nowMs())
      case 'forward':
        return this.#ownForwarder.forward(sender, frame)
      case 'forwarded':
        return this.#receiveThrough(sender, frame)
      case 'signal':
        return this.#openCircuits.get(sender)?.end.receive('signal', frame.bytes)
    }
  }

  /** Handles a frame that a forwarder has passed to us from the other end of a circuit. */
  #receiveThrough(forwarder: string, frame: CircuitFrame): void {
    const { content, peer, bytes } = frame

    // Records may follow a request at once. They wait until it is verified and has opened the
    // circuit.
    const earlier = this.#verifying.get(forwarder + peer)
    if (earlier !== undefined) {
      void earlier.then(() => this.#receiveThrough(forwarder, frame))
      return
    }

    if (content === 'roomRequest' || content === 'overlayRequest') {
      this.#receiveRequest(content, forwarder, frame)
      return
    }

    const circuit = this.#openCircuits.get(peer)

    // We have no circuit to the peer, or ours leads through another forwarder.
    if (circuit?.route.forwarder !== forwarder) {
      // The other end still believes that this circuit is open. Only room circuits are tested with
      // probes, so an overlay's would never find out unless we answer with `closed`.
      if (content === 'record' && this.#isNeighbour(forwarder)) {
        this.#sendThrough(forwarder, peer, 'closed', NO_BYTES)
      }

      return this.#host.report.dropped('stale')
    }

    if (content === 'record') {
      circuit.end.receive('relay', bytes)
    } else if (content === 'closed') {
      this.closeIntroduced(peer)
    }
  }

  #receiveRequest(kind: RequestKind, forwarder: string, { peer, bytes }: CircuitFrame): void {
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

  #mayRequest(kind: RequestKind, forwarder: string, peer: string): boolean {
    if (kind === 'roomRequest') {
      return this.#table.mayRequest(forwarder, peer)
    }

    const alreadyIntroduced = [...this.#openCircuits.values()].filter(
      (circuit) => circuit.kind === kind && circuit.route.forwarder === forwarder,
    )
    return this.#isNeighbour(forwarder) && alreadyIntroduced.length < CIRCUITS_PER_NEIGHBOUR_MAX
  }

  async #verifyAndAccept(
    kind: RequestKind,
    forwarder: string,
    peer: string,
    bytes: Uint8Array,
  ): Promise<void> {
    const sequence = await verifyRequest(this.#host, kind, peer, forwarder, bytes)
    if (sequence === undefined) {
      return this.#host.report.dropped('malformed')
    }

    // Links and rooms may have changed during the verification.
    if (this.#host.signal.aborted || !this.#mayRequest(kind, forwarder, peer)) {
      return
    }

    if (kind === 'roomRequest') {
      // The next tick opens the circuit.
      this.#table.recordRequest(forwarder, peer, sequence)
    } else if (!this.#guard.acceptOverlayRequest(peer, sequence)) {
      this.#host.report.dropped('replayed')
    } else if (!this.#openCircuits.has(peer)) {
      this.#openEnd(peer, { forwarder, sequence }, kind)
    }
  }

  // ---- peers that a neighbour in an overlay has introduced --------------------------------------

  /** Opens a circuit through the introducer, unless there is already another path to the peer. */
  openIntroduced(peer: string, introducer: string): void {
    this.#lastOverlaySequence++
    const route = { forwarder: introducer, sequence: this.#lastOverlaySequence }
    const circuit = this.#openEnd(peer, route, 'overlayRequest')
    if (circuit !== undefined) {
      this.#request(peer, circuit)
    }
  }

  findIntroducer(endpoint: Endpoint): string | undefined {
    // The map is keyed by the link's own `endpoint` object, and the caller may have a copy.
    const link = getLinks(this.#host).find(endpoint)
    return this.#introducers.get(link?.endpoint ?? endpoint)
  }

  closeIntroduced(peer: string): void {
    if (this.#openCircuits.get(peer)?.kind === 'overlayRequest') {
      this.#close(peer)
    }
  }

  /**
   * Called when the edge is reachable again, because it carries traffic better than a neighbour
   * does.
   */
  closeAllIntroduced(): void {
    for (const peer of [...this.#openCircuits.keys()]) {
      this.closeIntroduced(peer)
    }
  }

  /** Closes an overlay's circuit once its ends connect directly, or one of its peers is gone. */
  #onLinkChanged(changedPeer: string): void {
    for (const [peer, { route }] of [...this.#openCircuits]) {
      if (peer !== changedPeer && route.forwarder !== changedPeer) {
        continue
      }

      const hasLinkEnded = getLinks(this.#host).find(parseEndpointKey(peer)) === undefined
      if (hasLinkEnded || this.#isDirect(peer) || !this.#isDirect(route.forwarder)) {
        this.closeIntroduced(peer)
      }
    }
  }

  /**
   * Returns true if we hold a link to the peer and that link is direct. Both hops of a circuit must
   * be direct, because a circuit may pass through only one forwarder.
   */
  #isNeighbour(peer: string): boolean {
    return this.#isHeld(peer) && this.#isDirect(peer)
  }

  /** Only a link with a direct path has `directAliveAtMs`. */
  #isDirect(peer: string): boolean {
    return getLinks(this.#host).find(parseEndpointKey(peer))?.directAliveAtMs !== undefined
  }

  // ---- the members of the application's rooms ---------------------------------------------------

  /** Describes each room circuit for the application, which calls a forwarder a *relay*. */
  get roomRelays() {
    return [...this.#table.circuits].map(([peer, { forwarder }]) => {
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

  /** Lets the forwarder table choose the circuits, and then closes and opens ours to match. */
  #tick(): void {
    const members = describeRoomMembers(this.#host, this.#settings)
    this.#table.tick(members, nowMs(), Math.random)
    this.#ownForwarder.offer(members.keys(), this.#table)
    this.#closeUnchosen(members)
    this.#openAndProbeChosen()
  }

  /**
   * Closes the room circuits that the table no longer wants. If the table has chosen a forwarder
   * for a peer, we also close an overlay's circuit to that peer. Otherwise a neighbour could force
   * itself on us as the forwarder by introducing the peer.
   */
  #closeUnchosen(members: ReadonlyMap<string, RoomMember>): void {
    for (const [peer, { kind, route }] of this.#openCircuits) {
      const chosen = this.#table.circuits.get(peer)
      const isGovernedByTable = kind === 'roomRequest' || chosen !== undefined

      // The table creates a new route object for each choice, so we can compare by identity.
      if (isGovernedByTable && chosen !== route) {
        this.#close(peer, { isCutOff: members.get(peer)?.isCutOff })
      }
    }
  }

  #openAndProbeChosen(): void {
    for (const [peer, route] of this.#table.circuits) {
      const alreadyOpen = this.#openCircuits.get(peer)
      const circuit = alreadyOpen ?? this.#openEnd(peer, route, 'roomRequest')
      if (circuit === undefined) {
        continue
      }

      // The end that has chosen the forwarder repeats its request for as long as a probe is
      // unanswered.
      const isProbing = route.probedAtMs !== undefined
      const needsRequest = alreadyOpen === undefined || isProbing
      if (needsRequest && isChooser(toEndpointKey(this.#host.self), peer)) {
        this.#request(peer, circuit)
      }

      if (!isProbing) {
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

    const isAnswered = await this.#sendOverLink(peer, { kind: 'probe' })

    // If the circuit was replaced while we waited, the answer may have come through its
    // replacement, and says nothing about this one.
    if (isAnswered && this.#openCircuits.get(peer) === circuit) {
      this.#table.recordProbeAnswer(route)
      end.confirm(() => this.#table.recordStall(route))
    }
  }
}
