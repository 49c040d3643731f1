// The long runs for shared documents. docs/measurements.md has their results.

import type { LongRuns } from '../support/long-run.ts'
import { kills } from './kills.ts'
import { schedules } from './simulation/schedules.ts'
import { opening, trace } from './trace.ts'

export const runs: LongRuns = {
  kills,
  opening,
  schedules,
  trace,
}
