// Finds the peers that could become our neighbours in an overlay. The topology machine then links
// to them.
//
// Nearby peers come from our home group, and among them we prefer a hub. Random ones preferably
// come from a temporary group, which connects us to the rest of the overlay, so we first join that
// and wait for its roster. While the edge is unreachable, we ask our neighbours to introduce theirs
// instead.

import { pickOne } from '../../../core/base/containers/collections.ts'
import type { Random } from '../../../core/base/machine-interface.ts'
import type { Backoff } from '../backoff.ts'
import { ANSWER_WAIT_MS, SCORE_ROUND_TRIP_MS } from '../limits.ts'
import { estimateMemberMs } from './coordinates.ts'
import { Group } from './group.ts'
import { type Candidate, computeScore, minBy, type Occupant } from './occupant.ts'
import { isSuitable, type Slots } from './slots.ts'
import type { OverlayMember, Slot, TopologyEffect } from './types.ts'

/** A candidate is clearly better than a neighbour if its score is higher by this fraction. */
const REPLACEMENT_MARGIN = 0.2

/** A hub links to the hubs of other clusters only within this round trip, as in DAA's design. */
const INTER_CLUSTER_MS = 200

/**
 * How long we stay away from a temporary group that was empty twice in a row. That is normal in a
 * large topic of which few subscribers are in the mesh.
 */
const EMPTY_GROUP_PAUSE_ROUNDS = 20

/** The slot to fill. */
export interface Vacancy {
  readonly slot: Slot
  /** The neighbour that would make way. It does not count against any limit. */
  readonly replaced?: Occupant | undefined
}

export class Candidates {
  readonly #slots: Slots
  /** Says when we may try each peer again after a failure. */
  readonly #backoff: Backoff
  readonly #random: Random

  readonly #emit: (effect: TopologyEffect) => void
  /** When we stop waiting for the temporary group's roster. Set from our request until we leave. */
  #rosterDeadlineMs: number | undefined
  /** Undefined until its roster has arrived. */
  #temporaryGroup: Group | undefined
  /** How many rounds must begin before we may join the temporary group again. */
  #roundsUntilJoin = 0
  #wasTemporaryGroupEmpty = false
  #isEdgeOffline = false
  #mayRequestIntroductionsAtMs = 0
  readonly #peersByIntroducer = new WeakMap<Occupant, readonly string[]>()

  constructor(
    slots: Slots,
    backoff: Backoff,
    random: Random,
    emit: (effect: TopologyEffect) => void,
  ) {
    this.#slots = slots
    this.#backoff = backoff
    this.#random = random
    this.#emit = emit
  }

  // ---- the search for a candidate ---------------------------------------------------------------

  get isEdgeOffline(): boolean {
    return this.#isEdgeOffline
  }

  setEdgeOffline(isOffline: boolean): void {
    this.#isEdgeOffline = isOffline
  }

  setTemporaryRoster(members: readonly OverlayMember[]): void {
    this.#temporaryGroup = Group.fromRoster(members)
  }

  /**
   * Called before each round. We join the temporary group at most once per round, because each
   * join costs a request to the edge.
   */
  countRound(): void {
    this.#roundsUntilJoin = Math.max(0, this.#roundsUntilJoin - 1)
  }

  /** True if we have asked to join the temporary group, and its roster may still arrive. */
  awaitsRoster(nowMs: number): boolean {
    const isMissing = !this.#isEdgeOffline && this.#temporaryGroup === undefined
    return isMissing && this.#rosterDeadlineMs !== undefined && nowMs < this.#rosterDeadlineMs
  }

  wakeAtMs(nowMs: number): number | undefined {
    return this.awaitsRoster(nowMs) ? this.#rosterDeadlineMs : undefined
  }

  /**
   * Returns undefined if there is no candidate yet. It may then have asked for more, so call it
   * again after the next input. `overlaySize` counts the peers of the whole mesh.
   */
  findOrRequest(vacancy: Vacancy, overlaySize: number, nowMs: number): Candidate | undefined {
    if (this.#isEdgeOffline) {
      return this.#searchIntroduced(vacancy.slot, overlaySize, nowMs)
    }

    if (this.#wantsNearbyPeer(vacancy.slot)) {
      return this.#pickNearest(vacancy, nowMs)
    }

    this.#joinTemporaryGroupIfUseful(overlaySize, nowMs)
    if (this.awaitsRoster(nowMs)) {
      return undefined
    }

    return this.#pickRandom(vacancy, nowMs)
  }

  leaveTemporaryGroup(): void {
    if (this.#rosterDeadlineMs !== undefined) {
      const isEmpty = this.#temporaryGroup?.members.length === 0
      if (isEmpty && this.#wasTemporaryGroupEmpty) {
        this.#roundsUntilJoin = EMPTY_GROUP_PAUSE_ROUNDS
      }

      this.#wasTemporaryGroupEmpty = isEmpty
      this.#rosterDeadlineMs = undefined
      this.#temporaryGroup = undefined
      this.#emit({ kind: 'leaveTemporaryGroup' })
    }
  }

