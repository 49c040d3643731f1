// Runs random schedules, plus every schedule that has ever failed.
// `npm run test:long -- documents --schedules` runs 1,000.

import { expect, it } from 'vitest'
import { cases } from '../../../support/cases.ts'
import { playDocumentSchedule } from './schedule.ts'
import { failingSeeds } from './schedules.ts'

const seeds = new Set([...failingSeeds(), ...Array(cases(100, 12)).keys()])

it.each([...seeds])('all members converge, and no saved edit is lost (seed %i)', async (seed) => {
  await playDocumentSchedule(seed)
})

it('the same seed produces the same schedule, in which the log is compacted', async () => {
  const counts = await playDocumentSchedule(3)

  expect(await playDocumentSchedule(3)).toEqual(counts)
  expect(counts.checkpoints).toBeGreaterThan(0)
})
