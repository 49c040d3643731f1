// Long runs that test Node peers behind emulated NATs, measure their throughput, and check that
// they exit. test/nat/README.md lists what the NAT runs need; `home` also needs miniupnpd.

import { join } from 'node:path'
import { missing } from '../../nat/lab.ts'
import { behind } from '../../nat/long-runs.ts'
import { TYPES } from '../../nat/pairs.ts'
import type { LongRunResult, LongRuns } from '../../support/long-run.ts'
import { Program } from '../../support/platforms/programs.ts'
import { HOME_NATS, homeNetwork, missingAtHome } from './home-network.ts'
import { nodePairs } from './nat-pairs.ts'
import { PREDICTION_NATS, portPrediction } from './port-prediction.ts'
import { speed } from './speed.ts'

async function exitAfterClosing(pairs: number): Promise<LongRunResult> {
  const args = [join(import.meta.dirname, 'closing.ts'), String(pairs)]
  await using program = new Program(process.execPath, args)
  const ending = await program.ended

  return { faults: program.child.exitCode === 0 ? [] : [ending], counts: { pairs } }
}

export const runs: LongRuns = {
  pairs: behind(
    TYPES.flatMap((type) => [`${type}-a=${type}`, `${type}-b=${type}`]),
    nodePairs,
  ),
  prediction: {
    size: 10,
    findObstacle: missing,
    run: (rounds, options) =>
      behind(PREDICTION_NATS, (lab, print) => portPrediction(lab, print, rounds)).run(
        rounds,
        options,
      ),
  },
  home: { ...behind(HOME_NATS, homeNetwork), findObstacle: missingAtHome },
  speed: { size: 100, run: speed },
  exit: { size: 10_000, run: exitAfterClosing },
}
