// A realm is one process in the simulation: a page with its client, or the edge. It has its own
// clocks, timers and module-level variables, and it can be suspended or killed.
//
// Every event of the simulation runs in exactly one realm, and all promises that it settles run
// before the next event. The globals in platform.ts can therefore always find their caller's realm
// with `currentRealm()`.

import type { Random } from '../../random.ts'
import type { ScheduledEvent, World } from '../../simulator.ts'

/** The variables of one module of the product. See bundle.ts. */
export interface ModuleState {
  readonly isOfEdge: boolean
  reset(): void
  save(): object
  restore(saved: object): void
}

/** The state that is shared by all parts of one schedule. */
export interface Stage {
  readonly world: World
  readonly modules: ModuleVariables
  /**
   * Adds a line to the trace. Undefined unless tracing is enabled, so that `log?.(…)` costs
   * nothing.
   */
  readonly log: ((who: string, what: string) => void) | undefined
  /** Records that a guarantee is broken. */
  violation(rule: string, what: string): void
  count(what: string, amount?: number): void
}

let current: Realm | undefined
let clockReadings = 0

/** An event that reads the clock more often than this is assumed to be in an endless loop. */
const CLOCK_READINGS_MAX = 1_000_000

/** The module-level variables of one copy of the product. */
export class ModuleVariables {
  readonly #pageModules: ModuleState[] = []
  readonly #edgeModules: ModuleState[] = []
  /** Where the values that are currently in the variables of `#pageModules` will be saved. */
  #loaded: object[] = []

  register(state: ModuleState): void {
    const modules = state.isOfEdge ? this.#edgeModules : this.#pageModules
    modules.push(state)
  }

  resetEdge(): void {
    for (const state of this.#edgeModules) {
      state.reset()
    }
  }

  /** Saves the values of the previous realm, and loads those of another. */
  load(values: object[]): void {
    if (values === this.#loaded) {
      return
    }

    this.#pageModules.forEach((state, at) => {
      this.#loaded[at] = state.save()

      const saved = values[at]
      if (saved === undefined) {
        state.reset()
      } else {
        state.restore(saved)
      }
    })

    this.#loaded = values
  }
}

export function currentRealm(): Realm | undefined {
  return current
}

/** Imitates the timer object that Node's `setTimeout` returns. */
export class Timer {
  readonly realm: Realm
  readonly ring: () => void
  readonly delayMs: number
  readonly repeats: boolean
  scheduled: ScheduledEvent | undefined
  keepsAlive = true
  /** Where the timer was set. Recorded only while tracing. */
  origin: string | undefined

  constructor(realm: Realm, ring: () => void, delayMs: number, repeats: boolean) {
    this.realm = realm
    this.ring = ring
    this.delayMs = delayMs
    this.repeats = repeats
  }

  unref(): this {
    this.keepsAlive = false
    return this
  }

  clear(): void {
    this.scheduled?.cancel()
    this.realm.timers.delete(this)
  }
}

export class Realm {
  readonly name: string
  readonly stage: Stage
  readonly random: Random
  readonly timers = new Set<Timer>()
  firedTimers = 0
  /** The listeners on the global object. */
  listeners: {
    readonly event: string
    readonly listener: unknown
    readonly signal: AbortSignal | undefined
  }[] = []
  /** How far this device's wall clock is ahead of the true time. */
  dateErrorMs = 0
  /**
   * Maximum duration of a WebCrypto operation. If it is 0, an operation completes in a microtask.
   */
  cryptoMs = 0
  /** Maximum time to download a lazily loaded module. */
  downloadMs = 0
  /** How late every timer fires, as it does on a busy thread. */
  timerLagMs = 0
  readonly downloads = new Map<string, Promise<void>>()
  /** The lazily loaded modules whose download fails. */
  readonly missingModules = new Set<string>()
  isDead = false
  wakesAtMs = 0
  #sleptMs = 0
  /** While the realm is suspended, this holds the events that wait for it. */
  #suspended: (() => void)[] | undefined
  #monotonicOriginMs: number
  #saved: object[] = []

  constructor(name: string, stage: Stage) {
    this.name = name
    this.stage = stage
    this.random = stage.world.random(name)
    this.#monotonicOriginMs = stage.world.nowMs - 100
  }

