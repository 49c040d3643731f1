// Keeps tests of daily quotas from running across midnight UTC, when those quotas are reset.

import { setTimeout as sleep } from 'node:timers/promises'
import { untilTomorrowMs } from '../../../protocol/core/edge/allowance/account.ts'

/** Longer than such a test takes, and shorter than the timeout of a hook. */
const MARGIN_MS = 90_000

/** A hook that waits for the next day if the current one is about to end. */
export async function waitOutMidnight(): Promise<void> {
  while (untilTomorrowMs(Date.now()) < MARGIN_MS) {
    await sleep(1_000)
  }
}
