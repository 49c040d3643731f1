// A circuit breaker, which decides whether a dependency may be called. The caller makes the calls and reports their outcomes.
//
//   closed     all calls pass; too many bad ones within the window open it
//   open       no call passes, for a time that doubles with each failed probe
//   half-open  one call at a time passes, as a probe; good ones close it, a bad one opens it
//
// The result of a call counts only if the state has not changed since the call began.

import type { Random } from '../../base/machine-interface.ts'

/** The timeout for calls to Durable Objects. A mailbox that reads from a cold disk needs one or two seconds. */
export const CALL_TIMEOUT_MS = 10_000

/**
 * Minimum number of calls before a class's breaker can open. A single failing object accounts for at most a quarter of them before its own
 * breaker opens.
 */
export const CLASS_CALLS_MIN = 20
/** How long a breaker stays open the first time. An object that was moved is reachable again by then. */
export const BREAKER_OPEN_MS = 1_000

/** Number of slices in the window of recent calls. Slices expire one at a time. */
const BREAKER_SLICES = 10
/**
 * Minimum number of calls before an object's breaker can open. Fewer failures could be due to chance, or to a deploy that moved the object.
 */
export const OBJECT_CALLS_MIN = 5
/** A dependency is healthy if at least this share of calls succeeds quickly. */
const HEALTHY_SHARE = 0.95
/** A dependency is unhealthy if less than this share of calls succeeds. */
const DEGRADED_SHARE = 0.8

export interface CallCounts {
  readonly calls: number
  readonly failed: number
  /** Calls that failed or were slow. Too many of these open the breaker. */
  readonly bad: number
  /** Calls that failed or took longer than `fastMs`. They lower the reported health. */
  readonly late: number
}

type Counts = { -readonly [name in keyof CallCounts]: number }

const none = (): Counts => ({ calls: 0, failed: 0, bad: 0, late: 0 })

class CallWindow {
  readonly #sliceMs: number
  readonly #slices: Counts[] = Array.from({ length: BREAKER_SLICES }, none)
  #sum = none()
  /** The index of the newest slice, counted from the Unix epoch. */
  #newest = 0

  constructor(windowMs: number) {
    this.#sliceMs = windowMs / BREAKER_SLICES
  }

