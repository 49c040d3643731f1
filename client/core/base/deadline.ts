// The timeout and the abort signal of one call. Most calls use this through `within()`. Use it
// directly where giving up must take effect synchronously, or on a path that every message takes.

import { nowMs, setAlarm } from './clock.ts'

export interface DeadlineOptions {
  /** `Infinity` leaves only the signal. */
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
  /** Returns the `nowMs()` of the latest progress, from which the timeout then counts. */
  readonly progressAtMs?: (() => number) | undefined
}

/**
 * Calls `giveUp` once, when the time is up or the signal is aborted. If the signal is aborted
 * already, that happens before this function returns.
 *
 * @returns a function that cancels the deadline, and releases its timer and its listener.
 */
export function setDeadline(
  { timeoutMs, signal, progressAtMs }: DeadlineOptions,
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
    // If there was progress since the alarm was set, the timeout counts from then. Without
    // `progressAtMs`, the first alarm is final.
    const dueAtMs = (progressAtMs?.() ?? -Infinity) + timeoutMs
    if (nowMs() < dueAtMs) {
      alarm = setAlarm(dueAtMs, onAlarm)
      return
    }

    cancel()
    giveUp('timeout')
  }

  let alarm = Number.isFinite(timeoutMs) ? setAlarm(nowMs() + timeoutMs, onAlarm) : undefined
  signal?.addEventListener('abort', onAbort)

  if (signal?.aborted) {
    onAbort()
  }

  return cancel
}
