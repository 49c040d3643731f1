// The timeout and the abort signal of one call. Most calls use this through `within()`. Use it
// directly where giving up must take effect synchronously, or on a path that every message takes.

import { nowMs, setAlarm } from './clock.ts'

export interface DeadlineOptions {
  /** `Infinity` leaves only the signal. */
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
}

/**
 * Calls `giveUp` once, when the time is up or the signal is aborted. If the signal is aborted
 * already, that happens before this function returns.
 *
 * @returns a function that cancels the deadline, and releases its timer and its listener.
 */
export function setDeadline(
  { timeoutMs, signal }: DeadlineOptions,
  giveUp: (reason: 'timeout' | 'aborted') => void,
): () => void {
  const cancel = () => {
    alarm?.cancel()
    signal?.removeEventListener('abort', onAbort)
  }

  const onAbort = () => {
    cancel()
    giveUp('aborted')
  }

  const onAlarm = () => {
    cancel()
    giveUp('timeout')
  }

  const alarm = Number.isFinite(timeoutMs) ? setAlarm(nowMs() + timeoutMs, onAlarm) : undefined
  signal?.addEventListener('abort', onAbort)

  if (signal?.aborted) {
    onAbort()
  }

  return cancel
}
