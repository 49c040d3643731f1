// Chooses the neighbours of one peer in one overlay. A candidate (candidates.ts) becomes the
// occupant of a slot (slots.ts), and goes through three states:
//
//   grafting    we have sent `graft` ("be my neighbour"), to which it answers `accept` or `prune`
//   connecting  both sides have agreed, and the direct link is being opened
//   linked      it is our neighbour, until either side sends `prune`
//
// Periodic rounds retry empty slots and replace neighbours. The host,
// client/features/connections/overlay.ts, sends the messages, and keeps a link open from a `hold`
// effect until its `release`.
//
// Invariants
// 1. Two peers remain neighbours only as long as neither has pruned the other.
// 2. Each `hold` effect is eventually followed by exactly one `release` effect for the same peer.
// 3. A neighbour that is being replaced is pruned only after its replacement is linked.
// 4. A link is held only once both sides have agreed, so a refusal costs no direct connection.

import type { Machine } from '../../../core/base/machine-interface.ts'
import { HOUR_MS, MINUTE_MS, NEVER } from '../../../core/base/units.ts'
import { AVOID_MS, Backoff } from '../backoff.ts'
import type { TopologyMessage } from '../frames.ts'
import { INTRODUCTIONS_MAX, RETRY_MS } from '../limits.ts'
import { Candidates, isClusterLink, type Vacancy } from './candidates.ts'
import type { Cluster } from './group.ts'
import { type Candidate, type LinkPurpose, minBy, Occupant } from './occupant.ts'
import { OwnPlacement } from './own-placement.ts'
import {
  findLeastUseful,
  findSurplus,
  needsReserves,
  ShapeChoice,
  Slots,
  shouldAccept,
  wantsLink,
} from './slots.ts'
import type {
  Conduct,
  OverlayMember,
  Role,
  Shape,
  Slot,
  TopologyConfig,
  TopologyEffect,
  TopologyInput,
} from './types.ts'

/**
 * After this number of refusals, a peer that already has enough neighbours sends no more `graft`
 * messages until its next round.
 */
const REFUSALS_MAX = 3

/**
 * Only a forgery proves bad faith. A neighbour that does not deliver may just be overloaded, or we
 * may be. It is banned only while we look for a replacement, or a mesh would stay broken after a
 * peak of load.
 */
const BAN_MS = { leftQuickly: RETRY_MS, silent: 2 * RETRY_MS, forged: AVOID_MS }

type MessageInput = Extract<TopologyInput, { kind: 'message' }>
type Graft = Extract<TopologyMessage, { kind: 'graft' }>
/** What happens to a peer that loses its slot. */
type Penalty =
  /** We wait before we try it again. It may ask us at any time, unless it failed to connect. */
  | 'retryLater'
  /** For a time, we neither try it nor accept its requests. */
  | keyof typeof BAN_MS

const SLOTS: readonly Slot[] = ['random', 'near', 'super']

const ROUND_MS = 30_000
/** How often a peer prunes surplus neighbours and looks for a better near neighbour. */
const OPTIMISE_INTERVAL_MS = MINUTE_MS
/** How often a peer replaces one random link that is older than `ROTATE_AGE_MS`. */
const ROTATE_INTERVAL_MS = 5 * MINUTE_MS
const ROTATE_AGE_MS = HOUR_MS

export class Topology implements Machine<TopologyInput, TopologyEffect> {
  readonly #config: TopologyConfig
  readonly #slots: Slots
  readonly #candidates: Candidates
  readonly #placement: OwnPlacement
  readonly #shapeChoice = new ShapeChoice()
  readonly #backoff = new Backoff()
  /** The number of peers in the overlay. No link is opened until it is known. */
  #overlaySize: number | undefined
  /** The number of candidates that have refused us or failed to connect since the last round. */
  #refusals = 0
  /** The random neighbour that a round has marked for replacement. */
  #rotating: Occupant | undefined
  #areReservesNeeded = false
  #nowMs = 0
  #effects: TopologyEffect[] = []

  #nextRoundAtMs = NEVER
  #optimiseAtMs = NEVER
  #rotateAtMs = NEVER
  /** The near neighbour for which the last optimisation found a better replacement. */
  #outscored: Occupant | undefined

  constructor(config: TopologyConfig) {
    const emit = (effect: TopologyEffect) => this.#effects.push(effect)

    this.#config = config
    this.#slots = new Slots(config.self, config.settings)
    this.#candidates = new Candidates(this.#slots, this.#backoff, config.random, emit)
    this.#placement = new OwnPlacement(config, this.#slots)
  }