  get isAsleep(): boolean {
    return this.stage.world.nowMs < this.wakesAtMs
  }

  /** A clock that stands still while the realm sleeps. */
  get awakeMs(): number {
    return Math.max(this.stage.world.nowMs, this.wakesAtMs) - this.#sleptMs
  }

  dateNow(): number {
    this.#checkProgress()
    return this.stage.world.nowMs + this.dateErrorMs
  }

  performanceNow(): number {
    this.#checkProgress()
    return this.stage.world.nowMs - this.#monotonicOriginMs
  }

  /**
   * Runs code in this realm, now or when it wakes up. Call this at most once per simulator event,
   * and never from another realm.
   */
  run(code: () => void): void {
    if (this.isDead) {
      return
    }

    if (this.#suspended !== undefined) {
      this.#suspended.push(code)
      return
    }

    if (this.isAsleep) {
      this.stage.world.at(this.wakesAtMs + 2, () => this.run(code))
      return
    }

    this.#enter()

    try {
      code()
    } catch (error) {
      this.uncaught(error)
    }
  }

  /** Schedules code in this realm. Unlike a timer, this is invisible to the product. */
  after(ms: number, code: () => void): void {
    this.stage.world.after(ms, () => this.run(code))
  }

  /** Stops the realm for good, and lets go of the product's objects in it. */
  kill(): void {
    this.isDead = true
    this.listeners = []
    this.#saved = []
    this.#suspended = undefined

    for (const timer of this.timers) {
      timer.clear()
    }
  }

  uncaught(error: unknown): void {
    this.stage.violation(
      'uncaught error',
      `${this.name}: ${(error as Error | undefined)?.stack ?? error}`,
    )
  }

  setTimer(ring: () => void, delayMs: number, repeats = false): Timer {
    // Node treats any out-of-range delay as one millisecond.
    const timer = new Timer(
      this,
      ring,
      delayMs >= 1 && delayMs < 2 ** 31 ? Math.trunc(delayMs) : 1,
      repeats,
    )

    if (this.stage.log) {
      timer.origin = new Error().stack?.split('\n').slice(3, 7).join('')
    }

    this.timers.add(timer)
    this.#arm(timer, this.stage.world.nowMs + timer.delayMs + this.timerLagMs)
    return timer
  }

  /**
   * Suspends the realm. If `stopsClock` is true, its monotonic clock and timers pause too.
   * Otherwise overdue timers fire when it wakes.
   */
  sleep(ms: number, stopsClock: boolean): void {
    this.wakesAtMs = this.stage.world.nowMs + ms
    this.#sleptMs += ms

    if (!stopsClock) {
      return
    }

    this.#monotonicOriginMs += ms

    for (const timer of this.timers) {
      timer.scheduled?.cancel()
      this.#arm(timer, (timer.scheduled?.atMs ?? 0) + ms)
    }
  }

  /** Like `sleep`, but lasts until `resume` is called. The monotonic clock keeps running. */
  suspend(): void {
    this.#suspended ??= []
    for (const timer of this.timers) {
      timer.scheduled?.cancel()
    }
  }

  resume(): void {
    const events = this.#suspended
    if (events === undefined) {
      return
    }

    this.#suspended = undefined

    for (const timer of this.timers) {
      this.#arm(timer, timer.scheduled?.atMs ?? 0)
    }

    for (const event of events) {
      this.after(0, event)
    }
  }

  #arm(timer: Timer, atMs: number): void {
    timer.scheduled = this.stage.world.at(atMs, () => {
      if (this.isAsleep) {
        return this.#arm(timer, this.wakesAtMs + 2)
      }

      if (timer.repeats && !this.isDead) {
        this.#arm(timer, this.stage.world.nowMs + timer.delayMs)
      } else {
        this.timers.delete(timer)
      }

      this.firedTimers++
      this.run(timer.ring)
    })
  }

  #enter(): void {
    current = this
    clockReadings = 0
    this.stage.modules.load(this.#saved)
  }

  #checkProgress(): void {
    if (++clockReadings > CLOCK_READINGS_MAX) {
      throw new Error('the page is frozen in an endless loop')
    }
  }
}
