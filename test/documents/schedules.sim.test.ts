// Runs a few random schedules, plus every schedule that has ever failed.
// `npm run test:long -- documents --schedules` runs 100,000.

import { expect, it } from 'vitest'
import { playDocumentSchedule } from './simulation/schedule.ts'
import { failingSeeds } from './simulation/schedules.ts'

it('all members converge, and no saved edit is lost', async () => {
  let checkpoints = 0
  for (const seed of [...failingSeeds(), ...Array(12).keys()]) {
    checkpoints += (await playDocumentSchedule(seed)).checkpoints
  }

  expect(checkpoints).toBeGreaterThan(0)
})

it('the same seed produces the same schedule', async () => {
  expect(await playDocumentSchedule(3)).toEqual(await playDocumentSchedule(3))
})
