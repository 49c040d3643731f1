// Chooses the circuits between members of a room that neither the edge nor a direct path connects.
//
// A member that is willing to forward sends each direct neighbour an offer, which lists the members
// that it can reach. Of the two ends, the one with the lower key (the chooser) picks an offer and
// sends a numbered request through that forwarder. The other end follows the newest request. Both
// ends then probe each other through their encrypted link, so only the peer itself can prove that a
// circuit works.
//
// The host (client/features/connections/circuits.ts) calls `tick` every second, and opens and
// closes circuits to match `chosenRoutes`.
//
// Invariants
// 1. There is at most one circuit per peer, and only to a member that we cannot reach in any other
//    way.
// 2. An offer names only members that share a room with its receiver.
// 3. The end that follows requests never returns to a circuit that has failed.

import { BoundedMap } from '../../core/base/containers/bounded-map.ts'
import { KeyedRateLimiter } from '../../core/base/token-bucket.ts'
import type { Region } from '../../core/edge/regions.ts'
import { relayScore } from '../../core/edge/relay-score.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { LinkQuality } from '../../core/link/link-meter.ts'
import {
  type CircuitRequestKind,
  OFFERED_ROUTES_MAX,
  parseEndpointKey,
  type RelayOffer,
} from './frames.ts'
import { PEER_FORWARD_FRACTION } from './limits.ts'
import type { ConnectionSettings } from './settings.ts'

/** The interval between offers, and between probes. */
export const CIRCUIT_TICK_MS = 1_000
/**
 * A forwarder has failed if a probe is unanswered for this long. That leaves time to ask for the
 * link's keys three times.
 */
export const CIRCUIT_PROBE_TIMEOUT_MS = 8_000
/** An offer expires unless it is repeated within this time. */
const OFFER_LIFETIME_MS = 3 * CIRCUIT_TICK_MS
/** Maximum number of peers whose requests, reputation or failures are remembered. */
const PEERS_MAX = 1_000

/** What the host knows about a member of the application's rooms. */
export interface RoomMember extends LinkQuality {
  readonly rooms: readonly string[]
  /** True if none of these rooms can reach the member through the edge. */
  readonly isCutOff: boolean
  /** The round-trip time of a working direct link, or undefined if there is no such link. */
  readonly directMs: number | undefined
}

/** How one circuit runs, and the signs from which `tick` detects its failure. */
export interface CircuitRoute {
  readonly forwarder: string
  /**
   * The number of the request. The chooser increases it for each new circuit, so that a forwarder
   * cannot replay an earlier request.
   */
  readonly sequence: number
  /**
   * True if a message could not be delivered over the circuit. Probes alone would not show this,
   * because a forwarder could pass the small probes and drop everything else.
   */
  isStalled?: boolean
  /** When the unanswered probe was sent, if there is one. */
  probedAtMs?: number | undefined
}

/** A member that a forwarder can reach, with the round trip and the rate of that second hop. */
type OfferedRoute = RelayOffer['routes'][number]

/** How long a forwarder is avoided after a failure. */
const AVOID_MS = 60_000
/**
 * A failure halves a forwarder's reputation. Each answered probe moves it this fraction of the way
 * to 1.
 */
const REPUTATION_GAIN = 0.02
const INITIAL_REPUTATION = 0.5

/** The way to a peer through one forwarder. The latency and the bandwidth cover both hops. */
interface ForwardingPath {
  /** The forwarder's endpoint key, which combines its peer id and its connection id. */
  readonly forwarder: string
  readonly latencyMs: number
  readonly bandwidthKbps: number
  readonly region: Region | undefined
  /** The fraction of its forwarding limit that the forwarder says is in use. */
  readonly load: number
}

interface Failure {
  readonly forwarderId: PeerId
  readonly atMs: number
}

