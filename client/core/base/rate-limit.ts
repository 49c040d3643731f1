// Repeats a request that the edge or the login handler has refused for coming too soon.

import { hasErrorCode } from '../../../protocol/core/base/errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { nowMs } from './clock.ts'

/** If a request would have to wait for longer than this in all, its caller gets `rate-limited`. */
const WAIT_MAX_MS = 20_000

export async function waitOutRateLimit<Result>(
  request: () => Promise<Result>,
  signal?: AbortSignal | null,
): Promise<Result> {
  const endMs = nowMs() + WAIT_MAX_MS

  for (;;) {
    try {
      return await request()
    } catch (error) {
      const waitMs = hasErrorCode(error, 'rate-limited') ? error.retryAfterMs : undefined
      if (waitMs === undefined || nowMs() + waitMs > endMs) {
        throw error
      }

      // The jitter keeps requests that were refused together from returning together.
      await sleep(waitMs * (1 + Math.random()), signal ?? undefined)
    }
  }
}
