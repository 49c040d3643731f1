// Gives an object's payments their clock, their log and the state of the disk.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import { DISK_NEARLY_FULL } from '../../protocol/core/edge/allowance/full-disk.ts'
import { Payments } from '../../protocol/core/edge/allowance/payments.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import { logFailure } from './log-failure.ts'

export function createPayments(env: ServiceEnv): Payments {
  return new Payments(env, {
    nowMs: () => Date.now(),
    withDeadline,
    logFailure,
    isDiskNearlyFull: () => Reflect.get(globalThis, DISK_NEARLY_FULL) === true,
  })
}
