// Floods an edge on a small scale. Honest clients must stay connected and get responses, and the
// hostile requests must be refused for the expected reasons. `npm run test:long -- core --flood`
// runs the same scenario with 500 honest users and 5,000 hostile connections.

import { expect, it } from 'vitest'
import { flood } from './flood.ts'

it('a flooded edge serves honest clients, and refuses the flood', async () => {
  const terms = { people: 40, connections: 200, perSecond: 40, calmMs: 2_000, floodMs: 5_000 }
  const { before, during, after, hostile } = await flood(terms)
  for (const { asked, answeredShare, closed } of [before, during, after]) {
    expect(asked).toBeGreaterThan(0)
    // Even on a slow machine, more than 90% of the requests must be answered within five seconds.
    expect(answeredShare).toBeGreaterThan(0.9)
    expect(closed).toBe(0)
  }

  expect(after.enteredShare).toBeGreaterThan(0)
  const refused = Object.keys(hostile)
  expect(refused).toContain('forged: pass-forged')
  expect(refused.some((what) => /^passes: 4/.test(what))).toBe(true)
  expect(refused.some((what) => /^oversize: (4|too-large)/.test(what))).toBe(true)
})