  /** How the overlay is laid out for its size. In a `complete` one, everyone links to everyone. */
  get shape(): Shape {
    return this.#slots.shape
  }

  get role(): Role {
    return this.#slots.role
  }

  /** The cluster of nearby peers that we belong to, if the setting `clusters` is on. */
  get cluster(): Cluster | undefined {
    return this.#slots.ownCluster
  }

  get neighbours(): readonly string[] {
    return this.#slots.neighbours.map(({ member }) => member.peer)
  }

  /** Our neighbours, and the peers that are about to become neighbours. */
  get occupants(): readonly string[] {
    return [...this.#slots.occupants.keys()]
  }

  get wakeAtMs(): number | undefined {
    const deadlinesMs = Array.from(this.#slots.occupants.values(), ({ deadlineMs }) => deadlineMs)
    const atMs = Math.min(
      this.#nextRoundAtMs,
      this.#shapeChoice.wakeAtMs ?? NEVER,
      this.#candidates.wakeAtMs(this.#nowMs) ?? NEVER,
      ...deadlinesMs,
    )

    return atMs === NEVER ? undefined : atMs
  }

  /** Out of the given peers, returns the neighbour whose link the connection pool should evict. */
  leastUseful(peers: readonly string[]): string | undefined {
    const occupants = peers.flatMap((peer) => this.#slots.occupants.get(peer) ?? [])
    return findLeastUseful(occupants, this.#nowMs)?.member.peer
  }

  receive(input: TopologyInput, nowMs: number): readonly TopologyEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#handle(input)

    // Any input may have freed a slot or brought a new candidate. We skip the search after a report
    // on a neighbour's conduct, because those are frequent and rarely free a slot. When one does,
    // `#recordConduct` refills the slot itself.
    if (input.kind !== 'conduct') {
      this.#maintainLinks()
    }

    return this.#effects
  }

  #handle(input: TopologyInput): void {
    switch (input.kind) {
      case 'size':
        if (this.#overlaySize === undefined) {
          this.#startRounds(this.#nowMs)
        }

        this.#overlaySize = input.size
        return

      case 'self':
        return this.#slots.setSelf(input.member)

      case 'group':
        return input.group === 'home'
          ? this.#slots.setHomeRoster(input.members)
          : this.#candidates.setTemporaryRoster(input.members)

      case 'link':
        return this.#onLinkChanged(input.peer, input.state, input.roundTripMs)

      case 'message':
        return this.#onMessage(input)

      case 'conduct':
        return this.#recordConduct(input.peer, input.conduct)

      case 'edge':
        this.#candidates.setEdgeOffline(input.isOffline)
        this.#refusals = 0
        return

      case 'wake':
        return this.#wake()
    }
  }

  #wake(): void {
    // A neighbour is overdue because it has stopped delivering messages. Any other occupant has
    // merely failed to connect or answer, and may be tried again soon.
    for (const occupant of [...this.#slots.occupants.values()]) {
      if (this.#nowMs >= occupant.deadlineMs) {
        this.#prune(occupant, occupant.state === 'linked' ? findBan(occupant) : 'retryLater')
      }
    }

    if (this.#nowMs >= this.#nextRoundAtMs) {
      this.#runRound(this.#nowMs)
    }
  }

  /** Frees the slot of a failed link, and makes a neighbour of a peer whose link has opened. */
  #onLinkChanged(peer: string, state: 'up' | 'failed', roundTripMs: number | undefined): void {
    const occupant = this.#slots.occupants.get(peer)
    if (occupant === undefined) {
      return
    }

    if (state === 'failed') {
      return this.#freeSlot(occupant, 'retryLater')
    }

    occupant.recordRoundTrip(roundTripMs)

    if (occupant.state === 'connecting') {
      this.#markLinked(occupant)
    }
  }

  #recordConduct(peer: string, conduct: Conduct): void {
    const occupant = this.#slots.occupants.get(peer)
    if (occupant?.state !== 'linked') {
      return
    }

    occupant.recordConduct(conduct, this.#nowMs)

    if (occupant.hasForgedTooOften) {
      this.#prune(occupant, 'forged')
      this.#maintainLinks()
    }
  }

  // ---- messages ---------------------------------------------------------------------------------

  #onMessage(input: MessageInput): void {
    const { peer, message } = input
    const occupant = this.#slots.occupants.get(peer)

    switch (message.kind) {
      case 'graft':
        return this.#onGraft(input, message)

      case 'accept':
        // If we have given up on the peer in the meantime, it must not count us as a neighbour.
        return occupant === undefined
          ? this.#send(peer, { kind: 'prune' })
          : this.#connect(occupant)

      case 'prune':
        if (occupant !== undefined) {
          this.#onPrune(occupant)
        }
        return

      case 'requestPeers':
        if (occupant?.state === 'linked') {
          this.#introduceNeighbours(occupant)
        }
        return

      case 'coordinate':
        return occupant?.recordCoordinate(message.coordinate)

      case 'introduce':
        if (occupant?.state === 'linked') {
          this.#candidates.recordIntroductions(occupant, message.peers)
        }
    }
  }

