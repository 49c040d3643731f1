// A small flood of an edge. Honest clients stay connected and get answers, and the flood is refused
// for the expected reasons. `npm run test:long -- core --flood` measures the same with 500 people
// and 5,000 hostile connections.

import { expect, it } from 'vitest'
import { flood } from './flood.ts'

it('a flooded edge serves honest clients, and refuses the flood', { tags: ['slow'] }, async () => {
  const terms = { people: 40, connections: 200, perSecond: 40, calmMs: 2_000, floodMs: 5_000 }
  const { before, during, after, hostile } = await flood(terms)
  for (const { asked, answeredShare, closed } of [before, during, after]) {
    expect(asked).toBeGreaterThan(0)
    // The fraction of requests that must be answered within five seconds, even on a slow machine.
    expect(answeredShare).toBeGreaterThan(0.9)
    expect(closed).toBe(0)
  }
  expect(after.enteredShare).toBeGreaterThan(0)
  const refused = Object.keys(hostile)
  expect(refused).toContain('forged: pass-forged')
  expect(refused.some((what) => /^passes: 4/.test(what))).toBe(true)
  expect(refused.some((what) => /^oversize: (4|too-large)/.test(what))).toBe(true)
})
