// The long runs for shared documents. docs/measurements.md has their results.

import type { LongRuns } from '../support/long-run.ts'
import { opening, acl, trace } from './history-cost.ts'
import { kills } from './kills.ts'
import { schedules } from './schedules.ts'
import { typists } from './typists.ts'

export const runs: LongRuns = {
  kills,
  opening,
  acl,
  schedules,
  typists,
  trace,
}
