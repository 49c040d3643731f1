// The short form of the simulated year. For the full one, use `npm run test:long -- year`.

import { expect, it } from 'vitest'
import { playYear } from './year.ts'

it('loses nothing and does not age during five months in a team of five', async () => {
  const { faults, counts } = await playYear({ people: 5, months: 5, seed: 1, print() {} })

  expect(faults).toEqual([])

  for (const event of [
    'mail handled',
    'mail expired',
    'incidents: lost device',
    'incidents: eviction',
  ]) {
    expect(counts[event], event).toBeGreaterThan(0)
  }
})