  add(
    call: { readonly failed: boolean; readonly bad: boolean; readonly late: boolean },
    nowMs: number,
  ): void {
    this.#expire(nowMs)
    for (const counts of [this.#slices[this.#newest % BREAKER_SLICES] as Counts, this.#sum]) {
      counts.calls++
      if (call.failed) counts.failed++
      if (call.bad) counts.bad++
      if (call.late) counts.late++
    }
  }

  counts(nowMs: number): CallCounts {
    this.#expire(nowMs)
    return this.#sum
  }

  clear(): void {
    for (const slice of this.#slices) Object.assign(slice, none())
    this.#sum = none()
  }

  /** Drops the slices that have left the window. Does nothing if the clock went backwards. */
  #expire(nowMs: number): void {
    const newest = Math.floor(nowMs / this.#sliceMs)
    if (newest - this.#newest >= BREAKER_SLICES) {
      this.clear()
      this.#newest = newest
      return
    }
    while (this.#newest < newest) {
      const slice = this.#slices[++this.#newest % BREAKER_SLICES] as Counts
      this.#sum.calls -= slice.calls
      this.#sum.failed -= slice.failed
      this.#sum.bad -= slice.bad
      this.#sum.late -= slice.late
      Object.assign(slice, none())
    }
  }
}

export const BREAKER_STATES = ['closed', 'half-open', 'open'] as const
export type BreakerState = (typeof BREAKER_STATES)[number]
export const HEALTHS = ['healthy', 'degraded', 'unhealthy', 'unknown'] as const
export type Health = (typeof HEALTHS)[number]

export interface BreakerConfig {
  readonly windowMs: number
  /** Minimum number of calls in the window before the breaker can open. */
  readonly callsMin: number
  /** The share of bad calls at which the breaker opens. */
  readonly badShare: number
  /** A call that took this long is bad, even if it succeeded. */
  readonly slowMs: number
  /** Calls that take longer than this count as late. */
  readonly fastMs: number
  /** How long the breaker stays open the first time. Each failed probe doubles this, up to `openMaxMs`. */
  readonly openMs: number
  readonly openMaxMs: number
  /** How many consecutive successful probes close the breaker. */
  readonly successes: number
  /** A probe that has no result after this long counts as failed. */
  readonly probeMs: number
}

export const BREAKER: BreakerConfig = {
  // Long enough to evaluate a dependency that is called only once a second.
  windowMs: 10_000,
  callsMin: OBJECT_CALLS_MIN,
  badShare: 0.5,
  // Even when 1,000 peers join a room at once, each waits less than this.
  slowMs: 5_000,
  // A round trip across a continent, plus the object's own work.
  fastMs: 500,
  openMs: BREAKER_OPEN_MS,
  openMaxMs: 30_000,
  successes: 2,
  probeMs: CALL_TIMEOUT_MS,
}

/** Identifies a call in progress. Pass it to `record` when the call ends. */
export interface BreakerCall {
  readonly beganAtMs: number
  readonly epoch: number
}

export type BreakerVerdict =
  | { readonly pass: true; readonly call: BreakerCall }
  | { readonly pass: false; readonly retryAfterMs: number }

/** `inconclusive` means that the result says nothing about the dependency, for example because the caller cancelled the call. */
export type CallOutcome = 'succeeded' | 'failed' | 'inconclusive'

export class CircuitBreaker {
  readonly #config: BreakerConfig
  readonly #random: Random
  readonly #window: CallWindow
  #state: BreakerState = 'closed'
  #epoch = 0
  #openUntilMs = 0
  /** How many times the breaker has opened since it was last closed. */
  #openings = 0
  #probe: BreakerCall | undefined
  #successes = 0

  /** `random` adds jitter, so that different isolates do not all probe at the same moment. */
  constructor(config: BreakerConfig = BREAKER, random: Random = () => 0.5) {
    this.#config = config
    this.#random = random
    this.#window = new CallWindow(config.windowMs)
  }

  get state(): BreakerState {
    return this.#state
  }

  tryCall(nowMs: number): BreakerVerdict {
    this.#expireProbe(nowMs)
    if (this.#state === 'open') {
      if (nowMs < this.#openUntilMs)
        return { pass: false, retryAfterMs: Math.ceil(this.#openUntilMs - nowMs) }
      // Failures from before the breaker opened must not reopen it.
      this.#window.clear()
      this.#enter('half-open')
    }
    const call = { beganAtMs: nowMs, epoch: this.#epoch }
    if (this.#state === 'closed') return { pass: true, call }
    if (this.#probe !== undefined)
      return { pass: false, retryAfterMs: this.#probe.beganAtMs + this.#config.probeMs - nowMs }
    this.#probe = call
    return { pass: true, call }
  }

  record(call: BreakerCall, outcome: CallOutcome, nowMs: number): void {
    if (call.epoch !== this.#epoch) return
    if (call === this.#probe) this.#probe = undefined
    else if (this.#state !== 'closed') return
    if (outcome === 'inconclusive') return
    const bad = this.#count(call, outcome, nowMs)
    if (this.#state === 'closed') {
      if (bad && this.#shouldOpen(nowMs)) this.#open(nowMs)
    } else if (bad) this.#open(nowMs)
    else if (++this.#successes >= this.#config.successes) this.#close()
  }

  /** Records a call that did not go through `tryCall`. Such a call counts only while the breaker is closed. */
  recordUntracked(beganAtMs: number, outcome: CallOutcome, nowMs: number): void {
    this.record({ beganAtMs, epoch: this.#epoch }, outcome, nowMs)
  }

  isBad(call: { readonly beganAtMs: number }, outcome: CallOutcome, nowMs: number): boolean {
    if (outcome === 'inconclusive') return false
    return outcome === 'failed' || nowMs - call.beganAtMs >= this.#config.slowMs
  }

  counts(nowMs: number): CallCounts {
    return this.#window.counts(nowMs)
  }

  health(nowMs: number): Health {
    return healthOf(this.#state, this.counts(nowMs))
  }

  #count(call: BreakerCall, outcome: CallOutcome, nowMs: number): boolean {
    const bad = this.isBad(call, outcome, nowMs)
    const failed = outcome === 'failed'
    const late = failed || nowMs - call.beganAtMs > this.#config.fastMs
    this.#window.add({ failed, bad, late }, nowMs)
    return bad
  }

  #shouldOpen(nowMs: number): boolean {
    const { calls, bad } = this.#window.counts(nowMs)
    return calls >= this.#config.callsMin && bad >= calls * this.#config.badShare
  }

  #expireProbe(nowMs: number): void {
    const probe = this.#probe
    if (probe !== undefined && nowMs - probe.beganAtMs >= this.#config.probeMs) this.#open(nowMs)
  }

  #open(nowMs: number): void {
    const { openMs, openMaxMs } = this.#config
    const lengthMs = Math.min(openMaxMs, openMs * 2 ** this.#openings++)
    this.#openUntilMs = nowMs + lengthMs * (0.75 + this.#random() / 2)
    this.#enter('open')
  }

  #close(): void {
    this.#openings = 0
    this.#enter('closed')
  }

  #enter(state: BreakerState): void {
    this.#state = state
    this.#epoch++
    this.#probe = undefined
    this.#successes = 0
  }
}

/**
 * Returns the health of a dependency:
 * - unhealthy: the breaker is not closed, or fewer than 80 % of the calls succeed
 * - unknown: there were no calls
 * - healthy: at least 95 % of the calls succeeded within `fastMs`
 * - degraded: anything in between
 */
function healthOf(state: BreakerState, { calls, failed, late }: CallCounts): Health {
  if (state !== 'closed') return 'unhealthy'
  if (calls === 0) return 'unknown'
  if (1 - failed / calls < DEGRADED_SHARE) return 'unhealthy'
  return 1 - late / calls >= HEALTHY_SHARE ? 'healthy' : 'degraded'
}
