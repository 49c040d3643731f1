// Connects two members of a room through a third one, the *forwarder*, while neither the edge nor a
// direct path connects them. Such a connection is a *circuit*.
//
// A member that is willing to forward sends each direct neighbour an offer, which lists the members
// that it can reach. Of the two ends, the one with the lower key (the *chooser*) picks an offer and
// sends a numbered request through that forwarder. The other end follows the newest request. Both
// ends then probe each other through their encrypted link, so only the peer itself can prove that a
// circuit works.
//
// The host (client/connections/room-circuits.ts) calls `tick` every second, and opens and closes
// circuits to match `chosenRoutes`. Members are identified by their endpoint keys.
//
// Invariants
// 1. There is at most one circuit per peer, and only to a member that we cannot reach in any other
//    way.
// 2. An offer names only members that share a room with its receiver.
// 3. The end that follows requests never returns to a circuit that has failed.

import { BoundedMap } from '../core/base/bounded-map.ts'
import type { Region } from '../core/edge/regions.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import { ForwarderRanking, type ForwardingPath } from './forwarder-ranking.ts'
import { OFFERED_ROUTES_MAX, type RelayOffer } from './frames.ts'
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
/** Maximum number of peers whose request numbers are remembered. */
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

export class ForwarderTable {
  /** The route of each circuit that should be open, keyed by the peer at the other end. */
  readonly chosenRoutes = new Map<string, CircuitRoute>()
  readonly #self: string
  readonly #settings: ConnectionSettings
  /** The latest offer of each forwarder. */
  readonly #offers = new Map<string, RelayOffer & { readonly atMs: number }>()
  readonly #ranking = new ForwarderRanking()
  /** For each peer, the lowest request number that we still accept. */
  readonly #sequenceMin = new BoundedMap<string, number>(PEERS_MAX)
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
    return this.#ranking.getReputation(forwarder)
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
    if (this.chosenRoutes.get(peer)?.sequence !== sequence) {
      this.chosenRoutes.set(peer, { forwarder, sequence })
    }
  }

  // ---- choosing and monitoring circuits ---------------------------------------------------------

  recordProbeSent(route: CircuitRoute, nowMs: number): void {
    route.probedAtMs = nowMs
  }

  recordProbeAnswer(route: CircuitRoute): void {
    this.#ranking.recordSuccess(route.forwarder)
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
    this.#ranking.recordFailure(forwarder, peer, nowMs)

    // A replay of the peer's request must not reopen the failed circuit (invariant 3).
    if (isChooser(peer, this.#self)) {
      this.#sequenceMin.set(peer, sequence + 1)
    }
  }

  #choose(peer: string, nowMs: number, random: () => number): void {
    if (this.chosenRoutes.has(peer) || !needsForwarder(this.#members.get(peer))) {
      return
    }

    const regionsInUse = [...this.chosenRoutes.values()].map(
      ({ forwarder }) => this.#offers.get(forwarder)?.region,
    )
    const strategy = this.#settings.relayStrategy
    const situation = { strategy, ownRegion: this.#region, regionsInUse, random }

    const forwarder = this.#ranking.chooseForwarder(peer, this.#pathsTo(peer), situation, nowMs)
    if (forwarder !== undefined) {
      this.#lastSequence++
      this.chosenRoutes.set(peer, { forwarder, sequence: this.#lastSequence })
    }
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