export class ForwarderTable {
  /** The route of each circuit that should be open, keyed by the peer at the other end. */
  readonly chosenRoutes = new Map<string, CircuitRoute>()
  readonly #self: string
  readonly #settings: ConnectionSettings
  /** The latest offer of each forwarder. */
  readonly #offers = new Map<string, RelayOffer & { readonly atMs: number }>()
  /** For each peer, the lowest request number that we still accept. */
  readonly #sequenceMin = new BoundedMap<string, number>(PEERS_MAX)
  #region: Region | undefined
  #lastSequence = 0
  #members: ReadonlyMap<string, RoomMember> = new Map()

  /** Keyed by peer id, so that a forwarder cannot clear its record by reloading. */
  readonly #reputations = new BoundedMap<PeerId, number>(PEERS_MAX)
  /** For each peer, the recent failures of forwarders to reach it, oldest first. */
  readonly #failures = new BoundedMap<string, Failure[]>(PEERS_MAX)

  constructor(self: string, settings: ConnectionSettings) {
    this.#self = self
    this.#settings = settings
  }

  /** Our own region, once the edge has reported it. Nearby forwarders get a better score. */
  get region(): Region | undefined {
    return this.#region
  }

  setRegion(region: Region | undefined): void {
    this.#region = region
  }

  // ---- offers -----------------------------------------------------------------------------------

