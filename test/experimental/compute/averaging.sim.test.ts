// Tests rounds of averaging between simulated peers, using the real machines and frames.

import { expect, it } from 'vitest'
import { Random } from '../../sim/random.ts'
import { distinct, randomVector, roundsToLearn, withLosses } from './scenarios.ts'
import { AveragingWorld, type Outcome } from './world.ts'

const filled = (value: number, length = 100) => new Float32Array(length).fill(value)
const sizes = (outcomes: readonly Outcome[]) => outcomes.map(({ peerCount }) => peerCount)
const farthest = ({ vector }: Outcome, value: number) =>
  Math.max(...vector.map((each) => Math.abs(each - value)))

it.each([1, 2, 3, 16, 17, 23, 64])('gives all %i peers the same exact mean', (size) => {
  const outcomes = new AveragingWorld(size, false).round((_, i) => [i, 2 * i, -1])
  expect(sizes(outcomes)).toEqual(Array(size).fill(size))
  expect(distinct(outcomes)).toBe(1)
  expect([...outcomes[0]!.vector]).toEqual(
    [(size - 1) / 2, size - 1, -1].map((mean) => expect.closeTo(mean, 3)),
  )
})

it('computes an exact mean of whole vectors even if the coordinator names a base', () => {
  const sim = new AveragingWorld(2, false)
  sim.all[0]!.tamper = (frame) => (frame.kind === 'group' ? { ...frame, baseHash: 'any' } : frame)

  const outcomes = sim.round((_, i) => [i + 1])

  expect(outcomes.map(({ vector }) => [...vector])).toEqual([[1.5], [1.5]])
})

it('uses the ring schedule when that avoids relayed links, and finishes sooner than a butterfly schedule with relayed links', () => {
  const run = (relayed: readonly string[]) => {
    const sim = new AveragingWorld(4, false)
    for (const pair of relayed) {
      sim.relayed.add(pair)
    }

    return sim.round((_, i) => filled(i, 250_000))
  }

  const [ring, butterfly] = [run(['a n2', 'n3 n4']), run(['a n2', 'a n3'])]
  expect([ring[0]?.schedule, butterfly[0]?.schedule, run([])[0]?.schedule]).toEqual([
    'ring',
    'butterfly',
    'butterfly',
  ])

  expect(distinct(ring)).toBe(1)
  expect(new Set(ring[0]?.vector)).toEqual(new Set([1.5]))
  expect(ring[0]!.durationMs).toBeLessThan(butterfly[0]!.durationMs)
})

it.each([
  [false, 1.02],
  ['int8', 0.26],
  ['top', 0.021],
] as const)(
  'with compress set to %s, sends at most %f times as many bytes as a plain ring all-reduce',
  (compress, goal) => {
    const sim = new AveragingWorld(4, compress)
    const random = new Random(1)
    sim.round(() => filled(0, 100_000))
    const before = sim.all[1]!.sentBytes
    expect(distinct(sim.round(() => randomVector(random, 100_000)))).toBe(1)
    expect((sim.all[1]!.sentBytes - before) / (1.5 * 400_000)).toBeLessThanOrEqual(goal)
  },
)

it('sends the values that `top` compression omits in later rounds', () => {
  const sim = new AveragingWorld(6, 'top')
  const vectors = sim.all.map((_, i) => randomVector(new Random(i), 96))
  sim.round(() => filled(0, 96))
  let [outcome] = sim.round((_, i) => vectors[i]!)
  const error = () =>
    Math.max(
      ...outcome!.vector.map((value, i) =>
        Math.abs(value - vectors.reduce((sum, each) => sum + each[i]!, 0) / 6),
      ),
    )

  expect(error()).toBeGreaterThan(0.1)

  for (let round = 0; round < 50; round++) {
    ;[outcome] = sim.round(() => outcome!.vector)
  }

  expect(error()).toBeLessThan(0.02)
})

it('carries a segment over to the next round if its owner did not receive it', () => {
  const sim = new AveragingWorld(2, 'int8')
  sim.round(() => filled(0))
  sim.all[1]!.tamper = (frame) => (frame.kind === 'values' && frame.step === 0 ? undefined : frame)
  const [first] = sim.round((_, i) => filled(2 * i))
  expect(farthest(first!, 1)).toBe(1)
  sim.all[1]!.tamper = undefined
  expect(farthest(sim.round(() => first!.vector)[0]!, 1)).toBeLessThan(0.01)
})

it('gives a new peer the previous average, and ignores its first vector', () => {
  const sim = new AveragingWorld(3, 'int8')
  sim.round(() => filled(5))
  const newcomer = sim.add()
  sim.average(newcomer, filled(-1_000))
  sim.world.runs(500)
  const [outcome] = sim.round(() => filled(6), sim.all.slice(0, 3))
  sim.world.runs(2_000)
  expect(newcomer.outcomes).toMatchObject([
    { roundNumber: 2, peerCount: 4, vector: outcome!.vector },
  ])
  expect(farthest(outcome!, 6)).toBeLessThan(0.01)
})

