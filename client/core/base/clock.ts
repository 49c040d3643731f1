// The client's clocks and timers.
//
// - `nowMs` is monotonic. Use it for every duration: timeouts, backoff, rate limits and round
//   trips. It is not affected by changes to the system clock. On some platforms it stands still
//   while the device sleeps, and on others it keeps running.
// - `leaseClockMs` also counts sleep. Use it to renew anything that expires on another machine's
//   clock, such as TURN credentials.
// - `wallClockMs` is the device's system time. Use it for timestamps that are stored. It may be
//   wrong, and it may jump in either direction. Features that sign or verify dates use
//   `host.edge.clock`, which is corrected by the edge (edge/edge-clock.ts).
//
// Never compare readings of different clocks.

// Starting at the current Unix time keeps the clock far from zero, which the state machines use to
// mean "long ago".
let monotonicMs = Date.now()
let lastReadingMs = performance.now()

/**
 * Monotonic time in whole milliseconds. Only the difference between two readings in the same page
 * or process is meaningful.
 */
export function nowMs(): number {
  const readingMs = performance.now()

  // Summing the differences between readings keeps the clock monotonic even when a test replaces
  // `performance`.
  monotonicMs += Math.max(0, readingMs - lastReadingMs)
  lastReadingMs = readingMs

  // The extra microsecond compensates for the floating-point error that the additions accumulate.
  return Math.floor(monotonicMs + 0.001)
}

/** Maximum delay that `setTimeout` supports, which is about 24 days. */
export const TIMER_MAX_MS = 2 ** 31 - 1

/** The device's wall-clock time, in milliseconds since 1970. */
export function wallClockMs(): number {
  return Date.now()
}

/**
 * If the wall clock and the monotonic clock drift apart by less than this, we treat it as routine
 * time synchronization.
 */
const CLOCK_JUMP_MIN_MS = 5_000

/** The sum of the wall clock's forward jumps. */
let sleptMs = 0
/**
 * How far the wall clock was ahead of the monotonic clock after its latest jump. `nowMs` starts at
 * the wall clock's time, so this starts at zero.
 */
let dateAheadMs = 0

/**
 * Monotonic time plus the time that the device has slept. Setting the system clock forward is
 * indistinguishable from sleep and is counted as sleep, so a lease may be renewed early, but never
 * late.
 */
export function leaseClockMs(): number {
  recordClockJump()
  return nowMs() + sleptMs
}

/** Adds any forward jump of the wall clock since the last call to the time that we have slept. */
function recordClockJump(): void {
  // Normally both clocks advance together, and their distance stays at `dateAheadMs`. If the
  // monotonic clock stood still during sleep, the distance has grown by the length of that sleep.
  const jumpMs = wallClockMs() - nowMs() - dateAheadMs
  if (Math.abs(jumpMs) >= CLOCK_JUMP_MIN_MS) {
    dateAheadMs += jumpMs
    sleptMs += Math.max(0, jumpMs)
  }
}

// ---- alarms -------------------------------------------------------------------------------------
//
// Browsers throttle the timers of a hidden page to one per minute, and peers would conclude that
// the page has disconnected. The timers of a Worker are not throttled. So while the page is hidden,
// a Worker (the *ticker*) wakes us every second to fire the alarms that are due.

export interface Alarm {
  readonly atMs: number
  cancel(): void
}

interface PendingAlarm extends Alarm {
  readonly ring: () => void
}

/** A source of time. Simulations pass in a virtual one. */
export interface Time {
  readonly nowMs: () => number
  /** Calls `ring` once, at `atMs` or soon after, but never synchronously. */
  readonly setAlarm: (atMs: number, ring: () => void) => Alarm
}

/** The real monotonic clock, which state machines use unless they are given a different one. */
export const REAL_TIME: Time = { nowMs, setAlarm }

const TICKER_SOURCE = 'setInterval(() => postMessage(0), 1000)'

const pendingAlarms = new Set<PendingAlarm>()
let ticker: Worker | undefined
let isWatchingVisibility = false

/**
 * Calls `ring` when `nowMs` reaches `atMs`. Unlike a plain timer, the alarm is at most about a
 * second late, even in a hidden page.
 */
export function setAlarm(atMs: number, ring: () => void): Alarm {
  let timer: ReturnType<typeof setTimeout>
  const cancel = () => {
    clearTimeout(timer)
    pendingAlarms.delete(alarm)
  }
  const alarm = { atMs, cancel, ring }

  // An alarm that is further away than one timer can wait needs several timers in a row.
  const startTimer = () => {
    const delayMs = Math.max(0, atMs - nowMs())
    timer =
      delayMs > TIMER_MAX_MS
        ? setTimeout(startTimer, TIMER_MAX_MS)
        : setTimeout(() => fire(alarm), delayMs)
  }

  startTimer()
  pendingAlarms.add(alarm)

  if (typeof document !== 'undefined') {
    if (!isWatchingVisibility) {
      isWatchingVisibility = true
      document.addEventListener('visibilitychange', startTickerIfHidden)
    }

    startTickerIfHidden()
  }

  return alarm
}

function fire(alarm: PendingAlarm): void {
  alarm.cancel()
  alarm.ring()
}

function startTickerIfHidden(): void {
  if (!document.hidden || ticker !== undefined) {
    return
  }

  try {
    const url = URL.createObjectURL(new Blob([TICKER_SOURCE], { type: 'text/javascript' }))
    ticker = new Worker(url)
    URL.revokeObjectURL(url)

    ticker.onmessage = onTick

    // Some browsers refuse a Worker with this event instead of throwing. The page must not see that
    // as its own error. We keep the dead Worker in `ticker`, so that we do not try again.
    ticker.onerror = (event) => event.preventDefault()
  } catch {
    // The page's content security policy forbids Workers, so we have to rely on the throttled
    // timers.
  }
}

function onTick(): void {
  // A hidden page throttles the timer of `watchClock` too.
  if (isClockWatchEnabled && clockWatchers.size > 0) {
    checkClock()
  }

  fireDueAlarms()

  if (pendingAlarms.size === 0 || !document.hidden) {
    ticker?.terminate()
    ticker = undefined
  }
}

function fireDueAlarms(): void {
  for (const alarm of [...pendingAlarms]) {
    // An earlier alarm of this loop may have cancelled this one.
    if (alarm.atMs <= nowMs() && pendingAlarms.has(alarm)) {
      fire(alarm)
    }
  }
}

// ---- noticing sleep -----------------------------------------------------------------------------
//
// A timer regularly compares how far the monotonic clock and the wall clock have advanced.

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

    // In Node, watching must not keep the process alive.
    ;(clockCheckTimer as { unref?(): void }).unref?.()
  }

  clockWatchers.add(onJump)
  return () => {
    clockWatchers.delete(onJump)
    if (clockWatchers.size === 0) {
      clearInterval(clockCheckTimer)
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