  /** Returns the members to which we can forward this neighbour's traffic. */
  routesFor(neighbour: string): OfferedRoute[] {
    const from = this.#members.get(neighbour)
    if (from?.directMs === undefined) {
      return []
    }

    const routes: OfferedRoute[] = []
    for (const [peer, { rooms, isCutOff, directMs, bandwidthKbps }] of this.#members) {
      if (peer === neighbour || directMs === undefined) {
        continue
      }

      const sharesRoom = rooms.some((room) => from.rooms.includes(room))
      if (sharesRoom && (isCutOff || from.isCutOff)) {
        const linkKbps = bandwidthKbps ?? Number.POSITIVE_INFINITY
        const kbps = Math.min(linkKbps, this.#settings.forwardKbps * PEER_FORWARD_FRACTION)
        routes.push({ peer, directMs, kbps })
      }
    }

    return routes.slice(0, OFFERED_ROUTES_MAX)
  }

  /** Records a forwarder's offer. Only a member with a direct link to us can be our forwarder. */
  recordOffer(forwarder: string, offer: RelayOffer, nowMs: number): void {
    if (this.#isDirect(forwarder)) {
      this.#offers.set(forwarder, { ...offer, atMs: nowMs })
    }
  }

  // ---- requests for circuits --------------------------------------------------------------------

  /** Returns true if the peer may request a circuit through this forwarder. */
  mayRequest(forwarder: string, peer: string): boolean {
    return (
      isChooser(peer, this.#self) &&
      this.#isDirect(forwarder) &&
      needsForwarder(this.#members.get(peer))
    )
  }

  /**
   * Records a request that the peer has signed. The forwarder may have kept it for a while, or may
   * be repeating it.
   */
  recordRequest(forwarder: string, peer: string, sequence: number): void {
    if (!this.mayRequest(forwarder, peer)) {
      return
    }

    const isOutdated = sequence < (this.#sequenceMin.get(peer) ?? 0)
    if (isOutdated) {
      return
    }

    // The chooser repeats its request until the circuit works, so the same number stays valid.
    this.#sequenceMin.set(peer, sequence)

    // A repeated request leaves the circuit as it is, so that its probe keeps running.
    if (this.chosenRoutes.get(peer)?.sequence !== sequence) {
      this.chosenRoutes.set(peer, { forwarder, sequence })
    }
  }

  // ---- choosing and monitoring circuits ---------------------------------------------------------

  recordProbeSent(route: CircuitRoute, nowMs: number): void {
    route.probedAtMs = nowMs
  }

  recordProbeAnswer(route: CircuitRoute): void {
    const reputation = this.getReputation(route.forwarder)
    const improved = reputation + REPUTATION_GAIN * (1 - reputation)
    this.#reputations.set(peerIdOf(route.forwarder), improved)
    route.probedAtMs = undefined
  }

  /** Records that a message did not get through. The next tick replaces the circuit. */
  recordStall(route: CircuitRoute): void {
    route.isStalled = true
  }

  /**
   * Expires offers, removes the circuits that have failed or are not needed, and chooses new ones.
   */
  tick(members: ReadonlyMap<string, RoomMember>, nowMs: number, random: () => number): void {
    const previousMembers = this.#members
    this.#members = members

    for (const [forwarder, { atMs }] of this.#offers) {
      if (nowMs - atMs > OFFER_LIFETIME_MS || !this.#isDirect(forwarder)) {
        this.#offers.delete(forwarder)
      }
    }

    for (const [peer, route] of this.chosenRoutes) {
      if (!needsForwarder(members.get(peer))) {
        this.chosenRoutes.delete(peer)
      } else if (this.#hasFailed(route, nowMs)) {
        this.#recordFailure(peer, route, nowMs)
        this.chosenRoutes.delete(peer)
      }
    }

    // We choose one tick after the need arose, so that the offers of all forwarders have had time
    // to arrive.
    for (const [peer, member] of previousMembers) {
      if (isChooser(this.#self, peer) && needsForwarder(member)) {
        this.#choose(peer, nowMs, random)
      }
    }
  }

  #isDirect(peer: string): boolean {
    return this.#members.get(peer)?.directMs !== undefined
  }

  #hasFailed({ forwarder, isStalled, probedAtMs }: CircuitRoute, nowMs: number): boolean {
    const isSilent = probedAtMs !== undefined && nowMs - probedAtMs >= CIRCUIT_PROBE_TIMEOUT_MS
    return isStalled || isSilent || !this.#isDirect(forwarder)
  }

  #recordFailure(peer: string, { forwarder, sequence }: CircuitRoute, nowMs: number): void {
    const forwarderId = peerIdOf(forwarder)
    this.#reputations.set(forwarderId, this.getReputation(forwarder) / 2)
    this.#failures.set(peer, [...this.#recentFailures(peer, nowMs), { forwarderId, atMs: nowMs }])

    // A replay of the peer's request must not reopen the failed circuit (invariant 3).
    if (isChooser(peer, this.#self)) {
      this.#sequenceMin.set(peer, sequence + 1)
    }
  }

  #choose(peer: string, nowMs: number, random: () => number): void {
    if (this.chosenRoutes.has(peer) || !needsForwarder(this.#members.get(peer))) {
      return
    }

    const forwarder = this.#chooseForwarder(peer, nowMs, random)
    if (forwarder !== undefined) {
      this.#lastSequence++
      this.chosenRoutes.set(peer, { forwarder, sequence: this.#lastSequence })
    }
  }

  // ---- ranking the forwarders -------------------------------------------------------------------

  /** Returns how reliable the forwarder has been, from 0 to 1. */
  getReputation(forwarder: string): number {
    return this.#reputations.get(peerIdOf(forwarder)) ?? INITIAL_REPUTATION
  }

  /**
   * A forwarder that recently failed to reach this peer is not chosen while there is one that has
   * not. It stays eligible for other peers, because a peer can cause the failure by staying silent.
   * If all have failed recently, the one that failed first gets another chance.
   */
  #chooseForwarder(peer: string, nowMs: number, random: () => number): string | undefined {
    const failedIds = this.#recentFailures(peer, nowMs).map(({ forwarderId }) => forwarderId)

    // Forwarders report their own latency and load, so a dishonest one can always look best. After
    // a failure we therefore choose at random. Otherwise every forwarder that lies would be tried
    // before the first honest one.
    const strategy = failedIds.length > 0 ? 'random' : this.#settings.relayStrategy

    const candidates = this.#pathsTo(peer).map((path) => ({
      forwarder: path.forwarder,
      // -1 if none, which sorts first.
      lastFailure: failedIds.lastIndexOf(peerIdOf(path.forwarder)),
      preference: this.#preferenceFor(path, strategy, random),
      score: this.#score(path),
    }))

    const [best] = candidates.sort(
      (a, b) => a.lastFailure - b.lastFailure || b.preference - a.preference || b.score - a.score,
    )
    return best?.forwarder
  }

  #recentFailures(peer: string, nowMs: number): Failure[] {
    return this.#failures.get(peer)?.filter(({ atMs }) => nowMs - atMs < AVOID_MS) ?? []
  }

