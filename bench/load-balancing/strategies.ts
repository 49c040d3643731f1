// Load balancing strategies, for comparison in the simulation. The product uses only the score and
// rendezvous hashing. An application's edges share no state, so requests cannot be distributed
// freely among them.

import type { Random } from '../../protocol/core/base/machine-interface.ts'
import { hash } from '../../protocol/core/base/rendezvous-hash.ts'
import { milesBetween, type Region } from '../../protocol/core/edge/regions.ts'
import { type RelayFacts, relayScore } from '../../protocol/core/edge/relay-score.ts'

export interface Target extends RelayFacts {
  readonly id: string
  /** Capacity relative to the other targets. */
  readonly weight: number
  /** An unhealthy target is chosen only if there is no healthy one. */
  readonly isWell: boolean
  readonly inFlight: number
}

export interface Client {
  readonly region: Region | undefined
  /** Clients with the same key should be sent to the same target. */
  readonly key: string
}

/** Returns the index of the chosen target. */
export type Strategy = (targets: readonly Target[], client: Client) => number

export const STRATEGIES = {
  'round-robin': () => roundRobin(),
  'least-connections': (random) => (targets) =>
    indexOfMin(targets, ({ inFlight, weight }) => (inFlight + random()) / weight),
  'weighted-response-time': (random) => (targets) =>
    draw(targets, random, ({ latencyMs = 1, weight }) => weight / Math.max(1, latencyMs)),
  geographic:
    () =>
    (targets, { region }) => {
      const maxLoad = Math.max(...targets.map(({ inFlight, weight }) => inFlight / weight))
      const milesTo = (target: Target) =>
        region === undefined ? 0 : milesBetween(region, target.region)
      // The load only breaks ties between targets in the same region.
      return indexOfMin(
        targets,
        (target) => milesTo(target) + (100 * target.inFlight) / target.weight / (maxLoad + 1),
      )
    },
  'consistent-hash': () => boundedHash,
  'power-of-two': (random) => (targets, client) => {
    const first = draw(targets, random, ({ weight }) => weight)
    const second = draw(targets, random, (target) =>
      target === targets[first] ? 0 : target.weight,
    )
    if (second < 0) return first
    const [one, other] = [targets[first] as Target, targets[second] as Target]
    const cost = ({ latencyMs = 0, inFlight, weight }: Target) =>
      (Math.max(1, latencyMs) * (inFlight + 1)) / weight
    const isMeasured = one.latencyMs !== undefined && other.latencyMs !== undefined
    const isBetter = isMeasured
      ? cost(one) <= cost(other)
      : relayScore(one, client.region) >= relayScore(other, client.region)
    return isBetter ? first : second
  },
} as const satisfies Readonly<Record<string, (random: Random) => Strategy>>

export function byScore<Each extends Target>(
  targets: readonly Each[],
  { region }: Client,
): readonly Each[] {
  const worth = (target: Each) => (target.isWell ? 1_000 : 0) + relayScore(target, region)
  return targets.toSorted((one, other) => worth(other) - worth(one))
}

/** Returns the index of the cheapest healthy target. */
export function indexOfMin(targets: readonly Target[], costOf: (target: Target) => number): number {
  const costs = targets.map((target) => costOf(target) + (target.isWell ? 0 : 1e9))
  return costs.indexOf(Math.min(...costs))
}

/** Returns a random index. A target with twice the share is twice as likely. */
function draw(
  targets: readonly Target[],
  random: Random,
  shareOf: (target: Target) => number,
): number {
  const isAnyWell = targets.some(({ isWell }) => isWell)
  const shares = targets.map((target) => (target.isWell || !isAnyWell ? shareOf(target) : 0))
  let left = random() * shares.reduce((sum, share) => sum + share, 0)
  const found = shares.findIndex((share) => {
    left -= share
    return left < 0
  })
  return found < 0 ? shares.findLastIndex((share) => share > 0) : found
}

/**
 * Weighted round robin, smoothed so that a target with a high weight is not chosen several times in
 * a row.
 */
function roundRobin(): Strategy {
  const owed = new Map<string, number>()
  return (targets) => {
    for (const { id, weight } of targets) owed.set(id, (owed.get(id) ?? 0) + weight)
    const index = indexOfMin(targets, ({ id }) => -(owed.get(id) ?? 0))
    const { id } = targets[index] as Target
    owed.set(id, (owed.get(id) ?? 0) - targets.reduce((sum, { weight }) => sum + weight, 0))
    return index
  }
}

/**
 * Maximum load of a target, as a multiple of its fair share. Beyond that, keys go to the next
 * target.
 */
export const BOUNDED_LOAD = 1.25

function boundedHash(targets: readonly Target[], { key }: Client): number {
  const clients = 1 + targets.reduce((sum, { inFlight }) => sum + inFlight, 0)
  const weights = targets.reduce((sum, { weight }) => sum + weight, 0)
  return indexOfMin(targets, ({ id, weight, inFlight }) => {
    const isFull = inFlight + 1 > Math.ceil((BOUNDED_LOAD * clients * weight) / weights)
    return -Math.log((hash(`${key}\n${id}`) + 1) / (2 ** 32 + 1)) / weight + (isFull ? 1e6 : 0)
  })
}
