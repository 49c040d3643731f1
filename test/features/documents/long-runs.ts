// The long runs for shared documents. docs/measurements.md has their results.

import type { LongRuns } from '../../support/long-run.ts'
import { feeds } from './measurements/feed-cost.ts'
import { acl, opening, trace } from './measurements/history-cost.ts'
import { kills } from './measurements/kills.ts'
import { typists } from './measurements/typists.ts'
import { schedules } from './schedules/schedules.ts'

export const runs: LongRuns = {
  kills,
  opening,
  acl,
  schedules,
  typists,
  trace,
  feeds,
}
