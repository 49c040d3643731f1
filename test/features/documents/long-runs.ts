// The long runs for shared documents. docs/measurements.md has their results.

import type { LongRuns } from '../../support/long-run.ts'
import { opening, acl, trace } from './measurements/history-cost.ts'
import { kills } from './measurements/kills.ts'
import { schedules } from './schedules/schedules.ts'
import { typists } from './measurements/typists.ts'

export const runs: LongRuns = {
  kills,
  opening,
  acl,
  schedules,
  typists,
  trace,
}
