// Chooses the neighbours of one peer in one overlay. ../README.md describes it.
//
// Invariants
// 1. Two peers are neighbours only if both agree. Either can end it.
// 2. Each `hold` is followed by exactly one `release`.
// 3. A replacement joins before the neighbour that it replaces is pruned.

import type { Machine } from '../../core/base/machine-interface.ts'
import { ANSWER_WAIT_MS, INTRODUCTIONS_MAX, REFUSALS_MAX } from '../limits.ts'
import { Candidates } from './candidates.ts'
import { Group } from './group.ts'
import { type Candidate, lowest, Neighbour } from './neighbour.ts'
import { Seats } from './seats.ts'
import { ShapeChoice } from './shape.ts'
import type {
  Conduct,
  Member,
  Role,
  Seat,
  Shape,
  TopologyConfig,
  TopologyEffect,
  TopologyInput,
  TopologyMessage,
} from './types.ts'

const SEATS: readonly Seat[] = ['random', 'near', 'super']
const NEVER = Number.POSITIVE_INFINITY

export class Topology implements Machine<TopologyInput, TopologyEffect> {
  readonly #config: TopologyConfig
  readonly #seats: Seats
  readonly #candidates: Candidates
  readonly #shape: ShapeChoice
  #size: number | undefined
  #discoverAtMs = NEVER
  #optimiseAtMs = NEVER
  #rotateAtMs = NEVER
  /** Refusals and failures since the last round of discovery. */
  #refusals = 0
  /** Set during a visit: until when the machine waits for the group's roster. */
  #visitUntilMs: number | undefined
  #mayVisit = true
  #askAgainAtMs = 0
  /** The near neighbour for which the last round found a better peer. */
  #outscored: Neighbour | undefined
  /** The random neighbour that waits for its replacement. */
  #rotating: Neighbour | undefined
  #nowMs = 0
  #effects: TopologyEffect[] = []

  constructor(config: TopologyConfig) {
    this.#config = config
    this.#seats = new Seats(config.self, config.settings)
    this.#candidates = new Candidates(config, this.#seats)
    this.#shape = new ShapeChoice(config.settings)
  }

  get shape(): Shape {
    return this.#seats.shape
  }

  get role(): Role {
    return this.#seats.role
  }

  get neighbours(): readonly string[] {
    return this.#seats.joined.map(({ member }) => member.peer)
  }

