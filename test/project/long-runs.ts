// Runs all budget tests, including the slow ones that `npm test` skips, and follows the tutorial in a browser.

import { spawnSync } from 'node:child_process'
import { root } from '../../scripts/paths.ts'
import type { LongRuns } from '../support/long-run.ts'

export const runs: LongRuns = {
  budgets: {
    run() {
      const args = ['node_modules/vitest/vitest.mjs', 'run', 'test/project/budgets.client.test.ts']
      const { status, error } = spawnSync(process.execPath, args, { cwd: root, stdio: 'inherit' })
      if (error) throw error
      return { faults: status === 0 ? [] : ['A budget test failed.'], counts: {} }
    },
  },
  tutorial: {
    async run() {
      const { followTutorial } = await import('./follow-tutorial.ts')
      await followTutorial()
      return { faults: [], counts: {} }
    },
  },
}
