// Simulates more rounds of averaging than `npm test` has time for.

import type { LongRuns } from '../../support/long-run.ts'
import { withLosses } from './scenarios.ts'

export const runs: LongRuns = {
  losses: {
    size: 10_000,
    run(rounds, { seed }) {
      const { faults, ...counts } = withLosses(seed, rounds)
      return { faults, counts }
    },
  },
}
