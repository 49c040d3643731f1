// Long-running tests of the DHT's shards.

import type { LongRuns } from '../support/long-run.ts'
import { keepMany } from './fill.ts'
import { killShards } from './kills.ts'

export const runs: LongRuns = {
  /** Kills the edge while its shards split. */
  kills: { size: 200, run: (kills, options) => killShards({ ...options, kills }) },
  records: { size: 1_000_000, run: (records, { print }) => keepMany({ records, print }) },
}
