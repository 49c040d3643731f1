// A short run of the whole-client simulation. For a long run, use
// `npm run test:long -- core --clients 100000`.

import { expect, it } from 'vitest'
import { failingSeeds, playClients } from '../sim/clients/schedules.ts'
import { cases } from '../support/cases.ts'

async function violationsOf(seeds: readonly number[]): Promise<string[]> {
  const violations: string[] = []
  for (const seed of seeds) {
    const { violation } = await playClients(seed)
    if (violation !== undefined) {
      violations.push(`seed ${seed}: ${violation.join(': ')}`)
    }
  }

  return violations
}

const seedsFrom = (first: number, count: number) =>
  Array.from({ length: count }, (_, at) => first + at)

it('upholds the delivery guarantees in random schedules', async () => {
  expect(await violationsOf(seedsFrom(1, cases(230, 30)))).toEqual([])
})

it('upholds the delivery guarantees in the schedules that failed in the past', async () => {
  expect(await violationsOf(failingSeeds())).toEqual([])
})

it('produces the same schedule for the same seed, regardless of earlier runs', async () => {
  const traceOf = async (seed: number) => {
    const lines: string[] = []
    const { counts } = await playClients(seed, (line) => lines.push(line))
    return { lines, counts }
  }

  const first: object[] = []
  for (const seed of seedsFrom(1, cases(8, 2))) {
    first.push(await traceOf(seed))
  }

  for (const seed of seedsFrom(1, cases(8, 2)).reverse()) {
    expect(await traceOf(seed)).toEqual(first[seed - 1])
  }

  expect(first[0]).not.toEqual(first[1])
})
