// Tests links between real browsers behind emulated NATs. README.md lists what these runs need.

import type { LongRun, LongRuns } from '../support/long-run.ts'
import { diagnoses } from './doctor.ts'
import { failover } from './failover.ts'
import { Lab, missing } from './lab.ts'
import { neighbours, pairs, TYPES } from './pairs.ts'
import { PRIORITY_NATS, priorities } from './priorities.ts'
import { LAB_TURN, throughTurn, UNREACHABLE } from './turn.ts'

type Work = (lab: Lab, print: (line: string) => void, isBrief: boolean) => Promise<string[]>

/** `nats` lists the clients and the type of NAT that each is behind. */
export const behind = (
  nats: readonly string[],
  work: Work,
  vars: Readonly<Record<string, string>> = {},
): LongRun => ({
  findObstacle: missing,
  async run(_size, { print, isBrief = false }) {
    const lab = await Lab.up(nats, vars)
    try {
      return { faults: await work(lab, print, isBrief), counts: {} }
    } finally {
      await lab.down()
    }
  },
})

export const runs: LongRuns = {
  pairs: behind(
    TYPES.flatMap((type) => [`${type}-a=${type}`, `${type}-b=${type}`]),
    pairs,
  ),
  lan: behind([], neighbours),
  failover: behind([], failover),
  priorities: behind(PRIORITY_NATS, priorities),
  doctor: behind(
    TYPES.map((type) => `${type}-a=${type}`),
    diagnoses,
    LAB_TURN,
  ),
  turn: behind(UNREACHABLE, throughTurn, LAB_TURN),
}
