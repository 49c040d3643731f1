// Decides which member of a room acts as the *forwarder* between two others, while neither the edge
// nor a direct path connects them. The settings and the frames call such a member a relay. See
// README.md.
//
// A member that is willing to forward sends each direct neighbour an offer, which lists the members
// that it can reach for that neighbour. Of two members that need a forwarder, the one with the
// lower key (the *chooser*) picks an offer, and requests a *circuit* through that forwarder. The
// circuit is just another path of their existing link, which encrypts, acknowledges and resends as
// usual. Both ends probe each other over the link, so only the peer itself can prove that a circuit
// works. The host (client/connections/room-circuits.ts) calls `tick` every second, and opens and
// closes paths to match `circuits`.
//
// A member's key combines its peer id with the id of one connection.
//
// Meshes use circuits too, to reach a neighbour's neighbour. They choose the forwarder themselves,
// and use this table only to number their requests and to limit incoming ones.
//
// Invariants
// 1. There is at most one circuit per peer, and only to a member that we cannot reach in any other
//    way.
// 2. An offer names only members that share a room with its receiver.
// 3. A forwarder that recently failed to reach a peer is not chosen for that peer while another
//    forwarder, which has not, offers it. The failure does not exclude the forwarder for other
//    peers, because a peer can cause it by staying silent.
// 4. The other end follows the chooser's newest request, and never returns to a circuit that has
//    failed.

import { BoundedMap } from '../core/base/bounded-map.ts'
import { KeyedRateLimiter } from '../core/base/rate-limiter.ts'
import type { Region } from '../core/edge/regions.ts'
import { relayScore } from '../core/edge/relay-score.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import {
  OFFERED_ROUTES_MAX,
  parseEndpointKey,
  type RelayOffer,
  type RequestKind,
} from './frames.ts'
import type { ConnectionSettings } from './settings.ts'

/** The interval between offers, and between probes. */
export const CIRCUIT_TICK_MS = 1_000
/**
 * A forwarder has failed if a probe is unanswered for this long. That leaves time for a new
 * handshake with three attempts.
 */
export const CIRCUIT_PROBE_TIMEOUT_MS = 8_000
/** An offer expires unless it is repeated within this time. */
const OFFER_LIFETIME_MS = 3 * CIRCUIT_TICK_MS
/** How long a forwarder is avoided after a failure. */
const AVOID_MS = 60_000
/**
 * A failure halves a forwarder's reputation. Each answered probe moves it this fraction of the way
 * to 1.
 */
const REPUTATION_GAIN = 0.02
const INITIAL_REPUTATION = 0.5
/** Maximum number of peers whose reputation, failures or request numbers are remembered. */
const PEERS_MAX = 1_000
/**
 * Each request for a circuit costs us a signature check. This limits the requests that one
 * forwarder may pass on for one room member. An honest member repeats its request once per tick.
 */
const MEMBER_REQUEST_RATE = { perSecond: 1, burst: 2 }
/** The same limit for all the overlay peers that one forwarder introduces, taken together. */
const INTRODUCED_REQUEST_RATE = { perSecond: 2, burst: 8 }

/** What the host knows about a member of the application's rooms. */
export interface RoomMember extends LinkQuality {
  readonly rooms: readonly string[]
  /** True if none of these rooms can reach the member through the edge. */
  readonly isCutOff: boolean
  /** The round-trip time of a working direct link, or undefined if there is no such link. */
  readonly directMs: number | undefined
}

/** One circuit, and the signs from which `tick` detects its failure. Only the table changes it. */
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

type OfferedRoute = RelayOffer['routes'][number]

export class RelayTable {
  /** The circuits that should be open, keyed by the peer at the other end. */
  readonly circuits = new Map<string, CircuitRoute>()
  readonly #self: string
  readonly #settings: ConnectionSettings
  /** The latest offer of each forwarder. */
  readonly #offers = new Map<string, RelayOffer & { readonly atMs: number }>()
  /** Keyed by peer id, so that a forwarder cannot clear its record by reloading. */
  readonly #reputations = new BoundedMap<string, number>(PEERS_MAX)
  /** For each peer, the recent failures of forwarders to reach it, oldest first. */
  readonly #failures = new BoundedMap<string, { id: string; atMs: number }[]>(PEERS_MAX)
  /** For each peer, the lowest request number that we still accept. */
  readonly #sequenceMin = new BoundedMap<string, number>(PEERS_MAX)
  /** The same for introduced peers. It is separate, so that strangers cannot displace members. */
  readonly #introducedSequenceMin = new BoundedMap<string, number>(PEERS_MAX)
  readonly #requestLimiter = new KeyedRateLimiter(PEERS_MAX)
  #region: Region | undefined
  #lastSequence = 0
  #members: ReadonlyMap<string, RoomMember> = new Map()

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

  /** Returns how reliable the forwarder has been, from 0 to 1. */
  getReputation(forwarder: string): number {
    return this.#reputations.get(parseEndpointKey(forwarder).id) ?? INITIAL_REPUTATION
  }

