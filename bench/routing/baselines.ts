// Baseline routing strategies to compare ours with. The two learning strategies observe the
// round-trip time of each route that they choose.

import type { Random } from '../../test/sim/random.ts'
import { minBy } from './internet.ts'

export interface Route {
  /** Routes with the same key share their measurements. */
  readonly key: string
  /** The round-trip time as estimated from the regions alone. */
  readonly expectedMs: number
  readonly trueMs: number
}

export type Strategy = (routes: readonly Route[]) => Route

export function gaussian(random: Random): number {
  return Math.sqrt(-2 * Math.log(1 - random.unit())) * Math.cos(2 * Math.PI * random.unit())
}

/** Returns one noisy measurement of a round-trip time. */
export function measured(ms: number, random: Random): number {
  return Math.max(1, ms * (1 + 0.06 * gaussian(random)))
}

export function baselines(random: Random): Record<string, Strategy> {
  return {
    random: (routes) => random.pick(routes),
    'static score': (routes) => minBy(routes, ({ expectedMs }) => expectedMs),
    Thompson: thompson(random),
    LinUCB: linUcb(random),
    oracle: (routes) => minBy(routes, ({ trueMs }) => trueMs),
  }
}

/**
 * Moving averages in which older measurements decay. The expected time acts as a prior with the
 * weight of two measurements.
 */
class Means {
  readonly #sums = new Map<string, { count: number; ms: number }>()

  of({ key, expectedMs }: Route): { readonly count: number; readonly meanMs: number } {
    const { count = 0, ms = 0 } = this.#sums.get(key) ?? {}
    return { count, meanMs: (2 * expectedMs + ms) / (2 + count) }
  }

  add({ key }: Route, sampleMs: number): void {
    const { count = 0, ms = 0 } = this.#sums.get(key) ?? {}
    this.#sums.set(key, { count: 0.98 * count + 1, ms: 0.98 * ms + sampleMs })
  }
}

function thompson(random: Random): Strategy {
  const means = new Means()
  return (routes) => {
    const route = minBy(routes, (each) => {
      const { count, meanMs } = means.of(each)
      return meanMs + (40 * gaussian(random)) / Math.sqrt(1 + count)
    })
    means.add(route, measured(route.trueMs, random))

    return route
  }
}

/**
 * Ridge regression over four features, with a bonus for uncertainty. Times are in units of 200 ms.
 */
function linUcb(random: Random): Strategy {
  const means = new Means()
  let inverse = [0, 1, 2, 3].map((row) => [0, 1, 2, 3].map((column) => Number(row === column)))
  let targets = [0, 0, 0, 0]
  const dot = (one: number[], other: number[]) =>
    one.reduce((sum, each, at) => sum + each * (other[at] ?? 0), 0)
  const featuresOf = (route: Route) => {
    const { count, meanMs } = means.of(route)
    const features = [1, route.expectedMs / 200, meanMs / 200, 1 / (1 + count)]
    return { features, gains: inverse.map((row) => dot(row, features)) }
  }

  return (routes) => {
    const route = minBy(routes, (each) => {
      const { features, gains } = featuresOf(each)
      return dot(gains, targets) - 0.2 * Math.sqrt(dot(gains, features))
    })
    const { features, gains } = featuresOf(route)
    const sampleMs = measured(route.trueMs, random)
    const scale = 1 + dot(gains, features)
    inverse = inverse.map((row, i) =>
      row.map((each, j) => each - ((gains[i] ?? 0) * (gains[j] ?? 0)) / scale),
    )
    targets = targets.map((each, at) => each + ((features[at] ?? 0) * sampleMs) / 200)
    means.add(route, sampleMs)

    return route
  }
}
