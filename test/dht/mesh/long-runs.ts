// Long runs of each mesh simulator scenario, with any number of peers. test/sim/README.md has the
// results.

import type { LongRuns } from '../../support/long-run.ts'
import { runScenario, SCENARIOS } from './simulation/report.ts'

export const runs: LongRuns = Object.fromEntries(
  Object.keys(SCENARIOS).map((name) => [
    name,
    {
      size: 10_000,
      run: (peers, { seed }) => ({ faults: [], counts: runScenario(name, peers, seed) }),
    },
  ]),
)