  /**
   * Handles a `prune` message. A neighbour that misbehaved or left quickly is refused for a while,
   * so that it cannot reset its score or rate limit by rejoining.
   */
  #onPrune(occupant: Occupant): void {
    const hasLeftQuickly =
      occupant.state === 'linked' && occupant.timeInStateMs(this.#nowMs) < RETRY_MS

    if (occupant.hasForged || occupant.isFailing) {
      this.#freeSlot(occupant, findBan(occupant))
    } else {
      this.#freeSlot(occupant, hasLeftQuickly ? 'leftQuickly' : 'retryLater')
    }
  }

  #onGraft(input: MessageInput, graft: Graft): void {
    // A sender that already has a slot keeps it. This happens if both sides graft at once.
    const existing = this.#slots.occupants.get(input.peer)
    if (existing !== undefined) {
      return this.#accept(existing)
    }

    const member = this.#identifySender(input)
    const isWelcome =
      member !== undefined &&
      !this.#backoff.isAvoided(member.peer, this.#nowMs) &&
      shouldAccept(this.#slots, member, graft)
    if (!isWelcome) {
      return this.#send(input.peer, { kind: 'prune' })
    }

    const role = this.#slots.roleIn(this.#slots.home, member.peer)
    const occupant = this.#occupySlot({ member, role }, { slot: graft.slot, isOpenedByUs: false })
    this.#accept(occupant)
  }

  /**
   * We know a sender from a roster, or because one of our neighbours has introduced it. That
   * is how peers find each other while the edge is unreachable.
   */
  #identifySender(input: MessageInput): OverlayMember | undefined {
    const { peer, member } = input
    if (member !== undefined) {
      return member
    }

