// The long run of `waypost drain`: all clients move to the second edge and back, and lose no
// message.

import { drain } from '../../../../cli/drain.ts'
import { Crowd, timesText } from '../../../core/failover/crowd.ts'
import type { LongRunResult, LongRuns } from '../../../support/long-run.ts'

const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'

async function drainAndUndo(clients: number): Promise<LongRunResult> {
  process.env.ADMIN_TOKEN = ADMIN_TOKEN
  const crowd = await Crowd.start(clients, { ADMIN_TOKEN })
  crowd.talk()

  const [away] = await Promise.all([crowd.timeToUse(crowd.second), drain(crowd.first.url, false)])
  const [back] = await Promise.all([crowd.timeToUse(crowd.first), drain(crowd.first.url, true)])
  const { faults, counts } = await crowd.finish()

  if (!Number.isFinite(away.joinedMs + away.lastMs + back.joinedMs + back.lastMs)) {
    faults.push('some clients did not move')
  }

  return { faults, counts: { ...counts, drain: timesText(away), undo: timesText(back) } }
}

export const runs: LongRuns = { drain: { size: 200, run: drainAndUndo } }