  get wakeAtMs(): number | undefined {
    let atMs = Math.min(this.#discoverAtMs, this.#shape.wakeAtMs ?? NEVER)
    if (this.#awaitsRoster) atMs = Math.min(atMs, this.#visitUntilMs ?? NEVER)
    for (const neighbour of this.#seats.taken.values()) atMs = Math.min(atMs, this.#deadlineOf(neighbour))
    return atMs === NEVER ? undefined : atMs
  }

  /** Returns which of these neighbours the pool should evict. */
  leastUseful(peers: readonly string[]): string | undefined {
    const neighbours = peers.flatMap((peer) => this.#seats.taken.get(peer) ?? [])
    return this.#seats.leastUseful(neighbours, this.#nowMs)?.member.peer
  }

  receive(input: TopologyInput, nowMs: number): readonly TopologyEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#receive(input)
    if (input.kind !== 'conduct') this.#settle()
    return this.#effects
  }

  #receive(input: TopologyInput): void {
    switch (input.kind) {
      case 'size':
        if (this.#size === undefined) this.#startRounds()
        this.#size = input.size
        return
      case 'self':
        this.#seats.self = input.member
        return
      case 'group':
        return this.#groupChanged(input.group, input.members)
      case 'link':
        return this.#linkChanged(input.peer, input.state, input.roundTripMs)
      case 'message':
        return this.#heard(input)
      case 'conduct':
        return this.#judge(input.peer, input.conduct)
      case 'edge':
        this.#candidates.isEdgeAway = input.isAway
        this.#refusals = 0
        return
      case 'wake':
        for (const neighbour of [...this.#seats.taken.values()])
          if (this.#nowMs >= this.#deadlineOf(neighbour))
            this.#drop(neighbour, neighbour.state === 'joined' ? 'avoid' : 'retry')
        if (this.#nowMs >= this.#discoverAtMs) this.#round()
    }
  }

  #groupChanged(group: 'home' | 'visit', members: readonly Member[]): void {
    if (group === 'home') this.#seats.home = Group.of(members)
    else this.#candidates.visited = Group.of(members)
  }

  #linkChanged(peer: string, state: 'up' | 'failed', roundTripMs: number | undefined): void {
    const neighbour = this.#seats.taken.get(peer)
    if (neighbour === undefined) return
    if (state === 'failed') return this.#drop(neighbour, 'retry', false)
    neighbour.roundTripMs = roundTripMs ?? neighbour.roundTripMs
    if (neighbour.state !== 'connecting') return
    neighbour.state = 'asked'
    neighbour.sinceMs = this.#nowMs
    this.#send(peer, { kind: 'graft', seat: neighbour.seat, isNeedy: this.#seats.isNeedy })
  }

  #judge(peer: string, conduct: Conduct): void {
    const neighbour = this.#seats.taken.get(peer)
    if (neighbour?.state !== 'joined') return
    const { keptMin, forgedMax } = this.#config.settings
    if (conduct !== 'forged') return neighbour.countPromise(conduct === 'kept', keptMin, this.#nowMs)
    if (++neighbour.forged < forgedMax) return
    this.#drop(neighbour, 'avoid')
    this.#settle()
  }

  #deadlineOf({ state, sinceMs, failingSinceMs }: Neighbour): number {
    const { discoverMs, dropperMs } = this.#config.settings
    if (state === 'joined') return (failingSinceMs ?? NEVER) + dropperMs
    return sinceMs + (state === 'asked' ? ANSWER_WAIT_MS : discoverMs)
  }

  // ---- messages ----------------------------------------------------------------------------------

  #heard({ peer, message, member, through }: Extract<TopologyInput, { kind: 'message' }>): void {
    const neighbour = this.#seats.taken.get(peer)
    switch (message.kind) {
      case 'graft': {
        const sender = member ?? this.#candidates.introducedBy(through, peer, this.#nowMs)
        const accepted = neighbour ?? (sender && this.#admit(sender, message.seat, message.isNeedy))
        this.#send(peer, { kind: accepted === undefined ? 'prune' : 'accept' })
        return accepted && this.#join(accepted)
      }
      case 'accept':
        return neighbour === undefined ? this.#send(peer, { kind: 'prune' }) : this.#join(neighbour)
      case 'prune':
        return neighbour && this.#pruned(neighbour)
      case 'ask': {
        if (neighbour?.state !== 'joined' || !this.#seats.self.isCarrier) return
        const others = this.#seats.joined.filter((other) => other !== neighbour && other.member.isCarrier)
        const peers = others.slice(-INTRODUCTIONS_MAX).map((other) => other.member.peer)
        return this.#send(peer, { kind: 'introduce', peers })
      }
      case 'introduce':
        if (neighbour?.state === 'joined') this.#candidates.introductions.set(peer, message.peers)
    }
  }

  /** A neighbour must not erase its conduct, or refill its rate limits, by leaving and coming back. */
  #pruned(neighbour: Neighbour): void {
    const { keptMin, retryMs } = this.#config.settings
    const hasMisbehaved = neighbour.forged > 0 || neighbour.keptFraction < keptMin
    const isBrief = neighbour.state === 'joined' && this.#nowMs - neighbour.sinceMs < retryMs
    this.#drop(neighbour, hasMisbehaved ? 'avoid' : 'retry', false)
    if (isBrief && !hasMisbehaved) this.#candidates.backoff.avoid(neighbour.member.peer, this.#nowMs, retryMs)
  }

  #admit(member: Member, seat: Seat, isNeedy: boolean): Neighbour | undefined {
    if (this.#candidates.backoff.isAvoided(member.peer, this.#nowMs)) return undefined
    if (!this.#seats.admits(member, seat, isNeedy)) return undefined
    return this.#hold({ member, role: this.#seats.roleIn(this.#seats.home, member.peer) }, seat, false)
  }

  #join(neighbour: Neighbour): void {
    if (neighbour.state === 'joined') return
    neighbour.state = 'joined'
    neighbour.sinceMs = this.#nowMs
    this.#effects.push({ kind: 'neighbour', peer: neighbour.member.peer, isNeighbour: true })
    const replaced = neighbour.replaces === undefined ? undefined : this.#seats.taken.get(neighbour.replaces)
    if (replaced !== undefined) this.#drop(replaced, 'retry')
  }

  // ---- filling seats -----------------------------------------------------------------------------

  #settle(): void {
    if (this.#size === undefined) return
    const seats = this.#seats
    // The first shape of a large overlay depends on the roster.
    if (this.#shape.shape === undefined && seats.home.members.length === 0) return
    this.#shape.update(this.#size, seats.home.isStable(this.#config.settings, this.#nowMs), this.#nowMs)
    seats.shape = this.#shape.shape as Shape
    for (const seat of SEATS) while (this.#mayAsk && seats.lacks(seat)) if (!this.#fill(seat)) break
    if (this.#rotating !== undefined) this.#fill('random', this.#rotating)
    if (this.#awaitsRoster) return
    this.#rotating = undefined
    if (seats.count(({ state }) => state !== 'joined') === 0) this.#endVisit()
  }

  /** Each refusal costs a WebRTC connection, so a peer with enough neighbours soon stops asking. */
  get #mayAsk(): boolean {
    return this.#refusals < REFUSALS_MAX || this.#seats.isNeedy || this.#seats.shape === 'complete'
  }

  #fill(seat: Seat, leaving?: Neighbour): boolean {
    if (!this.#candidates.isNear(seat)) {
      this.#beginVisit()
      if (this.#awaitsRoster) return false
    }
    const candidate = this.#candidates.pick(seat, this.#nowMs, leaving)
    if (candidate === undefined) this.#askNeighbours(seat)
    else this.#hold(candidate, seat, true).replaces = leaving?.member.peer
    return candidate !== undefined
  }

  #askNeighbours(seat: Seat): void {
    if (!this.#candidates.isEdgeAway || seat === 'super' || this.#nowMs < this.#askAgainAtMs) return
    if (this.#seats.shape === 'complete' && this.#seats.taken.size + 1 >= (this.#size ?? 0)) return
    this.#askAgainAtMs = this.#nowMs + ANSWER_WAIT_MS
    for (const peer of this.neighbours) this.#send(peer, { kind: 'ask' })
  }

  get #awaitsRoster(): boolean {
    const { visited, isEdgeAway } = this.#candidates
    return visited === undefined && !isEdgeAway && this.#nowMs < (this.#visitUntilMs ?? 0)
  }

  /** A peer visits at most once a round, because each visit is a join at the edge. */
  #beginVisit(): void {
    const isOnlyGroup =
      this.#seats.shape === 'complete' || this.#seats.home.members.length >= (this.#size ?? 0)
    if (isOnlyGroup || this.#candidates.isEdgeAway || this.#visitUntilMs !== undefined || !this.#mayVisit)
      return
    this.#mayVisit = false
    this.#visitUntilMs = this.#nowMs + ANSWER_WAIT_MS
    this.#effects.push({ kind: 'visit', isWanted: true })
  }

  #endVisit(): void {
    if (this.#visitUntilMs === undefined) return
    this.#visitUntilMs = undefined
    this.#candidates.visited = undefined
    this.#effects.push({ kind: 'visit', isWanted: false })
  }

  // ---- rounds ------------------------------------------------------------------------------------

  /** Rounds begin at a random time, so that peers that joined together do not act together. */
  #startRounds(): void {
    const { discoverMs, optimiseMs, rotateMs } = this.#config.settings
    const startMs = this.#nowMs - (this.#config.random() * discoverMs) / 2
    this.#discoverAtMs = startMs + discoverMs
    this.#optimiseAtMs = startMs + optimiseMs
    this.#rotateAtMs = startMs + rotateMs
  }

  #round(): void {
    const { discoverMs, optimiseMs, rotateMs, rotateAgeMs } = this.#config.settings
    this.#discoverAtMs = this.#nowMs + discoverMs
    this.#refusals = 0
    this.#mayVisit = true
    if (this.#nowMs >= this.#optimiseAtMs) {
      this.#optimiseAtMs = this.#nowMs + optimiseMs
      this.#optimise()
    }
    if (this.#nowMs < this.#rotateAtMs || this.#seats.shape === 'complete') return
    this.#rotateAtMs = this.#nowMs + rotateMs
    this.#rotating = this.#seats.joined.find(
      ({ seat, isChosen, sinceMs }) => seat === 'random' && isChosen && this.#nowMs - sinceMs >= rotateAgeMs,
    )
  }

  #optimise(): void {
    const seats = this.#seats
    const { settings, roundTripOf } = this.#config
    for (const member of seats.home.members) {
      const neighbour = seats.taken.get(member.peer)
      if (neighbour !== undefined) neighbour.member = member
    }
    for (const neighbour of seats.joined) {
      neighbour.roundTripMs = roundTripOf?.(neighbour.member.peer) ?? neighbour.roundTripMs
      neighbour.fade()
    }
    for (let extra = seats.surplus(this.#nowMs); extra !== undefined; extra = seats.surplus(this.#nowMs))
      this.#drop(extra, 'retry')
    if (this.#candidates.isEdgeAway) return
    const near = seats.joined.filter(({ seat, member }) => seat === 'near' && member.isCarrier)
    const worst = lowest(near, (neighbour) => neighbour.score(settings, this.#nowMs))
    const better = worst && this.#candidates.betterThan(worst, this.#nowMs)
    if (better !== undefined && worst === this.#outscored)
      this.#hold(better, 'near', true).replaces = worst?.member.peer
    this.#outscored = better && worst !== this.#outscored ? worst : undefined
  }

  // ---- effects -----------------------------------------------------------------------------------

  #hold(candidate: Candidate, seat: Seat, isChosen: boolean): Neighbour {
    const neighbour = new Neighbour(candidate, seat, isChosen, this.#nowMs)
    const { peer } = candidate.member
    this.#seats.taken.set(peer, neighbour)
    this.#effects.push({ kind: 'hold', peer, through: candidate.through })
    return neighbour
  }

  #drop({ member: { peer }, state }: Neighbour, then: 'retry' | 'avoid', tellsPeer = true): void {
    this.#seats.taken.delete(peer)
    this.#candidates.introductions.delete(peer)
    if (then === 'avoid') this.#candidates.backoff.avoid(peer, this.#nowMs)
    else this.#candidates.backoff.failed(peer, this.#nowMs)
    if (tellsPeer && state !== 'connecting') this.#send(peer, { kind: 'prune' })
    if (state === 'joined') this.#effects.push({ kind: 'neighbour', peer, isNeighbour: false })
    else this.#refusals++
    this.#effects.push({ kind: 'release', peer })
  }

  #send(peer: string, message: TopologyMessage): void {
    this.#effects.push({ kind: 'send', peer, message })
  }
}
