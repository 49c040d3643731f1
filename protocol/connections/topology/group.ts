// Derives a group's roles, networks and stability from its roster.

import { tabOf } from '../frames.ts'
import type { ConnectionSettings } from '../settings.ts'
import type { Member, Role } from './types.ts'

/** Machines that share a roster share its group, which saves a large simulation most of its sorting. */
const groups = new WeakMap<readonly Member[], Group>()

export class Group {
  readonly members: readonly Member[]
  readonly networks: number
  /** The members that can serve others, oldest first. */
  readonly #elders: readonly Member[]
  #ranking:
    | { readonly supernodes: readonly string[]; readonly ranks: ReadonlyMap<string, number> }
    | undefined

  private constructor(members: readonly Member[]) {
    this.members = members
    this.networks = new Set(members.map(({ network }) => network)).size
    this.#elders = members
      .filter(({ isCarrier, isReachable }) => isCarrier && isReachable)
      .sort((a, b) => a.joinedAtMs - b.joinedAtMs || (a.peer < b.peer ? -1 : 1))
  }

  static of(members: readonly Member[]): Group {
    const group = groups.get(members) ?? new Group(members)
    groups.set(members, group)
    return group
  }

  roleOf(peer: string, { supernodes, superFraction, hubFraction }: ConnectionSettings): Role {
    const fraction = (this.#ranks(supernodes).get(peer) ?? Number.POSITIVE_INFINITY) / this.members.length
    if (fraction < superFraction) return 'super'
    return fraction < superFraction + hubFraction ? 'hub' : 'leaf'
  }

  isStable({ stableFraction, stableAgeMs }: ConnectionSettings, nowMs: number): boolean {
    const last = this.#elders[Math.max(0, Math.ceil(this.members.length * stableFraction) - 1)]
    return last !== undefined && nowMs - last.joinedAtMs >= stableAgeMs
  }

  #ranks(supernodes: readonly string[]): ReadonlyMap<string, number> {
    if (this.#ranking?.supernodes !== supernodes) {
      const listed = new Set(supernodes)
      const order = ({ peer }: Member) => (listed.has(tabOf(peer).id) ? 0 : 1)
      const ranked = this.#elders.toSorted((a, b) => order(a) - order(b))
      this.#ranking = { supernodes, ranks: new Map(ranked.map(({ peer }, rank) => [peer, rank])) }
    }
    return this.#ranking.ranks
  }
}
