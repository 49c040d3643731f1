// Repeats a step of opening a handle for as long as it fails for a temporary reason.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import {
  RECONNECT_BASE_MS,
  RECONNECT_MAX_MS,
} from '../../../protocol/core/reconnecting-socket/limits.ts'

/** The error codes that are worth retrying. So is any error that has a `retryAfterMs`. */
const TEMPORARY_CODES = ['edge-unreachable', 'timeout', 'rate-limited', 'quota']

/**
 * Repeats `attempt` with backoff until it succeeds, fails permanently or is aborted. `onFailure`
 * gets each temporary failure, and may throw to give up.
 */
export async function keepTrying<Value>(
  attempt: () => Promise<Value>,
  signal: AbortSignal,
  onFailure: (error: WaypostError) => void,
): Promise<Value> {
  for (let failures = 0; ; failures++) {
    signal.throwIfAborted()

    try {
      return await attempt()
    } catch (thrown) {
      const error = thrown as WaypostError
      const isTemporary = TEMPORARY_CODES.includes(error?.code) || Boolean(error?.retryAfterMs)
      if (!isTemporary) {
        throw error
      }

      onFailure(error)

      const delayMs = backoffMs(failures, RECONNECT_BASE_MS, RECONNECT_MAX_MS, Math.random)
      await sleep(Math.max(error.retryAfterMs ?? 0, delayMs), signal)
    }
  }
}
