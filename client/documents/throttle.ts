// Limits how often a document sends its live edits and its presence.

import type { Time } from '../core/internals.ts'

/**
 * Runs the first call immediately, and combines further calls within the period into a single call
 * at the end of that period.
 */
export function throttle(time: Time, periodMs: number, run: () => void): () => void {
  let nextAtMs = 0
  let isWaiting = false
  const runNow = () => {
    isWaiting = false
    nextAtMs = time.nowMs() + periodMs
    run()
  }

  return () => {
    if (isWaiting) {
      return
    }

    isWaiting = true

    if (time.nowMs() >= nextAtMs) {
      runNow()
    } else {
      time.setAlarm(nextAtMs, runNow)
    }
  }
}
