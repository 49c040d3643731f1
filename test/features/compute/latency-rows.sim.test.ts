// With `clusters`, a large group puts nearby peers in the same row of its grid.

import { expect, it } from 'vitest'
import type { Latency } from '../../sim/latency.ts'
import { AveragingWorld } from './world.ts'

/** Four sites of five peers each, with 5 ms inside a site and 100 ms between sites. */
const siteOf = (name: string) => Math.floor(((Number(name.slice(1)) || 1) - 1) / 5)
const latency = (a: string, b: string) => (siteOf(a) === siteOf(b) ? 5 : 100)

/**
 * Returns the time per round of a training loop, in which each peer calls `average` again as soon
 * as it has its result.
 */
function roundMs(peers: number, latency: Latency, clusters: boolean): number {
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

it('crosses between sites in only one of the three steps when the sites fit the rows', () => {
  expect(roundMs(20, latency, false) - roundMs(20, latency, true)).toBeGreaterThan(150)
})

it('still computes the exact mean of all peers when the rows are uneven', () => {
  const outcomes = new AveragingWorld(23, false, 1, { latency, clusters: true }).round((_, i) =>
    Array(50).fill(i),
  )
  expect(outcomes).toHaveLength(23)

  for (const { vector } of outcomes) {
    for (const value of vector) {
      expect(value).toBeCloseTo(11, 4)
    }
  }
})
