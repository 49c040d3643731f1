// The full-size flood that `npm run test:long -- core --flood` runs, with 500 honest users and
// 5,000 hostile connections.

import type { LongRunOptions } from '../../support/long-run.ts'
import { flood } from './flood.ts'

const TERMS = { people: 500, connections: 5_000, calmMs: 20_000, floodMs: 30_000 }
const BRIEF_TERMS = { people: 10, connections: 20, calmMs: 1_000, floodMs: 2_000 }
/**
 * Minimum success rate. It applies both to requests being answered within five seconds and to new
 * visitors joining.
 */
const SHARE_LEAST = 0.99

export async function floodAsAProgram(perSecond: number, { print, isBrief }: LongRunOptions) {
  const story = await flood({ ...(isBrief ? BRIEF_TERMS : TERMS), perSecond, print })
  const { hostile, edgeShare, before, during, after } = story
  for (const [phase, share] of Object.entries(edgeShare)) {
    print(`edge CPU usage (% of one core), ${phase}: ${share}`)
  }

  const shareLeast = isBrief ? 0 : SHARE_LEAST
  const faults = Object.entries({ before, during, after }).flatMap(([phase, tally]) => [
    ...(tally.answeredShare < shareLeast ? [`${phase}: answered ${tally.answeredShare}`] : []),
    ...(tally.enteredShare < shareLeast ? [`${phase}: entered ${tally.enteredShare}`] : []),
    ...(tally.closed > 0 ? [`${phase}: ${tally.closed} honest sockets closed`] : []),
  ])

  return { faults, counts: hostile }
}
