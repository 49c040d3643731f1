// Runs compute with eight pages, and runs simulations that would take too long for `npm test`.

import { behind } from '../../nat/long-runs.ts'
import type { LongRun, LongRunResult, LongRuns } from '../../support/long-run.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { type Joining, mapTogether, trainTogether } from './pages.ts'
import { withLosses } from './scenarios.ts'
import { chatBesideAverages } from './slow-line.ts'

function judged(
  counts: LongRunResult['counts'],
  goals: Readonly<Record<string, boolean>>,
): LongRunResult {
  return {
    counts,
    faults: Object.keys(goals).flatMap((goal) => (goals[goal] ? [] : `missed the goal: ${goal}`)),
  }
}

function inPages(
  size: number,
  story: (browser: TestBrowser, joining: Joining, size: number) => Promise<LongRunResult>,
): LongRun {
  return {
    size,
    async run(size) {
      const [edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
      try {
        return await story(browser, { edge: edge.url, room: 'compute' }, size)
      } finally {
        await browser.close()
        await edge.stop()
      }
    },
  }
}

export const runs: LongRuns = {
  training: inPages(8, async (browser, joining, pages) => {
    const result = await trainTogether(browser, joining, pages)
    const verdict = judged(result, {
      '99 % after 30 rounds on all pages': result.lastAccuracies.every(
        (accuracy) => accuracy >= 0.99,
      ),
      'equal models': result.distinctModels === 1,
    })

    return { ...verdict, speedFaults: result.seconds <= 30 ? [] : ['training took over 30 s'] }
  }),
  tasks: inPages(1_000, async (browser, joining, tasks) => {
    const result = await mapTogether(browser, joining, 8, tasks)
    return judged(result, {
      'all results are right': result.right === tasks,
      'only the liar is accused': result.liarCaught && result.othersAccused === 0,
      'the reload loses no progress': result.shownAfterReload >= result.shownBeforeReload,
    })
  }),
  chat: behind(['ada=full-cone', 'bob=full-cone'], chatBesideAverages),
  losses: {
    size: 10_000,
    run(rounds, { seed }) {
      const { faults, ...counts } = withLosses(seed, rounds)
      return { faults, counts }
    },
  },
}
