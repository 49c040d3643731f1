// Follows the tutorial in a browser.

import type { LongRuns } from '../support/long-run.ts'

export const runs: LongRuns = {
  tutorial: {
    async run() {
      const { followTutorial } = await import('./docs/follow-tutorial.ts')
      await followTutorial()
      return { faults: [], counts: {} }
    },
  },
}
