// Long-running tests of an always-on peer. `size` is the duration, in minutes for `real` and in
// hours for `simulated`. A duration of 0 leaves a single visit.

import type { LongRuns } from '../../support/long-run.ts'
import { soak } from './soak.ts'

export const runs: LongRuns = {
  real: {
    size: 60,
    run: (minutes, { print }) =>
      soak({ minutes, visits: Math.max(1, Math.ceil(minutes / 2)), isSimulated: false, print }),
  },
  simulated: {
    size: 24,
    run: (hours, { print }) =>
      soak({ minutes: hours * 60, visits: Math.max(1, hours), isSimulated: true, print }),
  },
}
