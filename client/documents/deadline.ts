// Makes a call of `waypost/documents` settle: at its timeout, when its signal aborts, or when the client closes.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { type CallOptions, nowMs, setAlarm } from '../core/index.ts'

export interface Deadline extends CallOptions {
  /** Aborts when the client closes. */
  readonly closed: AbortSignal
  /** Returns what the call is waiting for, if that is known. The error of a timeout names it. */
  cause?(): unknown
}

/** Settles as `run` does, unless the deadline comes first. Then the signal that `run` got aborts with the same error. */
export async function within<Result>(
  what: string,
  { timeoutMs = DEFAULT_TIMEOUT_MS, signal, closed, cause: causeNow }: Deadline,
  run: (ended: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const ending = new AbortController()
  const signals = AbortSignal.any(signal ? [closed, signal] : [closed])
  const abort = () => {
    const cause = signals.reason
    ending.abort(signal?.aborted ? new WaypostError('aborted', `${what} was aborted`, { cause }) : cause)
  }
  if (signals.aborted) abort()
  ending.signal.throwIfAborted()
  signals.addEventListener('abort', abort)
  const alarm = setAlarm(nowMs() + timeoutMs, () => {
    const cause = causeNow?.()
    const options = cause instanceof Error ? { cause, hint: cause.message } : {}
    ending.abort(new WaypostError('timeout', `${what} did not finish in ${timeoutMs} ms`, options))
  })
  try {
    return await new Promise((resolve, reject) => {
      ending.signal.addEventListener('abort', () => reject(ending.signal.reason))
      run(ending.signal).then(resolve, reject)
    })
  } finally {
    alarm.cancel()
    signals.removeEventListener('abort', abort)
  }
}
