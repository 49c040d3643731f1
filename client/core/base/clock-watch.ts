// Notices when the device has slept, the process was suspended, or the date was changed. A timer
// regularly compares how far the monotonic clock and the wall clock have advanced.

import { tickListeners } from './alarms.ts'
import { CLOCK_JUMP_MIN_MS, nowMs, recordClockJump, wallClockMs } from './clock.ts'

/**
 * How often the clocks are compared. This is also the maximum delay before a wake-up is detected.
 */
const CLOCK_CHECK_INTERVAL_MS = 2_000
/**
 * If two clock checks are at least this far apart, the page or process was suspended. A busy event
 * loop can cause shorter gaps.
 */
const SUSPENSION_MIN_MS = 15_000

const clockWatchers = new Set<() => void>()
let clockCheckTimer: ReturnType<typeof setInterval> | undefined
let isClockWatchEnabled = true
let checkedAtMs = 0
let checkedAtWallMs = 0

/**
 * Calls `onJump` soon after the device slept, the process was suspended, or the date was changed.
 * On platforms where monotonic time stops during sleep, sleep looks exactly like setting the date
 * forward, so the two cases are not distinguished. Returns a function that stops watching.
 */
export function watchClock(onJump: () => void): () => void {
  if (isClockWatchEnabled && clockWatchers.size === 0) {
    checkedAtMs = nowMs()
    checkedAtWallMs = wallClockMs()
    clockCheckTimer = setInterval(checkClock, CLOCK_CHECK_INTERVAL_MS)
    tickListeners.add(checkClock) // A hidden page throttles timers, but not the ticker.

    // In Node, watching must not keep the process alive.
    ;(clockCheckTimer as { unref?(): void }).unref?.()
  }

  clockWatchers.add(onJump)
  return () => {
    clockWatchers.delete(onJump)
    if (clockWatchers.size === 0) {
      clearInterval(clockCheckTimer)
      tickListeners.delete(checkClock)
    }
  }
}

/**
 * Keeps `watchClock` from ever starting its timer. A client that runs in a Durable Object calls
 * this. Several objects can share this module's variables, but the runtime does not let one of them
 * clear another's timer or run its callbacks. They have no device that sleeps, so nothing is lost.
 */
export function disableClockWatch(): void {
  isClockWatchEnabled = false
}

function checkClock(): void {
  const elapsedMs = nowMs() - checkedAtMs
  const wallElapsedMs = wallClockMs() - checkedAtWallMs
  checkedAtMs += elapsedMs
  checkedAtWallMs += wallElapsedMs

  const wasSuspended = elapsedMs >= SUSPENSION_MIN_MS
  const hasDateJumped = Math.abs(wallElapsedMs - elapsedMs) >= CLOCK_JUMP_MIN_MS
  if (!wasSuspended && !hasDateJumped) {
    return
  }

  // The lease clock must count this jump now, because a later jump in the other direction would
  // cancel it out.
  recordClockJump()

  for (const onJump of [...clockWatchers]) {
    // An earlier watcher of this loop may have removed this one.
    if (clockWatchers.has(onJump)) {
      onJump()
    }
  }
}
