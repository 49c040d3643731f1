// Measures a file transfer during a game or a call on a slow link. The results are in
// docs/guides/bandwidth.md.

import { behind } from '../../nat/long-runs.ts'
import type { LongRuns } from '../../support/long-run.ts'
import { besideFile, missingForSlowLine, SLOW_LINE_NATS } from './bandwidth/slow-line.ts'

export const runs: LongRuns = {
  game: { ...behind(SLOW_LINE_NATS, besideFile('game')), findObstacle: missingForSlowLine },
  call: { ...behind(SLOW_LINE_NATS, besideFile('call')), findObstacle: missingForSlowLine },
}
