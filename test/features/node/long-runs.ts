// Long runs that test Node peers behind emulated NATs and measure their throughput.
// test/nat/README.md lists what the NAT runs need; `home` also needs miniupnpd.

import { missing } from '../../nat/lab.ts'
import { behind } from '../../nat/long-runs.ts'
import { TYPES } from '../../nat/pairs.ts'
import type { LongRuns } from '../../support/long-run.ts'
import { HOME_NATS, homeNetwork, missingAtHome } from './home-network.ts'
import { nodePairs } from './nat-pairs.ts'
import { PREDICTION_NATS, portPrediction } from './port-prediction.ts'
import { speed } from './speed.ts'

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
}
