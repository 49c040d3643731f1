// Tests the job machine with simulated workers that are slow, silent, broken or malicious.

import { expect, it } from 'vitest'
import { MachineRunner } from '../../../client/core/base/machine-runner.ts'
import type { Frame } from '../../../protocol/features/compute/frames.ts'
import { Job } from '../../../protocol/features/compute/tasks/machine.ts'
import type { JobEffect } from '../../../protocol/features/compute/tasks/types.ts'
import { World } from '../../sim/simulator.ts'

/**
 * Returns a task's result, or the way in which the worker fails. The correct result is
 * `index % 100`.
 */
type Behaviour = (index: number) => number | 'threw' | 'declined' | 'silent' | 'stalls'

const honest: Behaviour = (index) => index % 100
const liar: Behaviour = () => 255

/** Each peer has one worker. The peer 'self' runs the job. */
function run(
  peers: Record<string, Behaviour>,
  { count = 100, copies = 2, taskMs = (_: string): number => 50, leaves = '' } = {},
) {
  const world = new World(1)
  const results = new Map<number, number>()
  const assigned = new Map<string, number>()
  const freeAtMs = new Map<string, number>()
  const distrusted: string[] = []
  let end: JobEffect | undefined
  const work = (from: string, index: number) => {
    assigned.set(from, (assigned.get(from) ?? 0) + 1)
    const outcome = peers[from]!(index)
    const say = (frame: Frame<'result' | 'heartbeat'>) => () =>
      runner.dispatch({ kind: 'frame', from, frame })

    if (outcome === 'stalls') {
      for (let ms = 0; ms < 100_000; ms += 2_000) {
        world.after(ms, say({ kind: 'heartbeat' }))
      }
    }

    if (outcome === 'silent' || outcome === 'stalls') {
      return
    }

    freeAtMs.set(from, Math.max(world.nowMs + 10, freeAtMs.get(from) ?? 0) + taskMs(from))
    const [status, value] =
      typeof outcome === 'number' ? (['done', outcome] as const) : [outcome, 0]
    world.at(
      freeAtMs.get(from)! + 10,
      say({ kind: 'result', job: 0, index, status, data: Uint8Array.of(value) }),
    )
  }

  const perform = (effect: JobEffect) => {
    if (effect.kind === 'assign') {
      work(effect.peer, effect.index)
    } else if (effect.kind === 'accept') {
      results.set(effect.index, effect.data[0]!)
    } else if (effect.kind === 'revoke') {
      results.delete(effect.index)
    } else if (effect.kind === 'distrust') {
      distrusted.push(effect.peer)
    } else {
      end = effect
    }
  }

  const job = new Job({ self: 'self', taskIndexes: [...Array(count).keys()], copies })
  const runner = new MachineRunner(job, perform, {
    nowMs: () => world.nowMs,
    setAlarm: (atMs, ring) => world.at(atMs, ring),
  })
  const present = (names: string[]) =>
    runner.dispatch({ kind: 'peers', workers: new Map(names.map((name) => [name, 1])) })
  present(Object.keys(peers))
  world.after(200, () => present(Object.keys(peers).filter((name) => name !== leaves)))
  const ms = world.runsUntil('ended', () => end !== undefined, 90_000, 10)
  const right = [...results].filter(([index, value]) => value === index % 100).length

  return { end, ms, right, assigned: Object.fromEntries(assigned), distrusted }
}

const crowd = (count: number) =>
  Object.fromEntries(Array.from({ length: count }, (_, i) => [`peer ${i}`, honest]))

it('finishes a job on eight peers almost eight times as fast as on one', () => {
  const { ms, right } = run({ self: honest, ...crowd(7) }, { count: 1_000, copies: 1 })
  expect(right).toBe(1_000)
  expect(ms).toBeLessThan(1.02 * 6_250)
})

it('gives a fast peer more tasks than a slow one', () => {
  const { assigned } = run(
    { fast: honest, slow: honest },
    { copies: 1, taskMs: (peer) => (peer === 'fast' ? 50 : 200) },
  )
  expect(assigned.fast).toBeGreaterThan(3 * assigned.slow!)
})

it.each(['silent', 'stalls'] as const)(
  'duplicates the tasks of a peer that never returns them (%s)',
  (fault) => {
    expect(run({ self: honest, bad: () => fault }, { copies: 1 })).toMatchObject({
      right: 100,
      assigned: { bad: 2 },
    })
  },
)

it('immediately reassigns the tasks of a peer that leaves', () => {
  const { right, ms } = run(
    { other: honest, gone: () => 'silent' },
    { count: 4, copies: 1, leaves: 'gone' },
  )
  expect(right).toBe(4)
  expect(ms).toBeLessThan(350)
})

it('catches a peer that returns wrong results, and gives it no more tasks', () => {
  const { right, distrusted, assigned } = run({ self: honest, liar, ...crowd(3) })
  expect({ right, distrusted }).toEqual({ right: 100, distrusted: ['liar'] })
  expect(assigned.liar).toBeLessThan(10)
})

it('recomputes the results that two cheating peers agreed on as soon as either of them is caught', () => {
  const taskMs = (peer: string) => (peer === 'two' ? 70 : 50)
  const { right, distrusted } = run({ self: honest, one: liar, two: liar, ...crowd(2) }, { taskMs })
  expect(right).toBe(100)
  expect(distrusted.toSorted()).toEqual(['one', 'two'])
})

it('lets a third peer settle conflicting results if the peer that runs the job has no worker', () => {
  expect(run({ liar, ...crowd(2) })).toMatchObject({ right: 100, distrusted: ['liar'] })
  expect(run({ liar, ...crowd(1) }).end).toMatchObject({ kind: 'reject', why: 'disputed' })
})

it('does not treat differing results as cheating when copies is 1', () => {
  let calls = 0
  const random = () => calls++ % 256
  const { end, distrusted } = run(
    { self: random, slow: random },
    { copies: 1, taskMs: (peer) => (peer === 'slow' ? 3_000 : 50) },
  )
  expect({ end, distrusted }).toEqual({ end: { kind: 'resolve' }, distrusted: [] })
})

it('fails the job if a task throws on two peers, or on the only peer available', () => {
  const throws: Behaviour = (index) => (index === 7 ? 'threw' : index)
  for (const peers of [
    { self: throws },
    { one: throws, two: throws },
    { self: throws, one: throws, two: throws },
  ]) {
    expect(run(peers).end).toMatchObject({ kind: 'reject', why: 'threw', index: 7 })
  }
})

it('finishes a job on the local worker if all other peers throw or decline its tasks', () => {
  expect(
    run({ self: honest, one: () => 'threw', two: () => 'threw', three: () => 'declined' }).right,
  ).toBe(100)
})

it('rejects a job after 10 s if there are fewer peers than the requested number of copies', () => {
  const { end, ms } = run({ only: honest }, { count: 1 })
  expect(end).toMatchObject({ kind: 'reject', why: 'too-few-peers' })
  expect(ms).toBeCloseTo(10_000, -3)
})
