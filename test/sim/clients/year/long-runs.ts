// A year in a team of twenty: `npm run test:long -- year`.

import type { LongRuns } from '../../../support/long-run.ts'

export const runs: LongRuns = {
  months: {
    size: 12,
    async run(months, options) {
      const { playYear } = await import('./year.ts')
      return playYear({ people: options.isBrief ? 5 : 20, months, ...options })
    },
  },
}
