// Simulates a mesh of a thousand peers. Records must be found under churn, without an edge, and
// among malicious nodes. To simulate 10,000 peers, run `npm run test:long -- mesh`. The results are
// in test/sim/README.md.

import { describe, expect, it } from 'vitest'
import { compareDistance, sharedBits } from '../../../protocol/dht/key-space.ts'
import { Random } from '../../sim/random.ts'
import { type ExperimentOptions, experiment } from './simulation/experiment.ts'
import { SCENARIOS } from './simulation/report.ts'
import { PeerSessions } from './simulation/sessions.ts'

const SMALL = { peers: 1_000, records: 60, lookups: 250, minutes: 4 } as const
const play = (seed: number | string, scenario: string, over: Partial<ExperimentOptions> = {}) =>
  experiment({ ...SCENARIOS[scenario], ...SMALL, seed, ...over })

describe('mesh of a thousand peers', () => {
  it('finds records while peers come and go', () => {
    const { ours, newestShare, meanLinks, meanCopies, successByTime } = play(1, 'churn')
    expect(ours.lookups).toBeGreaterThan(240)
    expect(ours.successShare).toBeGreaterThanOrEqual(0.99)
    expect(ours.meanHops).toBeLessThan(4)
    expect(ours.hopsMax).toBeLessThanOrEqual(10)
    expect(ours.p50Ms).toBeLessThan(600)
    expect(newestShare).toBeGreaterThan(0.9)
    expect(meanLinks).toBeLessThan(24)
    expect(meanCopies).toBeGreaterThan(15)
    expect(Math.min(...successByTime)).toBeGreaterThan(0.95)
  })

  it('finds records after the edge has failed', () => {
    const { ours, peersAtEnd } = play(2, 'edge-away', { minutes: 8 })
    expect(peersAtEnd).toBeLessThan(850)
    expect(ours.successShare).toBeGreaterThanOrEqual(0.97)
  })

  it('finds records over multiple paths when a fifth of the nodes lie, and does so more reliably than over one path', () => {
    const many = play(1, 'lies')
    expect(many.ours.successShare).toBeGreaterThanOrEqual(0.97)
    expect(many.drops.unverified).toBeGreaterThan(20)
    const one = play(1, 'lies-one-path')
    expect(one.ours.successShare).toBeLessThan(many.ours.successShare - 0.03)
  })

  it('gives the same result for the same seed, and a different result for a different seed', () => {
    const tiny = { peers: 200, records: 10, lookups: 30, minutes: 2 }
    const [first, again, other] = [
      play('a', 'drops', tiny),
      play('a', 'drops', tiny),
      play('b', 'drops', tiny),
    ]

    expect(again).toEqual(first)
    expect(other.hash).not.toBe(first.hash)
  })
})

describe('simulated sessions', () => {
  const options = {
    arrivalsMs: 3_600_000,
    maliciousShare: 0.2,
    sybilsNear: [],
    sybilsOfEach: 0,
    churn: true,
  }

  const lives = new PeerSessions(new Random('lives'), { ...options, peers: 3_000 })

  it('maintain a constant population in which a third of the peers stay for over an hour and a fifth are malicious', () => {
    const there = (ms: number) => lives.all.filter((_, peer) => lives.wasThere(peer, ms)).length
    for (const ms of [0, 600_000, 3_000_000]) {
      expect(Math.abs(there(ms) - 3_000)).toBeLessThan(200)
    }

    const stayed = lives.all.filter(
      ({ fromMs, untilMs }) => fromMs === 0 && untilMs > 3_600_000,
    ).length
    expect(Math.abs(stayed / 3_000 - 0.346)).toBeLessThan(0.03) // (1 + √5) e^-√5
    const malicious = lives.all.filter((life) => life.malicious).length / lives.all.length
    expect(Math.abs(malicious - 0.2)).toBeLessThan(0.03)
    const sessions = lives.all
      .filter(({ fromMs }) => fromMs > 0)
      .map((life) => life.untilMs - life.fromMs)
    const shorter =
      sessions.filter((ms) => ms < 12 * 60_000 * Math.LN2 ** 2).length / sessions.length
    expect(Math.abs(shorter - 0.5)).toBeLessThan(0.03)
  })

  it('can be searched by id prefix and by distance, with the same results as a full scan', () => {
    const random = new Random('places')
    for (let i = 0; i < 50; i++) {
      const place = random.bytes(32)
      const bits = random.below(10)
      const [from, to] = lives.range(place, bits)
      const sharing = lives.all.flatMap(({ node }, peer) =>
        sharedBits(node, place) >= bits ? [peer] : [],
      )
      expect(sharing).toEqual(Array.from({ length: to - from }, (_, n) => from + n))
      const all = lives.all.map((_, peer) => peer)
      all.sort((a, b) => compareDistance(lives.node(a), lives.node(b), place))
      expect(lives.nearest(place, 20, () => true)).toEqual(all.slice(0, 20))
    }
  })
})