  /** A higher value is better. Among equals, the score decides. */
  #preferenceFor(
    path: ForwardingPath,
    strategy: ConnectionSettings['relayStrategy'],
    random: () => number,
  ): number {
    switch (strategy) {
      case 'score':
        return 0 // All are equal, which leaves the choice to the score.

      case 'least-loaded':
        return -path.load

      case 'diverse': {
        const isRegionInUse = [...this.chosenRoutes.values()].some(
          ({ forwarder }) => this.#offers.get(forwarder)?.region === path.region,
        )
        return isRegionInUse ? 0 : 1
      }

      case 'random':
        return random()
    }
  }

  #score(path: ForwardingPath): number {
    const { forwarder, latencyMs, bandwidthKbps, region, load } = path
    const reliability = this.getReputation(forwarder)

    // An unmeasured and unlimited link has an infinite bandwidth, which we cap to a finite number.
    const bandwidthMbps = Math.min(bandwidthKbps, Number.MAX_SAFE_INTEGER) / 1_000

    return relayScore({ latencyMs, bandwidthMbps, region, load, reliability }, this.#region)
  }

  /** Combines our link to each forwarder with what it has offered for the second hop. */
  #pathsTo(peer: string): ForwardingPath[] {
    const paths: ForwardingPath[] = []

    for (const [forwarder, { routes, region, load }] of this.#offers) {
      const firstHop = this.#members.get(forwarder)
      const secondHop = routes.find((route) => route.peer === peer)
      if (secondHop === undefined) {
        continue
      }

      const latencyMs = (firstHop?.directMs ?? 0) + secondHop.directMs
      const bandwidthKbps = Math.min(firstHop?.bandwidthKbps ?? secondHop.kbps, secondHop.kbps)
      paths.push({ forwarder, latencyMs, bandwidthKbps, region, load })
    }

    return paths
  }
}

/** Of the two ends of a circuit, the one with the lower key chooses the forwarder. */
export function isChooser(end: string, otherEnd: string): boolean {
  return end < otherEnd
}

/** Returns true if neither the edge nor a direct link reaches the member. */
const needsForwarder = (member?: RoomMember) =>
  member?.isCutOff === true && member.directMs === undefined

function peerIdOf(endpointKey: string): PeerId {
  return parseEndpointKey(endpointKey).id
}

// ---- limits on the requests that forwarders pass on to us ---------------------------------------

/**
 * Limits the requests that one forwarder may pass on for one member of our rooms. An honest member
 * repeats its request once a second.
 */
const ROOM_REQUEST_RATE = { perSecond: 1, burst: 2 }
/** In an overlay we do not know the peers, so all requests through one forwarder share a limit. */
const OVERLAY_REQUEST_RATE = { perSecond: 2, burst: 8 }

/**
 * Each request is signed, so checking it is expensive, and its forwarder could also keep it and
 * send it again later. This applies to the circuits of overlays too.
 */
export class RequestGuard {
  readonly #limiter = new KeyedRateLimiter(PEERS_MAX)
  /** For each peer in an overlay, the lowest request number that we still accept. */
  readonly #sequenceMin = new BoundedMap<string, number>(PEERS_MAX)

  /** Returns false if the forwarder has made us verify too many requests. */
  chargeRequest(kind: CircuitRequestKind, forwarder: string, peer: string, nowMs: number): boolean {
    const isFromRoom = kind === 'roomRequest'
    const limitKey = isFromRoom ? forwarder + peer : forwarder
    const rate = isFromRoom ? ROOM_REQUEST_RATE : OVERLAY_REQUEST_RATE

    return this.#limiter.take(limitKey, rate, 1, nowMs).ok
  }

  /**
   * Returns false if the request is a replay. In an overlay, each request is valid only once. Room
   * members repeat theirs, so `ForwarderTable` checks those.
   */
  acceptOverlayRequest(peer: string, sequence: number): boolean {
    if (sequence < (this.#sequenceMin.get(peer) ?? 0)) {
      return false
    }

    this.#sequenceMin.set(peer, sequence + 1)
    return true
  }
}
