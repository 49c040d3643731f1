// Chooses the neighbours of one peer in one *overlay*, a mesh of direct links. The peer has *slots*
// (slots.ts) for links to nearby peers, to random peers, and to supernodes. How many it has depends
// on the overlay's shape, such as complete or star.
//
// To fill a slot, the peer picks a candidate (candidates.ts), opens a link to it, and sends `graft`
// ("be my neighbour"). The answer is `accept` or `prune`, which also ends an existing link.
// Periodic rounds retry empty slots and replace neighbours (rounds.ts). See ../README.md.
//
// Candidates come from *groups*, which are hidden rooms. The peer stays in its home group, and
// joins a temporary one only while it opens links to random peers. client/connections/overlay.ts
// sends the messages, and keeps a link open from a `hold` effect until its `release`.
//
// Invariants
// 1. Two peers remain neighbours only as long as neither has pruned the other.
// 2. Each `hold` effect is eventually followed by exactly one `release` effect for the same peer.
// 3. A neighbour that is being replaced is pruned only after its replacement has accepted.

import type { Machine } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { Backoff } from '../backoff.ts'
import type { TopologyMessage } from '../frames.ts'
import { ANSWER_WAIT_MS, INTRODUCTIONS_MAX, RETRY_MS } from '../limits.ts'
import { Candidates } from './candidates.ts'
import type { Cluster } from './clusters.ts'
import { type Candidate, type LinkPurpose, Neighbour } from './neighbour.ts'
import { Rounds } from './rounds.ts'
import { ShapeChoice } from './shape-choice.ts'
import { Slots } from './slots.ts'
import { TemporaryGroup } from './temporary-group.ts'
import type {
  Conduct,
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

type MessageInput = Extract<TopologyInput, { kind: 'message' }>
type Graft = Extract<TopologyMessage, { kind: 'graft' }>
/** How long a dropped peer is left alone: for the usual backoff, or for much longer. */
type Penalty = 'retry' | 'avoid'

const SLOTS: readonly Slot[] = ['random', 'near', 'super']

export class Topology implements Machine<TopologyInput, TopologyEffect> {
  readonly #slots: Slots
  readonly #candidates: Candidates
  readonly #rounds: Rounds
  readonly #shapeChoice = new ShapeChoice()
  readonly #temporary = new TemporaryGroup()
  readonly #backoff = new Backoff()
  #isEdgeOffline = false
  /** The number of peers in the overlay. No link is opened until it is known. */
  #overlaySize: number | undefined
  /** The number of candidates that have refused us or failed to connect since the last round. */
  #refusals = 0
  #nextPeerRequestAtMs = 0
  #nowMs = 0
  #effects: TopologyEffect[] = []

  constructor(config: TopologyConfig) {
    this.#slots = new Slots(config.self, config.settings)
    this.#candidates = new Candidates(config, {
      slots: this.#slots,
      temporary: this.#temporary,
      backoff: this.#backoff,
    })
    this.#rounds = new Rounds(config, this.#slots, this.#candidates, {
      emit: (effect) => this.#effects.push(effect),
      prune: (neighbour) => this.#prune(neighbour, 'retry'),
      replace: ({ slot, member }, candidate) =>
        this.#hold(candidate, { slot, isChosen: true, replaces: member.peer }),
    })
  }

  get shape(): Shape {
    return this.#slots.shape
  }

  get role(): Role {
    return this.#slots.role
  }

  get cluster(): Cluster | undefined {
    return this.#slots.cluster
  }

  get neighbours(): readonly string[] {
    return this.#slots.joined.map(({ member }) => member.peer)
  }

  get wakeAtMs(): number | undefined {
    let atMs = Math.min(this.#rounds.wakeAtMs, this.#shapeChoice.wakeAtMs ?? NEVER)
    if (this.#awaitsRoster) {
      atMs = Math.min(atMs, this.#temporary.rosterDeadlineMs)
    }

    for (const neighbour of this.#slots.occupants.values()) {
      atMs = Math.min(atMs, neighbour.deadlineMs)
    }

    return atMs === NEVER ? undefined : atMs
  }

  /** Out of the given peers, returns the neighbour whose link the connection pool should evict. */
  leastUseful(peers: readonly string[]): string | undefined {
    const neighbours = peers.flatMap((peer) => this.#slots.occupants.get(peer) ?? [])
    return this.#slots.leastUseful(neighbours, this.#nowMs)?.member.peer
  }

  receive(input: TopologyInput, nowMs: number): readonly TopologyEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#handle(input)

    // Any input may have freed a slot or brought a new candidate. We skip the search after a report
    // on a neighbour's conduct, because those are frequent and rarely free a slot. When one does,
    // `#recordConduct` refills the slot itself.
    if (input.kind !== 'conduct') {
      this.#fillSlots()
    }

    return this.#effects
  }

  #handle(input: TopologyInput): void {
    switch (input.kind) {
      case 'size':
        if (this.#overlaySize === undefined) {
          this.#rounds.start(this.#nowMs)
        }

        this.#overlaySize = input.size
        return

      case 'self':
        return this.#slots.setSelf(input.member)

      case 'group':
        return input.group === 'home'
          ? this.#slots.setHomeRoster(input.members)
          : this.#temporary.setRoster(input.members)

      case 'link':
        return this.#onLinkChanged(input.peer, input.state, input.roundTripMs)

      case 'message':
        return this.#onMessage(input)

      case 'conduct':
        return this.#recordConduct(input.peer, input.conduct)

      case 'edge':
        this.#isEdgeOffline = input.isOffline
        this.#refusals = 0
        return

      case 'wake':
        return this.#wake()
    }
  }

  #wake(): void {
    // A joined neighbour is overdue because it has stopped delivering messages. Any other has
    // merely failed to connect or answer, and may be tried again soon.
    for (const neighbour of [...this.#slots.occupants.values()]) {
      if (this.#nowMs >= neighbour.deadlineMs) {
        this.#prune(neighbour, neighbour.state === 'joined' ? 'avoid' : 'retry')
      }
    }

    if (this.#nowMs >= this.#rounds.wakeAtMs) {
      this.#refusals = 0
      this.#temporary.onRoundStarted()
      this.#rounds.run({ isEdgeOffline: this.#isEdgeOffline }, this.#nowMs)
    }
  }

  /** Frees the slot of a failed link, and sends `graft` over one that has just opened. */
  #onLinkChanged(peer: string, state: 'up' | 'failed', roundTripMs: number | undefined): void {
    const neighbour = this.#slots.occupants.get(peer)
    if (neighbour === undefined) {
      return
    }

    if (state === 'failed') {
      return this.#freeSlot(neighbour, 'retry')
    }

    neighbour.recordRoundTrip(roundTripMs)

    if (neighbour.state !== 'connecting') {
      return
    }

    neighbour.enterState('grafting', this.#nowMs)
    this.#send(peer, {
      kind: 'graft',
      slot: neighbour.slot,
      isUnderconnected: this.#slots.isUnderconnected,
    })
  }

  #recordConduct(peer: string, conduct: Conduct): void {
    const neighbour = this.#slots.occupants.get(peer)
    if (neighbour?.state !== 'joined') {
      return
    }

    neighbour.recordConduct(conduct, this.#nowMs)

    if (neighbour.hasForgedTooOften) {
      this.#prune(neighbour, 'avoid')
      this.#fillSlots()
    }
  }

  // ---- messages ---------------------------------------------------------------------------------

  #onMessage(input: MessageInput): void {
    const { peer, message } = input
    const neighbour = this.#slots.occupants.get(peer)

    switch (message.kind) {
      case 'graft':
        // A sender that already has a slot keeps it. This happens if both sides graft at once.
        return this.#answerGraft(peer, neighbour ?? this.#admit(input, message))

      case 'accept':
        // If we have given up on the peer in the meantime, it must not count us as a neighbour.
        return neighbour === undefined
          ? this.#send(peer, { kind: 'prune' })
          : this.#markJoined(neighbour)

      case 'prune':
        if (neighbour !== undefined) {
          this.#onPrune(neighbour)
        }
        return

      case 'requestPeers':
        if (neighbour?.state === 'joined' && this.#slots.self.isForwarder) {
          this.#introduceNeighbours(neighbour)
        }
        return

      case 'coordinate':
        return neighbour?.recordCoordinate(message.coordinate)

      case 'introduce':
        if (neighbour?.state === 'joined') {
          this.#candidates.recordIntroductions(neighbour, message.peers)
        }
    }
  }

  /**
   * Handles a `prune` message. A neighbour that misbehaved or left quickly is refused for a while,
   * so that it cannot reset its score or rate limit by rejoining.
   */
  #onPrune(neighbour: Neighbour): void {
    if (neighbour.hasMisbehaved) {
      return this.#freeSlot(neighbour, 'avoid')
    }

    this.#freeSlot(neighbour, 'retry')

    const hasLeftQuickly =
      neighbour.state === 'joined' && neighbour.timeInStateMs(this.#nowMs) < RETRY_MS
    if (hasLeftQuickly) {
      this.#backoff.avoid(neighbour.member.peer, this.#nowMs, RETRY_MS)
    }
  }

  /** Gives the sender of a `graft` a slot. Returns undefined if the sender is refused. */
  #admit(sender: MessageInput, { slot, isUnderconnected }: Graft): Neighbour | undefined {
    const member =
      sender.member ?? this.#candidates.describeIntroduced(sender.through, sender.peer, this.#nowMs)
    if (member === undefined || this.#backoff.isAvoided(member.peer, this.#nowMs)) {
      return undefined
    }

    if (!this.#slots.admits(member, slot, isUnderconnected)) {
      return undefined
    }

    const role = this.#slots.roleIn(this.#slots.home, member.peer)
    return this.#hold({ member, role }, { slot, isChosen: false })
  }

  #answerGraft(peer: string, admitted: Neighbour | undefined): void {
    if (admitted === undefined) {
      return this.#send(peer, { kind: 'prune' })
    }

    this.#send(peer, { kind: 'accept' })
    this.#markJoined(admitted)
  }

  #introduceNeighbours(to: Neighbour): void {
    const others = this.#slots.joined.filter((other) => other !== to && other.member.isForwarder)
    const peers = others.slice(-INTRODUCTIONS_MAX).map((other) => other.member.peer)
    this.#send(to.member.peer, { kind: 'introduce', peers })
  }

  /** Makes the peer a neighbour, and drops the one that it replaces (invariant 3). */
  #markJoined(neighbour: Neighbour): void {
    if (neighbour.state === 'joined') {
      return
    }

    neighbour.enterState('joined', this.#nowMs)
    this.#effects.push({ kind: 'neighbour', peer: neighbour.member.peer, isNeighbour: true })

    const replaced =
      neighbour.replaces === undefined ? undefined : this.#slots.occupants.get(neighbour.replaces)
    if (replaced !== undefined) {
      this.#prune(replaced, 'retry')
    }
  }

  // ---- filling slots ----------------------------------------------------------------------------

  /** Updates the shape and the clusters, and then opens a link for each slot that is empty. */
  #fillSlots(): void {
    if (this.#overlaySize === undefined) {
      return
    }

    const slots = this.#slots

    // The initial shape of a large overlay depends on the roster, so wait for the roster.
    if (this.#shapeChoice.shape === undefined && slots.home.members.length === 0) {
      return
    }

    const isStable = slots.home.isStable(this.#nowMs)
    slots.reshape(this.#shapeChoice.update(this.#overlaySize, isStable, this.#nowMs))

    for (const slot of SLOTS) {
      while (this.#mayGraft && slots.lacks(slot)) {
        if (!this.#tryFill(slot)) {
          break
        }
      }
    }

    // From time to time, a round marks one random neighbour for replacement. That is a *rotation*.
    if (this.#rounds.rotating !== undefined) {
      this.#tryFill('random', this.#rounds.rotating)
    }

    // A rotation gets one attempt to find a replacement. If that attempt is still waiting for the
    // second group's roster, we keep the rotation and try again at the next input.
    if (this.#awaitsRoster) {
      return
    }

    this.#rounds.endRotation()

    // New links connect through the second group, so we stay in it until all have been answered.
    const pendingLinks = slots.count(({ state }) => state !== 'joined')
    if (pendingLinks === 0) {
      this.#leaveTemporary()
    }
  }

  /**
   * Each refused `graft` wastes a WebRTC connection, so a peer that has enough neighbours stops
   * sending them after a few refusals.
   */
  get #mayGraft(): boolean {
    const slots = this.#slots
    return this.#refusals < REFUSALS_MAX || slots.isUnderconnected || slots.shape === 'complete'
  }

  /**
   * Holds a link to a candidate, who takes the slot of `replaced` if given. Returns false if there
   * is none yet.
   */
  #tryFill(slot: Slot, replaced?: Neighbour): boolean {
    const candidate = this.#isEdgeOffline
      ? this.#findIntroduced(slot)
      : this.#findInGroups(slot, replaced)
    if (candidate === undefined) {
      return false
    }

    this.#hold(candidate, { slot, isChosen: true, replaces: replaced?.member.peer })
    return true
  }

  /** A slot that is filled at random first waits for the roster of the second group. */
  #findInGroups(slot: Slot, replaced?: Neighbour): Candidate | undefined {
    if (!this.#candidates.isFilledByProximity(slot)) {
      this.#joinTemporary()
      if (this.#awaitsRoster) {
        return undefined
      }
    }

    return this.#candidates.pickMember(slot, this.#nowMs, replaced)
  }

  /** Introductions do not say who is a supernode, so they fill only the other slots. */
  #findIntroduced(slot: Slot): Candidate | undefined {
    if (slot === 'super') {
      return undefined
    }

    const candidate = this.#candidates.pickIntroduced(this.#nowMs)
    if (candidate === undefined) {
      this.#requestPeers()
    }

    return candidate
  }

  /** Asks our neighbours to introduce us to theirs. */
  #requestPeers(): void {
    if (this.#nowMs < this.#nextPeerRequestAtMs) {
      return
    }

    const isLinkedToEveryone = this.#slots.occupants.size + 1 >= (this.#overlaySize ?? 0)
    if (this.#slots.shape === 'complete' && isLinkedToEveryone) {
      return
    }

    this.#nextPeerRequestAtMs = this.#nowMs + ANSWER_WAIT_MS

    for (const peer of this.neighbours) {
      this.#send(peer, { kind: 'requestPeers' })
    }
  }

  /** True if we have asked to join the second group, and its roster may still arrive. */
  get #awaitsRoster(): boolean {
    return !this.#isEdgeOffline && this.#temporary.awaitsRoster(this.#nowMs)
  }

  /** Joins the second group, if it may have candidates that the home group lacks. */
  #joinTemporary(): void {
    const isOnlyGroup =
      this.#slots.shape === 'complete' ||
      this.#slots.home.members.length >= (this.#overlaySize ?? 0)
    if (isOnlyGroup || !this.#temporary.mayJoin) {
      return
    }

    this.#temporary.join(this.#nowMs)
    this.#effects.push({ kind: 'joinTemporaryGroup' })
  }

  #leaveTemporary(): void {
    if (this.#temporary.isJoined) {
      this.#temporary.leave()
      this.#effects.push({ kind: 'leaveTemporaryGroup' })
    }
  }

  // ---- effects ----------------------------------------------------------------------------------

  #hold(candidate: Candidate, purpose: LinkPurpose): Neighbour {
    const neighbour = new Neighbour(candidate, purpose, this.#nowMs)
    this.#slots.fill(neighbour)
    this.#effects.push({ kind: 'hold', peer: candidate.member.peer, through: candidate.through })

    return neighbour
  }

  /** Drops a peer, and tells it so. */
  #prune(neighbour: Neighbour, penalty: Penalty): void {
    // A peer that is still connecting has not been sent `graft`, so there is nothing to withdraw.
    if (neighbour.state !== 'connecting') {
      this.#send(neighbour.member.peer, { kind: 'prune' })
    }

    this.#freeSlot(neighbour, penalty)
  }

  #freeSlot({ member, state }: Neighbour, penalty: Penalty): void {
    const { peer } = member
    this.#slots.free(peer)

    if (penalty === 'avoid') {
      this.#backoff.avoid(peer, this.#nowMs)
    } else {
      this.#backoff.recordFailure(peer, this.#nowMs)
    }

    if (state === 'joined') {
      this.#effects.push({ kind: 'neighbour', peer, isNeighbour: false })
    } else {
      this.#refusals++
    }

    this.#effects.push({ kind: 'release', peer })
  }

  #send(peer: string, message: TopologyMessage): void {
    this.#effects.push({ kind: 'send', peer, message })
  }
}
