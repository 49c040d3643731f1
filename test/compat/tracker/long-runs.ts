// The long runs for the tracker: tests with eight Trystero pages and eight WebTorrent pages, 20,000 hostile frames, and slow readers.

import { pagesRun } from '../../support/compat/pages.ts'
import { compatRuns } from '../../support/compat/shared-runs.ts'
import type { LongRuns } from '../../support/long-run.ts'
import { installWebtorrent, trystero, webtorrent, wire } from './library.ts'

export const runs: LongRuns = {
  ...compatRuns(wire, trystero),
  webtorrent: {
    size: 8,
    run(count) {
      installWebtorrent()
      return pagesRun(webtorrent, count)
    },
  },
}