  /** Our first link to a supernode goes to a nearby one, and further links to random ones. */
  #wantsNearbyPeer(slot: Slot): boolean {
    const isFirstSupernode = slot === 'super' && this.#slots.countOpenedByUs('super') === 0
    return slot === 'near' || isFirstSupernode
  }

  /** Joins the temporary group, if it may have candidates that the home group lacks. */
  #joinTemporaryGroupIfUseful(overlaySize: number, nowMs: number): void {
    const { shape, home } = this.#slots
    const isEveryoneInHomeGroup = shape === 'complete' || home.members.length >= overlaySize
    const mayJoin = this.#rosterDeadlineMs === undefined && this.#roundsUntilJoin === 0
    if (isEveryoneInHomeGroup || !mayJoin) {
      return
    }

    this.#rosterDeadlineMs = nowMs + ANSWER_WAIT_MS
    this.#roundsUntilJoin = 1
    this.#emit({ kind: 'joinTemporaryGroup' })
  }

  #searchIntroduced(slot: Slot, overlaySize: number, nowMs: number): Candidate | undefined {
    // Introductions do not say who is a supernode, so they fill only the other slots.
    if (slot === 'super') {
      return undefined
    }

    const candidate = this.#pickIntroduced(nowMs)
    if (candidate === undefined) {
      this.#requestIntroductions(overlaySize, nowMs)
    }

    return candidate
  }

  #requestIntroductions(overlaySize: number, nowMs: number): void {
    const { shape, occupants, neighbours } = this.#slots
    const isLinkedToEveryone = shape === 'complete' && occupants.size >= overlaySize - 1
    if (isLinkedToEveryone || nowMs < this.#mayRequestIntroductionsAtMs) {
      return
    }

    this.#mayRequestIntroductionsAtMs = nowMs + ANSWER_WAIT_MS

    for (const { member } of neighbours) {
      this.#emit({ kind: 'send', peer: member.peer, message: { kind: 'requestPeers' } })
    }
  }

  // ---- picking among the members of a group -----------------------------------------------------

  /** Picks the nearest hub if we want another one, and otherwise the nearest member. */
  #pickNearest(vacancy: Vacancy, nowMs: number): Candidate | undefined {
    const available = this.#listAvailable(this.#slots.home, vacancy, nowMs)
    return this.#nearest(filterWantedHubs(this.#slots, available)) ?? this.#nearest(available)
  }

  /** Picks a random member of the temporary group, or of the home group if that yields none. */
  #pickRandom(vacancy: Vacancy, nowMs: number): Candidate | undefined {
    const pickFrom = (group: Group | undefined) =>
      pickOne(group ? this.#listAvailable(group, vacancy, nowMs) : [], this.#random)

    return pickFrom(this.#temporaryGroup) ?? pickFrom(this.#slots.home)
  }

  /**
   * Returns a hub to take the place of a near neighbour. This applies only while we are in a
   * cluster of nearby peers, because its hubs change over time and our links have to follow them.
   */
  findReplacementHub(neighbour: Occupant, nowMs: number): Candidate | undefined {
    if (this.#slots.ownCluster === undefined) {
      return undefined
    }

    return this.#nearest(filterWantedHubs(this.#slots, this.#listReplacements(neighbour, nowMs)))
  }

  /**
   * Returns a member whose expected score is clearly higher than that of the given near neighbour.
   */
  findBetterThan(neighbour: Occupant, nowMs: number): Candidate | undefined {
    // Besides the distance, a round trip includes the delay of each peer's local network. To
    // estimate that delay, we subtract the distance from each neighbour's round-trip time, and take
    // the lowest result.
    const localDelayMs = Math.min(
      ...this.#slots.neighbours.map(
        ({ member, roundTripMs = SCORE_ROUND_TRIP_MS }) => roundTripMs - this.#distanceMs(member),
      ),
    )

    // We have no experience with a candidate, so we assume that it delivers every message.
    const reliability = 1
    const expectedScore = ({ member }: Candidate) => {
      const expectedMs = Math.max(0, localDelayMs) + this.#distanceMs(member)
      const uptimeMs = nowMs - member.joinedAtMs
      return computeScore(expectedMs, uptimeMs, reliability)
    }

    const available = this.#listReplacements(neighbour, nowMs)
    const best = minBy(available, (candidate) => -expectedScore(candidate))
    const requiredScore = neighbour.score(nowMs) * (1 + REPLACEMENT_MARGIN)

    return best !== undefined && expectedScore(best) >= requiredScore ? best : undefined
  }

  /** Returns true if the member is not linked to us yet, and we may try it now. */
  #isAvailable(member: OverlayMember, nowMs: number, replaced?: Occupant): boolean {
    const slots = this.#slots
    if (member.peer === slots.self.peer || slots.occupants.has(member.peer)) {
      return false
    }

    // A peer that forwards no messages for others is useful only where everyone links to everyone.
    if (!member.isForwarder && slots.shape !== 'complete') {
      return false
    }

    return nowMs >= this.#backoff.retryAtMs(member.peer) && isSuitable(slots, member, replaced)
  }

  #listReplacements(neighbour: Occupant, nowMs: number): Candidate[] {
    return this.#listAvailable(this.#slots.home, { slot: 'near', replaced: neighbour }, nowMs)
  }

  /** Supernodes fill only `super` slots, and no other peer fills those. */
  #listAvailable(group: Group, { slot, replaced }: Vacancy, nowMs: number): Candidate[] {
    const wantsSupernode = slot === 'super'
    const available: Candidate[] = []

    for (const member of group.members) {
      const role = this.#slots.roleIn(group, member.peer)
      const isSupernode = role === 'super'
      if (isSupernode === wantsSupernode && this.#isAvailable(member, nowMs, replaced)) {
        available.push({ member, role })
      }
    }

    return available
  }

  /**
   * Returns the nearest candidate. Each distance gets up to 1 ms of random noise, so that peers in
   * the same location do not all pick the same member.
   */
  #nearest(available: readonly Candidate[]): Candidate | undefined {
    return minBy(available, ({ member }) => this.#distanceMs(member) + this.#random())
  }

  #distanceMs(member: OverlayMember): number {
    return estimateMemberMs(this.#slots.self, member)
  }

  // ---- peers that our neighbours have introduced ------------------------------------------------

  recordIntroductions(introducer: Occupant, peers: readonly string[]): void {
    this.#peersByIntroducer.set(introducer, peers)
  }

  /** Picks a peer, preferring those introduced by the neighbour with the highest score. */
  #pickIntroduced(nowMs: number): Candidate | undefined {
    // `neighbours` returns a new array, so we may sort it.
    const bestFirst = this.#slots.neighbours.sort((a, b) => b.score(nowMs) - a.score(nowMs))

    for (const introducer of bestFirst) {
      const peers = this.#peersByIntroducer.get(introducer) ?? []
      const members = peers.map((peer) => this.toMember(peer, introducer, nowMs))
      const available = members.filter((member) => this.#isAvailable(member, nowMs))
      const member = pickOne(available, this.#random)
      if (member !== undefined) {
        // We treat an introduced peer as an ordinary one (a leaf), and never as a hub or supernode.
        return { member, role: 'leaf', introducer: introducer.member.peer }
      }
    }

    return undefined
  }

  /** Returns the peer's entry in our member list, or makes one up if it has none. */
  toMember(peer: string, introducer: Occupant, nowMs: number): OverlayMember {
    const known = this.#slots.home.members.find((member) => member.peer === peer)
    if (known !== undefined) {
      return known
    }

    // We assume that the peer has its introducer's internet provider (`network`). The limit per
    // provider then keeps one neighbour from filling all our slots with the peers that it names.
    return {
      peer,
      network: introducer.member.network,
      cell: 0, // An unknown location.
      joinedAtMs: nowMs,
      isForwarder: true, // Neighbours introduce only peers that forward messages.
      isReachable: false, // It may be behind a strict NAT.
      isServer: false,
    }
  }
}

