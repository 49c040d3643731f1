// The product's load balancing strategies, and two more ways to choose a relay for comparison.

import type { Random } from '../../protocol/core/base/machine-interface.ts'
import { relayScore } from '../../protocol/core/edge/relay-score.ts'
import {
  type Caller,
  STRATEGIES as PRODUCT_STRATEGIES,
  pickWeighted,
  type Strategy,
  type Target,
} from '../../protocol/dht/balancer.ts'

export const STRATEGIES = { ...PRODUCT_STRATEGIES, 'power-of-two': powerOfTwo }

function powerOfTwo(random: Random): Strategy {
  return (targets, caller) => {
    const first = pickWeighted(targets, random, ({ weight }) => weight)
    const second = pickWeighted(targets, random, (target) =>
      target === targets[first] ? 0 : target.weight,
    )
    if (second < 0) {
      return first
    }

    const [one, other] = [targets[first] as Target, targets[second] as Target]
    const cost = ({ latencyMs = 0, inFlight, weight }: Target) =>
      (Math.max(1, latencyMs) * (inFlight + 1)) / weight
    const isMeasured = one.latencyMs !== undefined && other.latencyMs !== undefined
    const isBetter = isMeasured
      ? cost(one) <= cost(other)
      : relayScore(one, caller.region) >= relayScore(other, caller.region)

    return isBetter ? first : second
  }
}

export function byScore<Each extends Target>(
  targets: readonly Each[],
  { region }: Caller,
): readonly Each[] {
  const worth = (target: Each) => (target.isHealthy ? 1_000 : 0) + relayScore(target, region)
  return targets.toSorted((one, other) => worth(other) - worth(one))
}
