// Ensures that a feature's call always settles: at its timeout, when the caller aborts it, or when
// the feature closes.

import { interruptedError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { nowMs } from './clock.ts'
import { type DeadlineOptions, setDeadline } from './deadline.ts'

export interface CallLimits {
  /**
   * Timeout for the whole call. By default, the call times out once it has made no progress for
   * `DEFAULT_TIMEOUT_MS`.
   */
  readonly timeoutMs?: number | undefined
  readonly signal?: AbortSignal | undefined
  /** Aborted when the feature closes. The call then rejects with this signal's reason. */
  readonly closed: AbortSignal
  /**
   * True if the call sends a message. If a failure closes the feature during the call, it rejects
   * with `closed` instead, because the message may have arrived.
   */
  readonly sendsMessage?: boolean
  /** For long operations: returns the time of the latest progress, as a reading of `nowMs`. */
  readonly progressAtMs?: (() => number) | undefined
  /** Creates the timeout error, for features that can report a more specific cause. */
  readonly timeoutError?: () => Error | undefined
}

/**
 * Runs the work. When the call ends early, the work's signal fires and the call rejects at once,
 * even if the work ignores the signal. `what` names the call in error messages.
 */
export async function within<Result>(
  what: string,
  { timeoutMs, signal, closed, sendsMessage, progressAtMs, timeoutError }: CallLimits,
  work: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const abortedError = () =>
    new WaypostError('aborted', `${what} was aborted`, { cause: signal?.reason })
  const closedError = () => (sendsMessage ? interruptedError(closed.reason) : closed.reason)

  closed.throwIfAborted()
  if (signal?.aborted) {
    throw abortedError()
  }

  const deadline = {
    timeoutMs: timeoutMs ?? DEFAULT_TIMEOUT_MS,
    // A caller's own timeout limits the whole call, so progress does not extend it.
    progressAtMs: timeoutMs === undefined ? progressAtMs : undefined,
    // Node warns if many calls listen to the same signal, so each call derives its own.
    signal: AbortSignal.any(signal === undefined ? [closed] : [closed, signal]),
  }

  const toError = (reason: 'timeout' | 'aborted'): unknown => {
    if (reason === 'aborted') {
      return closed.aborted ? closedError() : abortedError()
    }

    const problem = deadline.progressAtMs ? 'made no progress for' : 'did not finish in'
    return (
      timeoutError?.() ?? new WaypostError('timeout', `${what} ${problem} ${deadline.timeoutMs} ms`)
    )
  }

  const workController = new AbortController()
  const endedEarly = Promise.withResolvers<never>()
  const cancelDeadline = setProgressDeadline(deadline, (reason) => {
    const error = toError(reason)
    endedEarly.reject(error)
    workController.abort(error)
  })

  try {
    return await Promise.race([endedEarly.promise, work(workController.signal)])
  } finally {
    cancelDeadline()
  }
}

interface ProgressDeadlineOptions extends DeadlineOptions {
  /** Returns the time of the latest progress, as a reading of `nowMs`. */
  readonly progressAtMs?: (() => number) | undefined
}

/** Like `setDeadline`, but with `progressAtMs`, the timeout counts from the latest progress. */
export function setProgressDeadline(
  { timeoutMs, signal, progressAtMs }: ProgressDeadlineOptions,
  giveUp: (reason: 'timeout' | 'aborted') => void,
): () => void {
  const onDeadline = (reason: 'timeout' | 'aborted') => {
    const mayExtend = reason === 'timeout' && progressAtMs !== undefined
    const remainingMs = mayExtend ? progressAtMs() + timeoutMs - nowMs() : 0

    if (remainingMs > 0) {
      cancel = setDeadline({ timeoutMs: remainingMs, signal }, onDeadline)
    } else {
      giveUp(reason)
    }
  }

  let cancel = setDeadline({ timeoutMs, signal }, onDeadline)
  return () => cancel()
}
