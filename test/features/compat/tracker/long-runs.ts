// The long runs for the tracker: tests with eight Trystero pages and eight WebTorrent pages, 20,000
// hostile frames, and slow readers.

import { installFolder } from '../../../../scripts/install-folder.ts'
import { pagesRun } from '../../../support/compat/pages.ts'
import { compatRuns } from '../../../support/compat/shared-runs.ts'
import type { LongRuns } from '../../../support/long-run.ts'
import { trystero, WEBTORRENT_FOLDER, webtorrent, wire } from './library.ts'

export const runs: LongRuns = {
  ...compatRuns(wire, trystero),
  webtorrent: {
    size: 8,
    run(count, { isBrief }) {
      installFolder(WEBTORRENT_FOLDER)

      // After a restart, WebTorrent takes up to five minutes to reconnect.
      return pagesRun(webtorrent, count, { restarts: !isBrief })
    },
  },
}
