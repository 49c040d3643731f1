// Tests what the outbox concludes from reading its own mailbox, when the clock changes meanwhile.

import { expect, it } from 'vitest'
import { AckFetchSchedule } from '../../../protocol/mail/outbox/machine.ts'

it.each([
  { clock: 'runs on', dateMs: 5_001, completeUntilDateMs: 5_000 },
  { clock: 'is set back', dateMs: 1_000, completeUntilDateMs: 0 },
])('trusts no date in the future if the clock $clock', ({ dateMs, completeUntilDateMs }) => {
  const schedule = new AckFetchSchedule()

  schedule.begin(5_000)
  schedule.reset(dateMs)
  schedule.end({ isComplete: true }, 0)

  expect(schedule.completeUntilDateMs).toBe(completeUntilDateMs)
})