// ---- which links should lead to hubs ------------------------------------------------------------

/**
 * Returns true for the links that hold clusters together: from a member to a hub of its own
 * cluster, and from a hub to the hubs of nearby clusters.
 */
export function isClusterLink(
  slots: Slots,
  { from, to }: { readonly from: OverlayMember; readonly to: OverlayMember },
  roundTripMs: number | undefined,
): boolean {
  const { clusterDiameterMs } = slots.settings
  const homeGroup = slots.home
  const isHub = ({ peer }: OverlayMember) => slots.roleIn(homeGroup, peer) === 'hub'

  const fromCluster = slots.clusterByPeer?.get(from.peer)
  if (fromCluster === undefined || roundTripMs === undefined || !isHub(to)) {
    return false
  }

  const isSameCluster = fromCluster === slots.clusterByPeer?.get(to.peer)
  if (isHub(from)) {
    return !isSameCluster && roundTripMs <= INTER_CLUSTER_MS
  }

  // Clusters are formed from estimated round trips, so we allow a measured one to be twice the
  // cluster's diameter. If it is longer still, the peer's coordinate was wrong or dishonest.
  return isSameCluster && roundTripMs <= 2 * clusterDiameterMs
}

/**
 * We want `hubLinks` of our links to lead to useful hubs. Returns the candidates that would count
 * as such, or none if we already have enough.
 */
function filterWantedHubs(slots: Slots, candidates: readonly Candidate[]): Candidate[] {
  const hubLinkCount = slots.count((occupant) => isUsefulHub(slots, occupant, occupant.roundTripMs))
  if (hubLinkCount >= slots.settings.hubLinks) {
    return []
  }

  const isFull = ({ member }: Candidate) => member.placement?.loadPercent === 100
  return candidates.filter((candidate) => !isFull(candidate) && isUsefulHub(slots, candidate))
}

/** Without clusters, every hub is useful to us. */
function isUsefulHub(slots: Slots, { member, role }: Candidate, measuredMs?: number): boolean {
  const usesClusters = slots.clusterByPeer !== undefined
  if (!usesClusters) {
    return role === 'hub'
  }

  const roundTripMs = measuredMs ?? estimateMemberMs(slots.self, member)
  return isClusterLink(slots, { from: slots.self, to: member }, roundTripMs)
}
