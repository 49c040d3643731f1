// Runs work on files in the background, and repeats it after a failure.

import { backoffMs } from '../../protocol/core/base/backoff.ts'
import type { ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import type { FeatureHost } from '../core/index.ts'

/** How long we leave a file alone that the edge has refused, for example because of a quota. */
export const REFUSAL_PAUSE_MS = HOUR_MS

/**
 * The application is told about an upload that fails more often than this without progress. An
 * outage causes only one failure, because an attempt counts only if the document was connected when
 * it began.
 */
export const QUIET_FAILURES_MAX = 2

const RETRY_BASE_MS = 1_000
const RETRY_MAX_MS = 60_000

const INTERRUPTIONS: readonly ErrorCode[] = [
  'edge-unreachable',
  'timeout',
  'rate-limited',
  'aborted',
  'closed',
  'signed-out',
]

/** True if the work was not refused, but cut short by an outage or by the end of the client. */
export function isInterruption(error: unknown): boolean {
  const { code, retryAfterMs } = error as WaypostError
  return INTERRUPTIONS.includes(code) || retryAfterMs !== undefined
}

/** Returns a function that requests a run of `work`. Runs never overlap, and end with `signal`. */
export function createRetryingTask(
  host: FeatureHost,
  activity: string,
  signal: AbortSignal,
  work: () => Promise<void>,
): () => void {
  const runs = new SerialQueue()
  let failureCount = 0
  let retryTimer: ReturnType<typeof setTimeout> | undefined

  function requestRun(): void {
    const isAnotherWaiting = runs.size > 1
    if (!isAnotherWaiting) {
      void runs.run(run)
    }
  }

  async function run(): Promise<void> {
    clearTimeout(retryTimer)

    try {
      signal.throwIfAborted()
      await work()
      failureCount = 0
    } catch (error) {
      if (!signal.aborted) {
        retryLater(error)
      }
    }
  }

  function retryLater(error: unknown): void {
    if (!isInterruption(error)) {
      host.report.failure(activity)(error)
    }

    const delayMs = backoffMs(failureCount, RETRY_BASE_MS, RETRY_MAX_MS, Math.random)
    failureCount += 1
    retryTimer = setTimeout(requestRun, delayMs)
  }

  signal.addEventListener('abort', () => clearTimeout(retryTimer))
  return requestRun
}
