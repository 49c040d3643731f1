// A clock for a whole process that runs at normal speed, and can jump ahead. Timers that are due
// after a jump fire at once.

const real = {
  now: Date.now,
  monotonicNow: performance.now.bind(performance),
  setTimeout,
  clearTimeout,
}
const pending = new Set<Timer>()
let aheadMs = 0

class Timer {
  atMs = 0
  readonly #fire: () => void
  #real: NodeJS.Timeout | undefined
  #hasRef = true

  constructor(fire: () => void, ms: number, repeats: boolean) {
    this.#fire = () => {
      this.clear()

      if (repeats) {
        this.set(Date.now() + ms)
      }

      fire()
    }

    this.set(Date.now() + ms)
  }

  set(atMs: number): void {
    this.clear()
    this.atMs = atMs
    this.#real = real.setTimeout(this.#fire, Math.max(0, atMs - Date.now()))

    if (!this.#hasRef) {
      this.#real.unref()
    }

    pending.add(this)
  }

  clear(): void {
    // When an unref'd timer is cleared, Node keeps the internal list for its duration until that
    // time has really elapsed.
    real.clearTimeout(this.#real?.ref())
    pending.delete(this)
  }

  unref(): this {
    this.#hasRef = false
    this.#real?.unref()
    return this
  }
}

export function installClock(): void {
  const timerFactory =
    (repeats: boolean) =>
    (fire: (...args: unknown[]) => void, ms = 0, ...args: unknown[]) =>
      new Timer(() => fire(...args), ms, repeats)
  const clear = (timer: Timer | NodeJS.Timeout) =>
    timer instanceof Timer ? timer.clear() : real.clearTimeout(timer)

  Date.now = () => real.now() + aheadMs
  performance.now = () => real.monotonicNow() + aheadMs
  Object.assign(globalThis, {
    setTimeout: timerFactory(false),
    setInterval: timerFactory(true),
    clearTimeout: clear,
    clearInterval: clear,
  })
}

export function jump(ms: number): void {
  aheadMs += ms
  for (const timer of [...pending]) {
    timer.set(timer.atMs)
  }
}