it('makes a new peer reject a forged average and load it from another peer', () => {
  const sim = new AveragingWorld(3, 'int8')
  sim.round(() => filled(5))
  let forged = 0

  for (const node of sim.all) {
    node.tamper = (frame) =>
      frame.kind === 'baseData' && forged++ === 0 ? { ...frame, data: new Uint8Array(400) } : frame
  }

  const newcomer = sim.add()
  sim.average(newcomer, filled(0))
  sim.world.runs(500)
  sim.round(() => filled(5), sim.all.slice(0, 3))
  sim.world.runs(2_000)
  expect(forged).toBe(2)
  expect(farthest(newcomer.outcomes[0]!, 5)).toBeLessThan(0.01)
})

it('repeats an exact round without a peer that died during it', () => {
  const sim = new AveragingWorld(4, false)
  const victim = sim.all[3]!
  victim.tamper = (frame) => (frame.kind === 'values' ? void sim.kill(victim) : frame)
  const outcomes = sim.round((_, i) => filled(i))
  expect(sizes(outcomes)).toEqual([3, 3, 3])
  expect(outcomes.map((outcome) => farthest(outcome, 1))).toEqual([0, 0, 0])
})

it('keeps an exact round waiting on a slow connection for as long as data arrives', () => {
  const sim = new AveragingWorld(2, false)
  sim.all[1]!.uplinkFreeAtMs = sim.world.nowMs + 100_000

  for (let ms = 0; ms < 100_000; ms += 5_000) {
    sim.world.after(ms, () => {
      sim.progressAtMs = sim.world.nowMs
    })
  }

  expect(sim.round((_, i) => filled(i))).toMatchObject([{ peerCount: 2 }, { peerCount: 2 }])
})

it("keeps the previous average for a silent owner's segment, after waiting about a second", () => {
  const sim = new AveragingWorld(4, 'int8')
  sim.round(() => filled(0))
  sim.all[3]!.tamper = (frame) => (frame.kind === 'values' ? undefined : frame)
  const outcomes = sim.round(() => filled(1)).slice(0, 3)
  expect(distinct(outcomes)).toBe(1)
  expect(outcomes[0]!.vector.filter((value) => value === 0).length).toBe(25)
  expect(outcomes[0]!.durationMs).toBeLessThan(1_800)
})

it("makes a row's extra member wait for an owner that has waited for its column", () => {
  const sim = new AveragingWorld(17, 'int8')
  sim.round(() => filled(0))

  // The second member of the group is in the second row, and the first row has the extra member.
  let silentInColumn: string | undefined
  for (const node of sim.all) {
    node.tamper = (frame) => {
      if (frame.kind === 'group') {
        silentInColumn = frame.members[1]?.peer
      }

      const isLost = frame.kind === 'values' && frame.step === 1 && node.name === silentInColumn
      return isLost ? undefined : frame
    }
  }

  const errors = sim.round(() => filled(1)).map((outcome) => farthest(outcome, 1))
  expect(Math.max(...errors)).toBeLessThan(0.01)
})

it('replaces a silent coordinator after 2 s with the peer whose id is next closest to the tag', () => {
  const sim = new AveragingWorld(4, 'int8')
  sim.round(() => filled(0))
  sim.kill(sim.all[0]!, 600_000)
  const [first, second] = [sim.round(() => filled(1)), sim.round(() => filled(2))]
  expect(sizes(first)).toEqual([3, 3, 3])
  expect(first[0]!.durationMs).toBeLessThan(3_000)
  expect(second[0]!.durationMs).toBeLessThan(1_000)
})

it('lets peers form their own group if a coordinator keeps them waiting', () => {
  const sim = new AveragingWorld(3, 'int8')
  const coordinator = sim.all[0]!
  sim.average(coordinator, filled(0))
  coordinator.tamper = (frame) => (frame.kind === 'group' ? undefined : frame)

  for (let atMs = 0; atMs < 60_000; atMs += 500) {
    sim.world.after(atMs, () => {
      for (const { runner } of sim.all.slice(1)) {
        runner.dispatch({ kind: 'frame', from: 'a', frame: { kind: 'coordinatorAlive', tag: 'a' } })
      }
    })
  }

  const outcomes = sim.round(() => filled(1), sim.all.slice(1))
  expect(sizes(outcomes)).toEqual([2, 2])
  expect(outcomes[0]!.durationMs).toBeLessThan(15_000)
})

it('starts a round 2 s after half of the peers are ready, or after 10 s if fewer than half are ready', () => {
  const sim = new AveragingWorld(6, 'int8')
  sim.round(() => filled(0))
  expect(sim.round(() => filled(1), sim.all.slice(0, 3))[0]!.durationMs).toBeCloseTo(2_400, -3)
  expect(sim.round(() => filled(1), sim.all.slice(0, 1))[0]!.durationMs).toBeCloseTo(10_000, -3)
})

it('trains to 99% accuracy although two of eight peers are malicious, whereas a plain mean fails to', () => {
  expect(roundsToLearn('int8', 2, 1)).toBeLessThanOrEqual(30)
  expect(roundsToLearn(false, 2, 1, 15)).toBeUndefined()
})

it('converges to identical bytes on all peers after frames are lost and peers are killed', () => {
  expect(withLosses(1, 250).faults).toEqual([])
})