    const introducer = this.#slots.neighbours.find(
      (other) => other.member.peer === input.introducer,
    )
    return introducer && this.#candidates.toMember(peer, introducer, this.#nowMs)
  }

  #accept(occupant: Occupant): void {
    this.#send(occupant.member.peer, { kind: 'accept' })
    this.#connect(occupant)
  }

  #introduceNeighbours(to: Occupant): void {
    // An introducer has to carry a circuit, which light peers and reserves do not.
    const { isForwarder, isReserve } = this.#slots.self
    if (!isForwarder || isReserve) {
      return
    }

    const others = this.#slots.neighbours.filter(
      (other) => other !== to && other.member.isForwarder,
    )
    const peers = others.slice(-INTRODUCTIONS_MAX).map((other) => other.member.peer)
    this.#send(to.member.peer, { kind: 'introduce', peers })
  }

  /** Makes the peer a neighbour, and drops the one that it replaces (invariant 3). */
  #markLinked(occupant: Occupant): void {
    occupant.enterState('linked', this.#nowMs)
    this.#backoff.recordLink(occupant.member.peer)
    this.#effects.push({ kind: 'neighbour', peer: occupant.member.peer, isNeighbour: true })

    const replaced =
      occupant.replaces === undefined ? undefined : this.#slots.occupants.get(occupant.replaces)
    if (replaced !== undefined) {
      this.#prune(replaced, 'retryLater')
    }
  }

  // ---- filling slots ----------------------------------------------------------------------------

  #maintainLinks(): void {
    const overlaySize = this.#overlaySize
    const { home } = this.#slots

    // We cannot choose the first shape until we know the size and the home group's members.
    const awaitsMembers = this.#shapeChoice.shape === undefined && home.members.length === 0
    if (overlaySize === undefined || awaitsMembers) {
      return
    }

    const isStable = home.isStable(this.#nowMs)
    this.#slots.reshape(this.#shapeChoice.update(overlaySize, isStable, this.#nowMs))

    this.#reviewReserves(overlaySize)
    this.#fillEmptySlots(overlaySize)
    this.#advanceRotation(overlaySize)
    this.#leaveTemporaryGroupIfDone()
  }

  #reviewReserves(overlaySize: number): void {
    if (!this.#slots.self.isReserve) {
      return
    }

    const areNeeded = needsReserves(this.#slots, overlaySize, this.#areReservesNeeded)
    if (areNeeded !== this.#areReservesNeeded) {
      this.#areReservesNeeded = areNeeded
      this.#effects.push({ kind: 'reserves', areNeeded })
    }
  }

  #fillEmptySlots(overlaySize: number): void {
    for (const slot of SLOTS) {
      while (this.#mayGraft && wantsLink(this.#slots, slot)) {
        if (!this.#tryFill({ slot }, overlaySize)) {
          break
        }
      }
    }
  }

  /** A rotation gets one attempt, unless that attempt is still waiting for a roster. */
  #advanceRotation(overlaySize: number): void {
    if (this.#rotating === undefined) {
      return
    }

    this.#tryFill({ slot: 'random', replaced: this.#rotating }, overlaySize)

    if (!this.#candidates.awaitsRoster(this.#nowMs)) {
      this.#rotating = undefined
    }
  }

  /** We meet random peers in the temporary group, and must stay there until all are linked. */
  #leaveTemporaryGroupIfDone(): void {
    const pendingLinks = this.#slots.count(({ state }) => state !== 'linked')
    if (pendingLinks === 0 && !this.#candidates.awaitsRoster(this.#nowMs)) {
      this.#candidates.leaveTemporaryGroup()
    }
  }

  /**
   * Each refused `graft` wastes an exchange of keys, so a peer that has enough neighbours stops
   * sending them after a few refusals.
   */
  get #mayGraft(): boolean {
    const slots = this.#slots
    return this.#refusals < REFUSALS_MAX || slots.isUnderconnected || slots.shape === 'complete'
  }

  /** Asks a candidate. Returns false if there is none yet, or no space for its link. */
  #tryFill(vacancy: Vacancy, overlaySize: number): boolean {
    if (this.#config.isPoolFull?.()) {
      return false
    }

    const candidate = this.#candidates.findOrRequest(vacancy, overlaySize, this.#nowMs)
    if (candidate === undefined) {
      return false
    }

    this.#graft(candidate, vacancy)
    return true
  }

  // ---- rounds -----------------------------------------------------------------------------------

  /**
   * Schedules the first rounds. They are brought forward by a random time, so that peers that
   * joined together do not all act at the same moment.
   */
  #startRounds(nowMs: number): void {
    const startMs = nowMs - (this.#config.random() * ROUND_MS) / 2
    this.#nextRoundAtMs = startMs + ROUND_MS
    this.#optimiseAtMs = startMs + OPTIMISE_INTERVAL_MS
    this.#rotateAtMs = startMs + ROTATE_INTERVAL_MS
  }

  /**
   * Every round refreshes the round-trip times, and from those our placement. Some also prune
   * surplus neighbours, replace the worst near one, or exchange a random one for a new random peer.
   * Without the edge, a round skips the steps that need an up-to-date roster.
   */
  #runRound(nowMs: number): void {
    const { isEdgeOffline } = this.#candidates
    this.#refusals = 0
    this.#candidates.countRound()
    this.#nextRoundAtMs = nowMs + ROUND_MS

    for (const neighbour of this.#slots.neighbours) {
      neighbour.recordRoundTrip(this.#config.getRoundTripMs?.(neighbour.member.peer))
    }

    if (!isEdgeOffline) {
      this.#effects.push(...this.#placement.update())
    }

    if (nowMs >= this.#optimiseAtMs) {
      this.#optimiseAtMs = nowMs + OPTIMISE_INTERVAL_MS
      this.#updateMemberEntries()
      this.#decayDeliveryScores()
      this.#pruneSurplus(nowMs)

      if (!isEdgeOffline) {
        this.#replaceWorstNearLink(nowMs)
      }
    }

    const isLinkedToEveryone = this.#slots.shape === 'complete'
    if (nowMs >= this.#rotateAtMs && !isLinkedToEveryone) {
      this.#rotateAtMs = nowMs + ROTATE_INTERVAL_MS
      this.#rotateOneLink(nowMs)
    }
  }

  #rotateOneLink(nowMs: number): void {
    const neighbour = this.#slots.neighbours.find((other) => mayRotate(other, nowMs))
    if (neighbour !== undefined) {
      this.#rotating = neighbour
    }
  }

  /** Gives each peer that we link to its latest entry from the member list. */
  #updateMemberEntries(): void {
    for (const member of this.#slots.home.members) {
      this.#slots.occupants.get(member.peer)?.updateMember(member)
    }
  }

  #decayDeliveryScores(): void {
    for (const neighbour of this.#slots.neighbours) {
      neighbour.decayDeliveries()
    }
  }

  /**
   * A peer that has to prune also frees one slot. Otherwise all peers would end up full, and those
   * that they have dropped would be refused in every round.
   */
  #pruneSurplus(nowMs: number): void {
    let surplus = findSurplus(this.#slots, nowMs)
    while (surplus !== undefined) {
      this.#prune(surplus, 'retryLater')
      surplus = findSurplus(this.#slots, nowMs, { keepsSlotFree: true })
    }
  }

  /** Replaces the worst near neighbour once two optimisations in a row have found a better one. */
  #replaceWorstNearLink(nowMs: number): void {
    const candidates = this.#candidates
    const replaceable = this.#slots.neighbours.filter((other) => this.#isReplaceable(other))
    const worst = minBy(replaceable, (neighbour) => neighbour.score(nowMs))

    const outscoredLastTime = this.#outscored
    this.#outscored = undefined
    if (worst === undefined || this.#config.isPoolFull?.()) {
      return
    }

    // A hub, which serves the peers near it, is preferred over a peer that merely scores higher.
    const better =
      candidates.findReplacementHub(worst, nowMs) ?? candidates.findBetterThan(worst, nowMs)
    if (better === undefined) {
      return
    }

    if (worst === outscoredLastTime) {
      this.#graft(better, { slot: 'near', replaced: worst })
    } else {
      this.#outscored = worst
    }
  }

  /**
   * We never replace a link to a peer that does not forward messages. Nor do we replace one that
   * either end needs to hold its cluster of nearby peers together.
   */
  #isReplaceable({ slot, member, roundTripMs }: Occupant): boolean {
    if (slot !== 'near' || !member.isForwarder) {
      return false
    }

    const { self } = this.#slots
    const isNeededByUs = isClusterLink(this.#slots, { from: self, to: member }, roundTripMs)
    const isNeededByPeer = isClusterLink(this.#slots, { from: member, to: self }, roundTripMs)
    return !isNeededByUs && !isNeededByPeer
  }

  // ---- effects ----------------------------------------------------------------------------------

  #occupySlot(candidate: Candidate, purpose: LinkPurpose): Occupant {
    const occupant = new Occupant(candidate, purpose, this.#nowMs)
    this.#slots.fill(occupant)
    return occupant
  }

  /** Reserves the slot for the candidate, and asks it to become our neighbour. */
  #graft(candidate: Candidate, { slot, replaced }: Vacancy): void {
    const { peer } = candidate.member
    const { isUnderconnected } = this.#slots

    this.#occupySlot(candidate, { slot, isOpenedByUs: true, replaces: replaced?.member.peer })
    this.#effects.push({ kind: 'reach', peer, introducer: candidate.introducer })
    this.#send(peer, { kind: 'graft', slot, isUnderconnected })
  }

  /** Has the host open the link, now that both sides have agreed (invariant 4). */
  #connect(occupant: Occupant): void {
    if (occupant.state === 'grafting') {
      occupant.enterState('connecting', this.#nowMs)
      this.#effects.push({ kind: 'hold', peer: occupant.member.peer })
    }
  }

  /** Drops a peer, and tells it so. */
  #prune(occupant: Occupant, penalty: Penalty): void {
    this.#send(occupant.member.peer, { kind: 'prune' })
    this.#freeSlot(occupant, penalty)
  }

  #freeSlot({ member, state }: Occupant, penalty: Penalty): void {
    const { peer } = member
    this.#slots.free(peer)

    if (penalty === 'retryLater') {
      // A peer that agrees but never connects could otherwise keep a slot by asking over and over.
      this.#backoff.recordFailure(peer, this.#nowMs, { isAvoided: state === 'connecting' })
    } else {
      this.#backoff.avoid(peer, this.#nowMs, BAN_MS[penalty])
    }

    if (state === 'linked') {
      this.#effects.push({ kind: 'neighbour', peer, isNeighbour: false })
    } else {
      this.#refusals++
    }

    if (state !== 'grafting') {
      this.#effects.push({ kind: 'release', peer })
    }
  }

  #send(peer: string, message: TopologyMessage): void {
    this.#effects.push({ kind: 'send', peer, message })
  }
}

const findBan = ({ hasForged }: Occupant) => (hasForged ? 'forged' : 'silent')

/** We rotate only old random links that we asked for ourselves. */
function mayRotate(neighbour: Occupant, nowMs: number): boolean {
  const isOld = neighbour.timeInStateMs(nowMs) >= ROTATE_AGE_MS
  return neighbour.slot === 'random' && neighbour.isOpenedByUs && isOld
}
