// Tests rounds of averaging between simulated peers, using the real machines and frames.

import { expect, it } from 'vitest'
import { Random } from '../../sim/random.ts'
import { trainClassifier } from './classifier.ts'
import { distinct, randomVector, withLosses } from './scenarios.ts'
import { AveragingWorld, type Node, type Outcome } from './world.ts'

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
  sim.all[0]!.examples = 5
  const vectors = sim.all.map((_, i) => randomVector(new Random(i), 96))
  sim.round(() => filled(0, 96))
  let [outcome] = sim.round((_, i) => vectors[i]!)
  const error = () =>
    Math.max(
      ...outcome!.vector.map((value, i) =>
        Math.abs(value - vectors.reduce((sum, each) => sum + each[i]!, 4 * vectors[0]![i]!) / 10),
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

it.each([
  { veterans: 1, newcomers: 1, areFrozen: false },
  { veterans: 1, newcomers: 2, areFrozen: false },
  { veterans: 4, newcomers: 2, areFrozen: false },
  { veterans: 4, newcomers: 1, areFrozen: true },
])(
  'keeps the model of $veterans peers when $newcomers join during their pause (frozen: $areFrozen)',
  ({ veterans, newcomers, areFrozen }) => {
    const sim = new AveragingWorld(veterans, 'int8')
    const modelOf = ({ outcomes }: Node) => outcomes.at(-1)?.vector ?? filled(0)
    sim.round(() => filled(100))

    const pausing = sim.all
    const pauseMs = 120_000
    for (const node of areFrozen ? pausing : []) {
      node.busyUntilMs = sim.world.nowMs + pauseMs
    }

    const joining = Array.from({ length: newcomers }, () => sim.add())
    for (let round = 0; round < 10; round++) {
      sim.round(modelOf, joining)
    }

    // The veterans return one at a time, so they are never in the majority at first.
    sim.world.runs(pauseMs)
    for (const [index, veteran] of pausing.entries()) {
      sim.average(veteran, modelOf(veteran))
      sim.world.runs(500)
      sim.round(modelOf, [...joining, ...pausing.slice(0, index)])
      sim.world.runs(2_000)
    }

    for (const { outcomes } of sim.all) {
      expect(farthest(outcomes.at(-1)!, 100)).toBeLessThan(0.01)
    }
  },
)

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

it.each([
  ['an exact', false],
  ['the first compressed', 'int8'],
] as const)('repeats %s round without a peer that died during it', (_, compress) => {
  const sim = new AveragingWorld(4, compress)
  const victim = sim.all[3]!
  victim.tamper = (frame) => (frame.kind === 'values' ? void sim.kill(victim) : frame)
  const outcomes = sim.round((_, i) => filled(i))
  expect(sizes(outcomes)).toEqual([3, 3, 3])
  expect(outcomes.map((outcome) => farthest(outcome, 1))).toEqual(
    Array(3).fill(expect.closeTo(0, 6)),
  )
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

it('replaces a silent coordinator after the wait with the peer whose id is next closest to the tag', () => {
  const sim = new AveragingWorld(4, 'int8')
  sim.round(() => filled(0))
  sim.kill(sim.all[0]!, 600_000)
  const [first, second] = [sim.round(() => filled(1)), sim.round(() => filled(2))]
  expect(sizes(first)).toEqual([3, 3, 3])
  expect(first[0]!.durationMs).toBeLessThan(13_000)
  expect(second[0]!.durationMs).toBeLessThan(1_000)
})

it('lets peers form their own group if a coordinator keeps them waiting', () => {
  const sim = new AveragingWorld(3, 'int8')
  const coordinator = sim.all[0]!
  sim.average(coordinator, filled(0))
  coordinator.tamper = (frame) => (frame.kind === 'group' ? undefined : frame)

  const outcomes = sim.round(() => filled(1), sim.all.slice(1))
  expect(sizes(outcomes)).toEqual([2, 2])
  expect(outcomes[0]!.durationMs).toBeLessThan(15_000)
})

it('waits only once for peers that have stopped averaging', () => {
  const sim = new AveragingWorld(6, 'int8')
  const durationMs = () => sim.round(() => filled(1), sim.all.slice(0, 3))[0]!.durationMs
  sim.round(() => filled(0))

  expect(durationMs()).toBeCloseTo(10_400, -3)
  expect(durationMs()).toBeLessThan(1_000)
})

// The first peer is the coordinator.
it.each([
  { seconds: [3, 3, 7, 11] },
  { seconds: [11, 7, 3, 3] },
  { seconds: [70, 30, 110, 30], waitMs: 120_000 },
])(
  'lets peers meet in every round if training blocks them for $seconds s',
  ({ seconds, waitMs }) => {
    const sim = new AveragingWorld(4, 'int8')
    sim.waitMs = waitMs ?? sim.waitMs
    const train = (node: Node, stepMs: number) => {
      node.busyUntilMs = sim.world.nowMs + stepMs
      sim.world.after(stepMs, () => sim.average(node, filled(1), () => train(node, stepMs)))
    }

    for (const [i, node] of sim.all.entries()) {
      train(node, 1_000 * seconds[i]!)
    }

    const { outcomes } = sim.all[1]!
    sim.world.runsUntil('trained', () => outcomes.length >= 13, 3_600_000)
    expect(sizes(outcomes)).toEqual(Array(13).fill(4))
  },
)

it.each([
  ['a butterfly', 4, 'int8'],
  ['a grid', 19, 'int8'],
  ['a ring', 4, false],
] as const)('weights each peer by its examples in %s', (shape, size, compress) => {
  const sim = new AveragingWorld(size, compress)
  const isRing = shape === 'a ring'
  sim.relayed.add('a n2')
  sim.all[1]!.examples = 101 - size

  const [outcome] = sim.round((_, i) => filled(i === 1 ? 100 : 0, isRing ? 250_000 : 100))

  expect(outcome!.schedule).toBe(isRing ? 'ring' : 'butterfly')
  expect(outcome!.vector.every((value) => Math.abs(value - (101 - size)) < 0.01)).toBe(true)
})

it.each([
  ['each peer has other classes', ['012', '34', '567', '89']],
  ['only one peer has two of the classes', ['0123', '0123', '0123', '45']],
])('trains to within two points of the exact mean if %s', (_, labels) => {
  const classes = labels.map((digits) => [...digits].map(Number))
  const exactPercent = trainClassifier(classes, false)

  expect(exactPercent).toBeGreaterThan(85)
  expect(trainClassifier(classes, 'int8')).toBeGreaterThan(exactPercent - 2)
})

it('keeps the whole change of a peer that learns a thousand times more than the others', () => {
  const sim = new AveragingWorld(4, 'int8')
  sim.round(() => filled(1))
  const [outcome] = sim.round((_, i) => filled(i === 2 ? 2 : 1.001))
  expect(farthest(outcome!, 1.25)).toBeLessThan(0.01)
})

it("ignores a newcomer's huge first vector, and refuses its second", () => {
  const sim = new AveragingWorld(1, 'int8')
  sim.round(() => filled(1))
  const newcomer = sim.add()
  sim.average(newcomer, filled(1e9))
  sim.world.runs(500)
  sim.round(() => filled(1), sim.all.slice(0, 1))
  sim.world.runs(2_000)
  expect(farthest(newcomer.outcomes[0]!, 1)).toBeLessThan(0.01)

  // That vector has not raised the limit for its next one.
  sim.round((node) => filled(node === newcomer ? 1e9 : 1))
  expect(newcomer.failure?.kind).toBe('diverged')
})

it('keeps a change that only one peer has made, in one corner of the vector', () => {
  const sim = new AveragingWorld(4, 'int8')
  sim.round(() => filled(0))
  const [outcome] = sim.round((_, i) => filled(0).fill(i === 2 ? 8 : 0, 0, 1))
  expect(outcome!.vector[0]).toBeCloseTo(2)
})

it.each([0, 3])(
  'loses at most the change of peer %i if it is killed in the middle of a round',
  (index) => {
    const sim = new AveragingWorld(4, 'int8')
    const victim = sim.all[index]!
    sim.round(() => filled(5))
    victim.tamper = (frame) => (frame.kind === 'values' ? void sim.kill(victim) : frame)

    const interrupted = sim.round(() => filled(6))
    const next = sim.round((_, i) => interrupted[i]!.vector)

    expect(sizes(next)).toEqual([3, 3, 3])
    expect(distinct(next)).toBe(1)
    expect(farthest(next[0]!, 6)).toBeLessThan(1 / 4 + 0.01)
  },
)

it.each([0, 3])(
  'refuses a vector of the wrong length from peer %i, until that is fixed',
  (index) => {
    const sim = new AveragingWorld(4, 'int8')

    for (const value of [1, 2]) {
      const others = sim.round((_, i) => (i === index ? filled(50, 99) : filled(value)))
      expect(sim.all[index]!.failure).toEqual({ kind: 'wrongLength', length: 99, groupLength: 100 })
      expect(others.map((outcome) => farthest(outcome, value))).toEqual(
        Array(3).fill(expect.closeTo(0)),
      )
    }

    sim.average(sim.all[index]!, filled(2))
    sim.world.runs(500)
    expect(sizes(sim.round(() => filled(2), sim.all.toSpliced(index, 1)))).toEqual([4, 4, 4])
  },
)

it('refuses a newcomer with the wrong length, even if it has become the coordinator', () => {
  const sim = new AveragingWorld(2, 'int8')
  const [newcomer, trainer] = sim.all as [Node, Node]
  trainer.runner.dispatch({ kind: 'peer', peer: newcomer.name, isPresent: false })
  sim.round(() => filled(1), [trainer])
  trainer.runner.dispatch({ kind: 'peer', peer: newcomer.name, isPresent: true })

  sim.round((node) => filled(1, node === newcomer ? 99 : 100))

  expect([newcomer.failure?.kind, trainer.failure]).toEqual(['wrongLength', undefined])
})

it('lets a whole group change the length of its vector', () => {
  const sim = new AveragingWorld(3, 'int8')
  for (const length of [100, 7, 100]) {
    const [outcome] = sim.round((_, i) => filled(length + i, length))
    expect(farthest(outcome!, length + 1)).toBeLessThan(0.01)
  }
})

it('converges to identical bytes on all peers after frames are lost and peers are killed', () => {
  expect(withLosses(1, 250).faults).toEqual([])
})
