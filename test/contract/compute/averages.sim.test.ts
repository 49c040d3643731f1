// Tests what an average contains, that a diverged peer stays out of it, and that a peer hears when
// its model is replaced.

import { describe, expect, it } from 'vitest'
import type { AverageOptions } from '../../../client/features/compute/index.ts'
import { MINUTE, type Sdk, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { numbers } from '../members.ts'
import type * as Entry from './entry.ts'

type Trainer = Awaited<ReturnType<typeof addTrainer>>
/** The result of a call, or its error. */
type Outcome = number[] | Error

async function addTrainer(team: Team, name: string) {
  const sdk = team.sdk as Sdk & typeof Entry
  const tab = await team.device(name).open({ features: [], identity: undefined })
  const compute = await tab.run((waypost) => sdk.openCompute(waypost.room('lobby')).ready)

  const trainer = { tab, compute, groupSizes: [] as number[], replaced: [] as string[] }
  await tab.run(() => {
    compute.on('round', ({ peers }) => trainer.groupSizes.push(peers))
    compute.on('replaced', ({ name }) => trainer.replaced.push(name))
  })

  return trainer
}

async function startTrainers(count: number) {
  const team = await startTeam({ entries: ['test/contract/compute/entry.ts'] })
  const trainers: Trainer[] = []
  for (const index of numbers(count)) {
    trainers.push(await addTrainer(team, `trainer${index}`))
  }

  await team.until(() => trainers.every(({ compute }) => compute.peers.length === count - 1))
  return { team, trainers: trainers as [Trainer, Trainer, ...Trainer[]] }
}

/**
 * Makes the trainers call `average`, a second apart. A round does not wait for a peer that was not
 * in the last one, so list such a peer first.
 */
async function average(
  trainers: readonly Trainer[],
  vectorOf: (index: number) => number[],
  optionsOf: (index: number) => AverageOptions = () => ({}),
): Promise<Outcome[]> {
  const outcomes = new Map<number, Outcome>()
  for (const [index, { tab, compute }] of trainers.entries()) {
    const call = () => compute.average(vectorOf(index), optionsOf(index))
    tab.start(async () => {
      outcomes.set(
        index,
        await call().then(
          (mean) => [...mean],
          (error) => error,
        ),
      )
    }, index * SECOND)
  }

  await trainers[0]!.tab.device.team.until(() => outcomes.size === trainers.length)
  return trainers.map((_, index) => outcomes.get(index)!)
}

const near = (...values: number[]) => values.map((value) => expect.closeTo(value, 1))
const DIVERGED = expect.objectContaining({ code: 'diverged' })

it('gives everyone the exact mean of any finite vectors, weighted by their examples', async () => {
  const { trainers } = await startTrainers(3)
  const optionsOf = (index: number) => ({ examples: index === 0 ? 2 : 1, compress: false as const })

  const small = await average(trainers, (index) => [index, 1], optionsOf)
  const uneven = await average(trainers, (index) => [index === 2 ? 2 ** 80 : 0, 1], optionsOf)

  expect(small).toEqual(Array(3).fill([0.75, 1]))
  expect(uneven).toEqual(Array(3).fill([2 ** 78, 1]))
})

it('goes on without a peer that is late, and says how many took part', async () => {
  const { trainers } = await startTrainers(3)
  await average(trainers, () => [1])

  const outcomes = await average(trainers.slice(0, 2), (index) => [1 + index])

  expect(outcomes).toEqual([near(1.5), near(1.5)])
  expect(trainers[0].groupSizes).toEqual([3, 2])
})

describe('a diverged peer', () => {
  it.each([
    { size: 2, value: 1e6, compress: 'int8' },
    { size: 2, value: Number.NaN, compress: 'int8' },
    { size: 3, value: -Infinity, compress: false },
    { size: 4, value: 30, compress: 'top' },
  ] as const)(
    'is left out of $size peers for a value of $value, and returns (compress: $compress)',
    async ({ size, value, compress }) => {
      const { trainers } = await startTrainers(size)
      const optionsOf = (index: number) => ({ compress, examples: index === 0 ? 1_000 : 1 })
      await average(trainers, () => [2, 2], optionsOf)

      const outcomes = await average(trainers, (index) => [2, index === 0 ? value : 2], optionsOf)
      const next = await average(trainers, () => [2, 2], optionsOf)

      expect(outcomes).toEqual([DIVERGED, ...Array(size - 1).fill(near(2, 2))])
      expect(next).toEqual(Array(size).fill(near(2, 2)))
      expect(trainers[1].groupSizes).toEqual([size, size - 1, size])
      expect(trainers.flatMap(({ replaced }) => replaced)).toEqual([])
    },
  )

  it("is left out of a group's first round", async () => {
    const { trainers } = await startTrainers(2)
    expect(await average(trainers, (index) => [index === 0 ? 1e6 : 1])).toEqual([DIVERGED, near(1)])
  })

  it('does not ruin the model while the others pause, even for a newcomer', async () => {
    const { team, trainers } = await startTrainers(2)
    await average(trainers, () => [1])

    expect(await average([trainers[0]], () => [1e6])).toEqual([DIVERGED])

    await trainers[1].tab.close()
    const newcomer = await addTrainer(team, 'newcomer')
    const outcomes = await average([trainers[0], newcomer], (index) => [index === 0 ? 1e6 : 7])

    expect(outcomes).toEqual([DIVERGED, near(1)])
  })

  it('is not suspected in the only peer that changes a model of zeros', async () => {
    const { trainers } = await startTrainers(2)
    const optionsOf = (index: number) => ({ examples: index === 0 ? 1 : 99 })

    const first = await average(trainers, (index) => [index === 0 ? 100 : 0], optionsOf)
    const second = await average(trainers, (index) => [index === 0 ? 101 : 1], optionsOf)

    expect([first, second]).toEqual([Array(2).fill(near(1)), Array(2).fill(near(2))])
  })
})

describe('the `replaced` event', () => {
  const named = () => ({ name: 'model' })

  it('reaches newcomers who have started a second model, and nobody else', async () => {
    const { team, trainers } = await startTrainers(2)
    await average(trainers, () => [100], named)
    for (const { tab } of trainers) {
      tab.device.suspend()
    }

    await team.advance(2 * MINUTE)
    const newcomer = await addTrainer(team, 'newcomer')
    expect(await average([newcomer], () => [1], named)).toEqual([near(1)])

    for (const { tab } of trainers) {
      tab.device.resume()
    }

    await team.advance(MINUTE)
    const all = [...trainers, newcomer]
    for (const _ of numbers(2)) {
      await average(all, (index) => [index < 2 || newcomer.replaced.length > 0 ? 100 : 1], named)
    }

    expect(await average(all, () => [100], named)).toEqual(Array(3).fill(near(100)))
    expect(all.map(({ replaced }) => replaced)).toEqual([[], [], ['model']])
  })

  it('reaches each member of a group that has split off, when they return one by one', async () => {
    const { trainers } = await startTrainers(4)
    const [ada, bob, cy, dan] = trainers as [Trainer, Trainer, Trainer, Trainer]
    await average(trainers, () => [1], named)

    // The halves never call at the same time, so each goes on by itself.
    await average([ada, bob], () => [2], named)
    await average([cy, dan], () => [3], named)
    await average([ada, bob], () => [2], named)

    expect(await average([cy, ada, bob], (index) => [index === 0 ? 3 : 2], named)).toEqual(
      Array(3).fill(near(2)),
    )
    await average([dan, cy, ada, bob], (index) => [index === 0 ? 3 : 2], named)

    expect(trainers.map(({ replaced }) => replaced)).toEqual([[], [], ['model'], ['model']])
  })

  it('is not emitted for missed rounds, even if only a newcomer has the model by now', async () => {
    const { team, trainers } = await startTrainers(2)
    const [ada, bob] = trainers
    await average(trainers, () => [1])
    await average([ada], () => [2])

    const newcomer = await addTrainer(team, 'newcomer')
    await average([newcomer, ada], () => [2])
    await ada.tab.close()

    const outcomes = await average([bob, newcomer], (index) => [1 + index])

    expect(outcomes).toEqual([near(2), near(2)])
    expect([bob.replaced, newcomer.replaced]).toEqual([[], []])
  })
})
