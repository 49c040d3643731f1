// The peers that could become neighbours: members of two groups, or introductions without the edge.

import { distanceKm } from '../../core/room/origin.ts'
import { Backoff } from '../backoff.ts'
import type { Group } from './group.ts'
import { type Candidate, lowest, type Neighbour, scoreOf } from './neighbour.ts'
import type { Seats } from './seats.ts'
import type { Member, Seat, TopologyConfig } from './types.ts'

/** Light needs 1 ms for 100 km there and back, and cables are half as long again as the distance. */
const KM_PER_MS = 67

export class Candidates {
  readonly backoff: Backoff
  visited: Group | undefined
  isEdgeAway = false
  readonly #config: TopologyConfig
  readonly #seats: Seats
  /** By the neighbour that introduced them. */
  readonly introductions = new Map<string, readonly string[]>()

  constructor(config: TopologyConfig, seats: Seats) {
    this.#config = config
    this.#seats = seats
    this.backoff = new Backoff(config.settings)
  }

  /** Near links go to the home group, and random links to the visited one. Supernodes get one of each. */
  pick(seat: Seat, nowMs: number, leaving?: Neighbour): Candidate | undefined {
    if (this.isEdgeAway) return seat === 'super' ? undefined : this.#introduced(nowMs)
    const from = (group: Group | undefined) => this.#free(group, seat, nowMs, leaving)
    if (this.isNear(seat)) return this.#nearest(this.#preferHubs(from(this.#seats.home)))
    return this.#any(from(this.visited)) ?? this.#any(from(this.#seats.home))
  }

  isNear(seat: Seat): boolean {
    if (seat !== 'super') return seat === 'near'
    return this.#seats.count((other) => other.seat === 'super' && other.isChosen) === 0
  }

  /** Returns a member that would score clearly more than this near neighbour. */
  betterThan(neighbour: Neighbour, nowMs: number): Candidate | undefined {
    const { settings } = this.#config
    // A round trip also includes both home lines. The best neighbour shows how much that adds.
    const linesMs = Math.min(
      ...this.#seats.joined.map(
        ({ member, roundTripMs = settings.scoreRoundTripMs }) => roundTripMs - this.#distanceMs(member),
      ),
    )
    const expected = ({ member }: Candidate) =>
      scoreOf(settings, Math.max(0, linesMs) + this.#distanceMs(member), nowMs - member.joinedAtMs, 1)
    const best = lowest(this.#free(this.#seats.home, 'near', nowMs, neighbour), (each) => -expected(each))
    const needed = neighbour.score(settings, nowMs) * (1 + settings.betterBy)
    return best !== undefined && expected(best) >= needed ? best : undefined
  }

  /** An introduced peer counts in its introducer's network, so one neighbour cannot fill all seats. */
  introducedBy(through: string | undefined, peer: string, nowMs: number): Member | undefined {
    const introducer = through === undefined ? undefined : this.#seats.taken.get(through)
    if (introducer?.state !== 'joined') return undefined
    const unknown = { place: 0, joinedAtMs: nowMs, isCarrier: true, isReachable: false, isServer: false }
    const known = this.#seats.home.members.find((member) => member.peer === peer)
    return known ?? { peer, network: introducer.member.network, ...unknown }
  }

  /** The neighbour with the best score introduces first. */
  #introduced(nowMs: number): Candidate | undefined {
    const score = (neighbour: Neighbour) => neighbour.score(this.#config.settings, nowMs)
    for (const { member: introducer } of this.#seats.joined.sort((a, b) => score(b) - score(a))) {
      const through = introducer.peer
      const free = (this.introductions.get(through) ?? [])
        .map((peer) => this.introducedBy(through, peer, nowMs) as Member)
        .filter((member) => this.#isFree(member, nowMs))
      const member = this.#any(free)
      if (member !== undefined) return { member, role: 'leaf', through }
    }
    return undefined
  }

  #free(group: Group | undefined, seat: Seat, nowMs: number, leaving?: Neighbour): Candidate[] {
    const free: Candidate[] = []
    for (const member of group?.members ?? []) {
      const role = this.#seats.roleIn(group as Group, member.peer)
      if ((role === 'super') === (seat === 'super') && this.#isFree(member, nowMs, leaving))
        free.push({ member, role })
    }
    return free
  }

  #isFree(member: Member, nowMs: number, leaving?: Neighbour): boolean {
    const seats = this.#seats
    if (member.peer === seats.self.peer || seats.taken.has(member.peer)) return false
    if (!member.isCarrier && seats.shape !== 'complete') return false
    return nowMs >= this.backoff.retryAtMs(member.peer) && seats.fits(member, leaving)
  }

  #preferHubs(free: Candidate[]): Candidate[] {
    if (this.#seats.count(({ role }) => role === 'hub') >= this.#config.settings.hubLinks) return free
    const hubs = free.filter(({ role }) => role === 'hub')
    return hubs.length > 0 ? hubs : free
  }

  /** A millisecond of chance spreads the peers of one place over its members. */
  #nearest(free: readonly Candidate[]): Candidate | undefined {
    return lowest(free, ({ member }) => this.#distanceMs(member) + this.#config.random())
  }

  #any<Item>(items: readonly Item[]): Item | undefined {
    return items[Math.floor(this.#config.random() * items.length)]
  }

  #distanceMs({ place }: Member): number {
    return distanceKm(this.#seats.self.place, place) / KM_PER_MS
  }
}
