// The long runs for shared documents. docs/measurements.md has their results.

import type { LongRuns } from '../support/long-run.ts'
import { checkpointBytes } from './checkpoint-bytes.ts'
import { kills } from './kills.ts'
import { schedules } from './simulation/schedules.ts'

export const runs: LongRuns = {
  checkpoints: checkpointBytes,
  kills,
  schedules,
}
