// Tests how a network's health, its history and its histogram of round-trip times are computed.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  computeHealth,
  type Evidence,
  evaluateHealth,
} from '../../../protocol/features/monitoring/health.ts'
import { addRoundTrip, readPercentile } from '../../../protocol/features/monitoring/metrics.ts'
import { summaryOf } from './summaries.ts'

const GOOD: Evidence = {
  expectsReports: true,
  hasPeers: true,
  delivered: 1_000,
  failed: 0,
  medianRttMs: 40,
  p95RttMs: 200,
}

describe('health of a network', () => {
  it.each([
    ['healthy', { delivered: 950, failed: 50 }],
    ['degraded', { delivered: 949, failed: 51 }],
    ['healthy', { medianRttMs: 300, p95RttMs: 1_500 }],
    ['degraded', { medianRttMs: 301 }],
    ['degraded', { p95RttMs: 1_501 }],
    ['degraded', { delivered: 1, failed: 99, medianRttMs: 5_000 }], // Peers can lie.
    ['healthy', { delivered: 0, failed: 19 }], // These are too few messages to evaluate.
    ['degraded', { delivered: 0, failed: 20 }],
    ['healthy', { medianRttMs: null, p95RttMs: null }],
    ['healthy', { hasPeers: false, delivered: 0, failed: 100 }],
    ['unknown', { expectsReports: false, hasPeers: false }],
  ] as const)('network health: is %s with %o', (status, evidence) => {
    const health = evaluateHealth({ ...GOOD, ...evidence })
    expect(health.status).toBe(status)

    for (const reason of health.reasons) {
      expect(reason).toMatch(/^[A-Z0-9].*\.$/)
    }

    expect(health.reasons.length).toBeGreaterThan(0)
  })

  it('does not round 99.99 % up to 100 %', () => {
    expect(evaluateHealth({ ...GOOD, delivered: 9_999, failed: 1 }).reasons[0]).toBe(
      '99.9 % of the 10000 messages that peers reported were delivered.',
    )
  })
})

it('estimates round-trip percentiles to within 20 %', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 3, max: 4_000 }), (ms) => {
      const metrics = {}
      for (const each of [0, ms, 9_000]) {
        addRoundTrip(metrics, 'linkRtt', 'oc/oc', each)
      }

      expect(Math.abs(Number(readPercentile(metrics, 'linkRtt', 0.5).ms) / ms - 1)).toBeLessThan(
        0.2,
      )
    }),
  )

  expect(readPercentile({}, 'linkRtt', 0.5).ms).toBe(null)
})

const MINUTE_MS = 60_000
const EMPTY = { rooms: [], roomSum: {}, mailboxSum: {}, shardSum: {}, minutes: [] }

it('network health: counts a peer that is in several rooms once, using whichever region is known', () => {
  const rooms = [
    summaryOf({ members: [1, 2, 3], regions: ['wnam', 'enam'] }),
    summaryOf({ members: [3, 4, 1], regions: ['weur'] }),
  ]
  const { peers, regions } = computeHealth({ ...EMPTY, rooms }, MINUTE_MS, 0)
  expect([peers, regions]).toEqual([4, { wnam: 1, enam: 1, weur: 1, unknown: 1 }])
})

it('averages counts over the period, and takes the gauges of each minute from the next sample', () => {
  const minutes = [0, 3].map((minute) => {
    return { atMs: minute * MINUTE_MS, counts: { messages: 30 }, gauges: { size: 2, sources: 1 } }
  })
  const { history } = computeHealth({ ...EMPTY, minutes }, 3 * MINUTE_MS, 24 * MINUTE_MS)
  expect(history.slice(0, 7).map(({ messages }) => messages)).toEqual([10, 10, 10, 10, 10, 10, 0])
  expect(history.map(({ peers }) => peers)).toEqual([2, 2, 2, ...Array(22).fill(0)])
})
