// A clock that tests can move forward. Importing this file replaces `Date.now`,
// `performance.now` and the timer functions for the whole edge.
//
// workerd runs a timer's callback only in the request or object that created it, so a jump cannot
// fire timers directly. Instead, each timer checks the clock at short intervals.

const POLL_MS = 10
/** A live timer notices a jump within one poll. We allow a few, in case it is slow to run. */
const POLLS_BEFORE_TIMER_IS_DEAD = 3
const JUMPS_MAX = 1_000

/** The real clock and timers. */
export const system = {
  now: Date.now,
  setTimeout: setTimeout.bind(globalThis),
  clearTimeout: clearTimeout.bind(globalThis),
  sleep: scheduler.wait.bind(scheduler),
}

/** Called when a timer starts. It may return a function to call when that timer ends. */
type TimerHook = () => (() => void) | undefined

interface Timer {
  dueAtMs: number
  systemId?: number
  readonly onEnd: (() => void) | undefined
}

const timers = new Map<number, Timer>()
let lastTimerId = 0
let onTimerStart: TimerHook | undefined
/** When the clock jumped, and how far ahead of the real one it was afterwards. */
const jumps = [{ systemMs: 0, aheadMs: 0 }]

export const clock = {
  /** How far this clock is ahead of the real one. */
  aheadMs: 0,

  /** The simulated platform uses this to keep an object awake while it has a timer. */
  setTimerHook(hook: TimerHook): void {
    onTimerStart = hook
  },

  nextTimerAtMs: () => Math.min(...Array.from(timers.values(), ({ dueAtMs }) => dueAtMs)),

  /**
   * Converts a timestamp that workerd recorded to the time that this clock showed at that moment.
   */
  fromSystem(atMs: number): number {
    const jump = jumps.findLast(({ systemMs }) => systemMs <= atMs) ?? jumps[0]
    return atMs + (jump?.aheadMs ?? 0)
  },

  /** Moves the clock forward, and waits for the timers that are now due to fire. */
  async jumpTo(atMs: number): Promise<void> {
    clock.aheadMs = Math.max(clock.aheadMs, atMs - system.now())

    jumps.push({ systemMs: system.now(), aheadMs: clock.aheadMs })
    if (jumps.length > JUMPS_MAX) {
      jumps.shift()
    }

    const due = () => [...timers].filter(([, { dueAtMs }]) => dueAtMs <= atMs)
    for (let polls = 0; polls < POLLS_BEFORE_TIMER_IS_DEAD && due().length > 0; polls++) {
      await system.sleep(POLL_MS)
    }

    // Any timers still due will never fire, because their request has ended or their object was
    // reset.
    for (const [id] of due()) {
      removeTimer(id)
    }
  },
}

function startTimer(
  callback: () => void,
  delayMs: number,
  { repeats }: { repeats: boolean },
): number {
  const id = ++lastTimerId
  const timer: Timer = { dueAtMs: Date.now() + delayMs, onEnd: onTimerStart?.() }

  function fire(): void {
    if (repeats) {
      timer.dueAtMs = Date.now() + Math.max(1, delayMs)
      pollUntilDue(timer, fire)
    }

    try {
      callback()
    } finally {
      if (!repeats) {
        removeTimer(id)
      }
    }
  }

  timers.set(id, timer)
  pollUntilDue(timer, fire)
  return id
}

/** Checks the clock at short intervals, because it may jump at any moment. */
function pollUntilDue(timer: Timer, onDue: () => void): void {
  const check = () => (Date.now() < timer.dueAtMs ? pollUntilDue(timer, onDue) : onDue())
  timer.systemId = system.setTimeout(check, Math.min(POLL_MS, timer.dueAtMs - Date.now()))
}

function removeTimer(id: number): void {
  timers.get(id)?.onEnd?.()
  timers.delete(id)
}

function clearTimer(id: number): void {
  system.clearTimeout(timers.get(id)?.systemId ?? null)
  removeTimer(id)
}

type Callback = (...args: unknown[]) => void

function fakeSetTimeout(callback: Callback, delayMs = 0, ...args: unknown[]): number {
  return startTimer(() => callback(...args), delayMs, { repeats: false })
}

function fakeSetInterval(callback: Callback, delayMs = 0, ...args: unknown[]): number {
  return startTimer(() => callback(...args), delayMs, { repeats: true })
}

const systemPerformanceNow = performance.now.bind(performance)

Date.now = () => system.now() + clock.aheadMs
performance.now = () => systemPerformanceNow() + clock.aheadMs
scheduler.wait = (delayMs) =>
  new Promise((resolve) => startTimer(resolve, delayMs, { repeats: false }))
Object.assign(globalThis, {
  setTimeout: fakeSetTimeout,
  setInterval: fakeSetInterval,
  clearTimeout: clearTimer,
  clearInterval: clearTimer,
})
