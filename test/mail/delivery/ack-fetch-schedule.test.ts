// Tests what the outbox concludes from reading its own mailbox, when the clock changes meanwhile.

import { expect, it } from 'vitest'
import { AckFetcher } from '../../../protocol/mail/outbox/ack-fetcher.ts'

it.each([
  { clock: 'runs on', dateMs: 5_001, completeUntilMs: 5_000 },
  { clock: 'is set back', dateMs: 1_000, completeUntilMs: 0 },
])('trusts no date in the future if the clock $clock', ({ dateMs, completeUntilMs }) => {
  const schedule = new AckFetcher()

  schedule.begin(5_000)
  schedule.reset(dateMs)
  schedule.end({ isComplete: true }, 0)

  expect(schedule.completeUntilMs).toBe(completeUntilMs)
})