  #setReputation(forwarder: string, reputation: number): void {
    this.#reputations.set(parseEndpointKey(forwarder).id, reputation)
  }

  // ---- offers -----------------------------------------------------------------------------------

  /** Returns the members to which we can forward this neighbour's traffic. */
  routesFor(neighbour: string): RelayOffer['routes'] {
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
        routes.push({ peer, directMs, kbps: Math.min(linkKbps, this.#settings.peerForwardKbps) })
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
    if (this.circuits.get(peer)?.sequence !== sequence) {
      this.circuits.set(peer, { forwarder, sequence })
    }
  }

  /** Returns false if the introduced peer's signed request is a replay. */
  acceptIntroduction(peer: string, sequence: number): boolean {
    if (sequence < (this.#introducedSequenceMin.get(peer) ?? 0)) {
      return false
    }

    this.#introducedSequenceMin.set(peer, sequence + 1)
    return true
  }

  /** Returns false if the forwarder has made us verify too many requests. */
  chargeRequest(kind: RequestKind, forwarder: string, peer: string, nowMs: number): boolean {
    const isFromMember = kind === 'roomRequest'
    const payer = isFromMember ? forwarder + peer : forwarder
    const rate = isFromMember ? MEMBER_REQUEST_RATE : INTRODUCED_REQUEST_RATE

    return this.#requestLimiter.take(payer, rate, 1, nowMs).ok
  }

  /** Numbers a circuit that we are about to request. */
  newRoute(forwarder: string): CircuitRoute {
    return { forwarder, sequence: ++this.#lastSequence }
  }

  // ---- choosing and monitoring circuits ---------------------------------------------------------

  recordProbeSent(circuit: CircuitRoute, nowMs: number): void {
    circuit.probedAtMs = nowMs
  }

  recordProbeAnswer(circuit: CircuitRoute): void {
    const reputation = this.getReputation(circuit.forwarder)
    this.#setReputation(circuit.forwarder, reputation + REPUTATION_GAIN * (1 - reputation))
    circuit.probedAtMs = undefined
  }

  /** Records that a message did not get through. The next tick replaces the circuit. */
  recordStall(circuit: CircuitRoute): void {
    circuit.isStalled = true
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

    for (const [peer, circuit] of this.circuits) {
      if (!needsForwarder(members.get(peer))) {
        this.circuits.delete(peer)
      } else if (this.#hasFailed(circuit, nowMs)) {
        this.#recordFailure(peer, circuit, nowMs)
        this.circuits.delete(peer)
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
    this.#setReputation(forwarder, this.getReputation(forwarder) / 2)

    const failure = { id: parseEndpointKey(forwarder).id, atMs: nowMs }
    this.#failures.set(peer, [...this.#recentFailures(peer, nowMs), failure])

    // A replay of the request must not reopen the failed circuit (invariant 4).
    this.#sequenceMin.set(peer, sequence + 1)
  }

  #recentFailures(peer: string, nowMs: number) {
    return this.#failures.get(peer)?.filter(({ atMs }) => nowMs - atMs < AVOID_MS) ?? []
  }

  /**
   * Chooses a forwarder to the peer. If all forwarders have failed recently, the one that failed
   * first gets another chance.
   */
  #choose(peer: string, nowMs: number, random: () => number): void {
    if (this.circuits.has(peer) || !needsForwarder(this.#members.get(peer))) {
      return
    }

    const regionsInUse = [...this.circuits.values()].map(
      ({ forwarder }) => this.#offers.get(forwarder)?.region,
    )
    const failures = this.#recentFailures(peer, nowMs)

    // Forwarders report their own latency and load, so a dishonest one can always look best. After
    // a failure we therefore choose at random. Otherwise every forwarder that lies would be tried
    // before the first honest one.
    const strategy = failures.length > 0 ? 'random' : this.#settings.relayStrategy
    const candidates = [...this.#offers].flatMap(([forwarder, offer]) => {
      const secondHop = offer.routes.find((route) => route.peer === peer)
      if (secondHop === undefined) {
        return []
      }

      const score = this.#score(forwarder, offer, secondHop)

      // Forwarders are tried in the order of their last failure. One without any gets -1, and is
      // first.
      const failureIndex = failures.findLastIndex(({ id }) => id === parseEndpointKey(forwarder).id)

      // Each strategy has its own measure, in which a higher value is better. The score breaks
      // ties.
      const preferences = {
        score: 0,
        'least-loaded': -offer.load,
        diverse: regionsInUse.includes(offer.region) ? 0 : 1,
        random: random(),
      }

      return { forwarder, failureIndex, score, preference: preferences[strategy] }
    })

    const [best] = candidates.sort(
      (a, b) => a.failureIndex - b.failureIndex || b.preference - a.preference || b.score - a.score,
    )
    if (best !== undefined) {
      this.circuits.set(peer, this.newRoute(best.forwarder))
    }
  }

  /**
   * Scores the whole path: our link to the forwarder, and the forwarder's link to the other end.
   */
  #score(forwarder: string, { region, load }: RelayOffer, secondHop: OfferedRoute): number {
    const { directMs = 0, bandwidthKbps = secondHop.kbps } = this.#members.get(forwarder) ?? {}
    const latencyMs = directMs + secondHop.directMs
    // An unmeasured and unlimited link has an infinite bandwidth, which we cap to a finite number.
    const bandwidthMbps = Math.min(bandwidthKbps, secondHop.kbps, Number.MAX_SAFE_INTEGER) / 1_000
    const reliability = this.getReputation(forwarder)

    return relayScore({ latencyMs, bandwidthMbps, region, load, reliability }, this.region)
  }
}

/** Of the two ends of a circuit, the one with the lower key chooses the forwarder. */
export function isChooser(end: string, otherEnd: string): boolean {
  return end < otherEnd
}

/** Returns true if neither the edge nor a direct link reaches the member. */
const needsForwarder = (member?: RoomMember) =>
  member?.isCutOff === true && member.directMs === undefined
