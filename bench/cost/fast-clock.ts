// Lets a page skip time. Between two jumps, its clocks and timers run as usual.

declare global {
  /** Moves the page's clocks ahead, and brings its timers forward by as much. */
  var skipTime: (ms: number) => void
}

/** Runs in the page before its scripts. */
export function installFastClock(): void {
  const { setTimeout: start, clearTimeout: stop } = window
  const timers = new Map<number, { run(): void; dueMs: number; realId: number }>()
  let skippedMs = 0
  let lastId = 0

  for (const clock of [Date, performance]) {
    const realNow = clock.now.bind(clock)
    clock.now = () => realNow() + skippedMs
  }

  function clear(id: number) {
    stop(timers.get(id)?.realId)
    timers.delete(id)
  }

  function schedule(id: number, run: () => void, delayMs: number) {
    stop(timers.get(id)?.realId)
    const realId = Number(start(run, Math.ceil(delayMs)))
    timers.set(id, { run, dueMs: performance.now() + delayMs, realId })
  }

  function add(
    repeats: boolean,
    callback: (...args: unknown[]) => void,
    delayMs = 0,
    ...args: unknown[]
  ) {
    const id = ++lastId
    const run = () => {
      if (repeats) {
        schedule(id, run, delayMs)
      } else {
        clear(id)
      }

      callback(...args)
    }

    schedule(id, run, delayMs)
    return id
  }

  Object.assign(globalThis, {
    setTimeout: add.bind(undefined, false),
    setInterval: add.bind(undefined, true),
    clearTimeout: clear,
    clearInterval: clear,
    skipTime(ms: number) {
      skippedMs += ms
      for (const [id, { run, dueMs }] of [...timers].sort(([, a], [, b]) => a.dueMs - b.dueMs)) {
        schedule(id, run, dueMs - performance.now())
      }
    },
  })
}
