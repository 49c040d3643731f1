// The kinds of random schedules. The same seed gives the same schedule.

import { runSchedule } from '../core/streams/schedule.ts'
import { roomsSchedule } from './rooms-schedule.ts'
import { schedule } from './schedule.ts'

/**
 * `links` tests encrypted links in one room while faults are injected, `rooms` tests encrypted
 * links in several rooms, and `streams` tests streams over links.
 */
export const KINDS = ['links', 'rooms', 'streams'] as const
export type Kind = (typeof KINDS)[number]

export const FAILING_SEEDS = new URL('failing-seeds.json', import.meta.url)

/** Runs one schedule of the given kind. Rejects if a check fails. */
export async function playSchedule(kind: Kind, seed: number): Promise<void> {
  if (kind === 'links') {
    await schedule(seed)
  } else if (kind === 'rooms') {
    await roomsSchedule(seed)
  } else {
    runSchedule(seed)
  }
}
