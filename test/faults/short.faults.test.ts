// The short form of the black-box checker. `npm run test:long -- faults` runs all scenarios.

import { expect, it } from 'vitest'
import { runScenario, summarize } from './run-scenario.ts'
import { SHORT_SCENARIO } from './scenarios.ts'

// A passing run takes a little over a minute. A failing one waits for convergence until its
// deadline.
it('upholds the delivery guarantees through outages, frozen and crashed clients, evictions and an edge restart', async () => {
  const { violations, counts } = await runScenario(
    'ci',
    { ...SHORT_SCENARIO, evictionsPerSecond: 5 },
    1,
  )

  expect(summarize(violations)).toEqual([])
  expect(counts.deliveries).toBeGreaterThan(100)
  expect(counts.evictions).toBeGreaterThan(0)
  expect(counts.direct).toBeGreaterThan(0)
}, 360_000)
