// Measures how much sooner a grid finishes averaging when its rows follow the measured round trips.
// For comparison, the same peers run again without `clusters`, in which case the coordinator
// arranges them by id. The vector is small, so that latency dominates. A larger one adds the same
// transfer time to both arrangements.

import { median } from '../../../protocol/experimental/compute/averaging/vectors.ts'
import { type Latency, measuredLatency } from '../../sim/latency.ts'
import { Random } from '../../sim/random.ts'
import type { LongRunOptions, LongRunResult } from '../../support/long-run.ts'
import { AveragingWorld } from './world.ts'

const mean = (values: readonly number[]) => values.reduce((a, b) => a + b, 0) / values.length

/**
 * Returns the time per round of a training loop, in which each peer calls `average` again as soon
 * as it has its result.
 */
export function roundMs(peers: number, latency: Latency, clusters: boolean): number {
  const ROUNDS = 4
  const group = new AveragingWorld(peers, 'int8', 1, { latency, clusters })
  const vector = new Float32Array(1_000).fill(1)
  const beganMs = group.world.nowMs
  let endedMs = beganMs

  for (const node of group.all) {
    const next = () => {
      endedMs = group.world.nowMs
      if (node.outcomes.length < ROUNDS) {
        group.average(node, vector, next)
      }
    }

    next()
  }

  group.world.runsUntil(
    'averaged',
    () => group.all.every(({ outcomes }) => outcomes.length === ROUNDS),
    600_000,
    20,
  )

  return (endedMs - beganMs) / ROUNDS
}

export function compareRows(seeds: number, { seed, print }: LongRunOptions): LongRunResult {
  const maps = Array.from({ length: seeds }, (_, i) =>
    measuredLatency(new Random(seed + i)),
  ).filter((map) => !!map)
  if (maps.length === 0) {
    return {
      faults: [],
      counts: { 'not run': 'the PlanetLab data is missing (see test/sim/README.md)' },
    }
  }

  for (const peers of [24, 64]) {
    const byId = maps.map((map) => roundMs(peers, map, false))
    const byLatency = maps.map((map) => roundMs(peers, map, true))
    const wins = byLatency.filter((ms, i) => ms < byId[i]!).length
    const summary = (times: number[]) =>
      `median ${Math.round(median(times))} ms, mean ${Math.round(mean(times))} ms`
    print(
      `${peers} peers: by id ${summary(byId)}; by latency ${summary(byLatency)}; faster in ${wins} of ${seeds} seeds`,
    )
    print(
      `  by id → by latency: ${byId.map((ms, i) => `${Math.round(ms)}→${Math.round(byLatency[i]!)}`).join(' ')}`,
    )
  }

  return { faults: [], counts: { seeds } }
}
