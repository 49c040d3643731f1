// A model of the Internet for routing simulations. Hosts are grouped into 24 areas around central
// hosts, and the first nine of those centres also represent the regions of an edge.

import type { Latency } from '../../../sim/latency.ts'

const HOSTS = 400
export const REGIONS = 9
export const AREAS = 24

export interface Host {
  readonly index: number
  readonly region: number
  readonly area: number
}

export class Internet {
  readonly hosts: readonly Host[]
  readonly #roundTripMs: readonly (readonly number[])[]
  readonly #centres: number[] = []

  constructor(latency: Latency) {
    const all = Array.from({ length: HOSTS }, (_, index) => index)
    this.#roundTripMs = all.map((one) => all.map((other) => 2 + 2 * latency(`${one}`, `${other}`)))

    // Greedy k-median: each new centre is the one that most reduces the total distance from hosts
    // to their nearest centre.
    let nearestMs = all.map(() => Number.POSITIVE_INFINITY)
    while (this.#centres.length < AREAS) {
      const before = nearestMs
      const withCentre = (centre: number) =>
        before.map((ms, host) => Math.min(ms, this.#ms(centre, host)))
      const centre = minBy(all, (each) => withCentre(each).reduce((sum, ms) => sum + ms))
      this.#centres.push(centre)
      nearestMs = withCentre(centre)
    }

    const nearest = (host: number, count: number) =>
      minBy(all.slice(0, count), (at) => this.#toCentre(host, at))
    this.hosts = all.map((index) => ({
      index,
      region: nearest(index, REGIONS),
      area: nearest(index, AREAS),
    }))
  }

  between(one: Host, other: Host): number {
    return this.#ms(one.index, other.index)
  }

  toServer(host: Host, region: number): number {
    return this.#toCentre(host.index, region)
  }

  /** The round-trip time between two regions, which is all that an edge knows without measuring. */
  betweenRegions(one: number, other: number): number {
    return this.#toCentre(this.#centres[one] ?? 0, other)
  }

  #toCentre(host: number, centre: number): number {
    return this.#ms(host, this.#centres[centre] ?? 0)
  }

  #ms(one: number, other: number): number {
    return this.#roundTripMs[one]?.[other] ?? 0
  }
}

/** Returns the item with the lowest cost, calling `costOf` only once per item. */
export function minBy<Item>(items: readonly Item[], costOf: (item: Item) => number): Item {
  const costs = items.map(costOf)
  return items[costs.indexOf(Math.min(...costs))] as Item
}
