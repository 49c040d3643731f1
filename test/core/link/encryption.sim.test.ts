// Tests encrypted links under many network conditions. Messages on each lane arrive once and in
// order within a session. When the network recovers, both ends have a path. These tests run a
// sample of schedules, plus every schedule that has ever failed.
// `npm run test:long -- core --links` runs any number.

import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { FAILING_SEEDS, KINDS, type Kind, playSchedule } from '../../sim/kinds.ts'
import { roomsSchedule } from '../../sim/rooms-schedule.ts'
import { type ScheduleResult, schedule } from '../../sim/schedule.ts'
import { cases } from '../../support/cases.ts'

const FAILED: Record<Kind, readonly number[]> = JSON.parse(readFileSync(FAILING_SEEDS, 'utf8'))
const AGAIN = KINDS.flatMap((kind) => FAILED[kind].map((seed) => [kind, seed] as const))
const SCHEDULES = cases(120, 40)

describe('schedules that once failed', () => {
  it.each(AGAIN)('pass with kind %s and seed %i', async (kind, seed) => {
    await playSchedule(kind, seed)
  })
})

describe('encrypted links', () => {
  it(`deliver all messages in ${SCHEDULES} schedules`, { timeout: 120_000 }, async () => {
    const told: ScheduleResult[] = []
    for (let seed = 1; seed <= SCHEDULES; seed++) {
      told.push(await schedule(seed))
    }

    // Check that the schedules actually exercised the events that they are meant to cover.
    const sum = (of: (one: ScheduleResult) => number) => told.reduce((all, one) => all + of(one), 0)
    expect(sum(({ messages }) => messages)).toBeGreaterThan(20 * SCHEDULES)
    expect(sum(({ direct }) => direct)).toBeGreaterThan(SCHEDULES / 2)
    expect(sum(({ links }) => links)).toBeGreaterThan(2 * SCHEDULES)

    for (const reason of ['mac', 'unexpected', 'stale', 'replayed', 'unopened']) {
      expect(
        sum(({ drops }) => drops[reason] ?? 0),
        reason,
      ).toBeGreaterThan(0)
    }
  })

  it(`pass ${SCHEDULES} schedules with several rooms, some of which are malicious or relay nothing`, {
    timeout: 120_000,
  }, async () => {
    let messages = 0
    for (let seed = 1; seed <= SCHEDULES; seed++) {
      messages += (await roomsSchedule(seed)).messages
    }

    expect(messages).toBeGreaterThan(15 * SCHEDULES)
  })

  it('behave identically in schedules with the same seed', async () => {
    const hashes = [
      await schedule('told twice'),
      await schedule('told twice'),
      await schedule('told once'),
    ]

    const [first, second, other] = hashes.map(({ hash }) => hash)
    expect((await roomsSchedule('twice')).hash).toBe((await roomsSchedule('twice')).hash)
    expect(second).toBe(first)
    expect(other).not.toBe(first)
  })
})
