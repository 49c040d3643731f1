// A circuit breaker. It decides whether a dependency is called. Its owner makes the calls, and reports how each ended.
//
//   closed     all calls pass; too many bad ones within the window open it
//   open       no call passes, for a time that doubles with each failed probe
//   half-open  one call at a time passes, as a probe; good ones close it, a bad one opens it
//
// The result of a call counts only if the state has not changed since the call began.

import type { Random } from '../../base/machine-interface.ts'
import { type CallCounts, CallWindow } from './call-window.ts'
import {
  BREAKER_BAD_SHARE,
  BREAKER_OPEN_MAX_MS,
  BREAKER_OPEN_MS,
  BREAKER_SUCCESSES,
  BREAKER_WINDOW_MS,
  CALL_PROMPT_MS,
  CALL_SLOW_MS,
  CALL_TIMEOUT_MS,
  DEGRADED_SHARE,
  HEALTHY_SHARE,
  OBJECT_CALLS_MIN,
} from './limits.ts'

export const BREAKER_STATES = ['closed', 'half-open', 'open'] as const
export type BreakerState = (typeof BREAKER_STATES)[number]
export const HEALTHS = ['healthy', 'degraded', 'unhealthy', 'unknown'] as const
export type Health = (typeof HEALTHS)[number]

export interface BreakerConfig {
  readonly windowMs: number
  /** The breaker opens only if the window has at least this many calls. */
  readonly callsMin: number
  /** The share of bad calls that opens it. */
  readonly badShare: number
  /** A call that took this long is bad, even if it succeeded. */
  readonly slowMs: number
  /** A call that took less is prompt. */
  readonly promptMs: number
  /** How long it stays open at first, and at most. */
  readonly openMs: number
  readonly openMaxMs: number
  /** Number of good probes in a row that close it. */
  readonly successes: number
  /** A probe without a result has failed after this time. */
  readonly probeMs: number
}

export const BREAKER: BreakerConfig = {
  windowMs: BREAKER_WINDOW_MS,
  callsMin: OBJECT_CALLS_MIN,
  badShare: BREAKER_BAD_SHARE,
  slowMs: CALL_SLOW_MS,
  promptMs: CALL_PROMPT_MS,
  openMs: BREAKER_OPEN_MS,
  openMaxMs: BREAKER_OPEN_MAX_MS,
  successes: BREAKER_SUCCESSES,
  probeMs: CALL_TIMEOUT_MS,
}

/** A call in progress, for `ended`. */
export interface BreakerCall {
  readonly beganAtMs: number
  readonly era: number
}

export type BreakerVerdict =
  | { readonly pass: true; readonly call: BreakerCall }
  | { readonly pass: false; readonly retryAfterMs: number }

/**
 * `unheard`: the result says nothing about the dependency, for example because the caller gave up.
 */
export type CallOutcome = 'succeeded' | 'failed' | 'unheard'

export class CircuitBreaker {
  readonly #config: BreakerConfig
  readonly #random: Random
  readonly #window: CallWindow
  #state: BreakerState = 'closed'
  #era = 0
  #openUntilMs = 0
  /** How often it opened since it was last closed. */
  #openings = 0
  #probe: BreakerCall | undefined
  #successes = 0

  /** `random` spreads the probes of several clients over time. */
  constructor(config: BreakerConfig = BREAKER, random: Random = () => 0.5) {
    this.#config = config
    this.#random = random
    this.#window = new CallWindow(config.windowMs)
  }

  get state(): BreakerState {
    return this.#state
  }

  ask(nowMs: number): BreakerVerdict {
    this.#giveUpProbe(nowMs)
    if (this.#state === 'open') {
      if (nowMs < this.#openUntilMs)
        return { pass: false, retryAfterMs: Math.ceil(this.#openUntilMs - nowMs) }
      // Calls from before it opened must not open it again.
      this.#window.clear()
      this.#enter('half-open')
    }
    const call = { beganAtMs: nowMs, era: this.#era }
    if (this.#state === 'closed') return { pass: true, call }
    if (this.#probe !== undefined)
      return { pass: false, retryAfterMs: this.#probe.beganAtMs + this.#config.probeMs - nowMs }
    this.#probe = call
    return { pass: true, call }
  }

  ended(call: BreakerCall, outcome: CallOutcome, nowMs: number): void {
    if (call.era !== this.#era) return
    if (call === this.#probe) this.#probe = undefined
    else if (this.#state !== 'closed') return
    if (outcome === 'unheard') return
    const bad = this.#note(call, outcome, nowMs)
    if (this.#state === 'closed') {
      if (bad && this.#isTooBad(nowMs)) this.#open(nowMs)
    } else if (bad) this.#open(nowMs)
    else if (++this.#successes >= this.#config.successes) this.#close()
  }

  /** Reports a call that was made without `ask`. It counts only while the breaker is closed. */
  noted(beganAtMs: number, outcome: CallOutcome, nowMs: number): void {
    this.ended({ beganAtMs, era: this.#era }, outcome, nowMs)
  }

  isBad(call: { readonly beganAtMs: number }, outcome: CallOutcome, nowMs: number): boolean {
    if (outcome === 'unheard') return false
    return outcome === 'failed' || nowMs - call.beganAtMs >= this.#config.slowMs
  }

  counts(nowMs: number): CallCounts {
    return this.#window.counts(nowMs)
  }

  health(nowMs: number): Health {
    return healthOf(this.#state, this.counts(nowMs))
  }

  #note(call: BreakerCall, outcome: CallOutcome, nowMs: number): boolean {
    const bad = this.isBad(call, outcome, nowMs)
    const failed = outcome === 'failed'
    const late = failed || nowMs - call.beganAtMs > this.#config.promptMs
    this.#window.note({ failed, bad, late }, nowMs)
    return bad
  }

  #isTooBad(nowMs: number): boolean {
    const { calls, bad } = this.#window.counts(nowMs)
    return calls >= this.#config.callsMin && bad >= calls * this.#config.badShare
  }

  #giveUpProbe(nowMs: number): void {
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
    this.#era++
    this.#probe = undefined
    this.#successes = 0
  }
}

/**
 * Returns the health of a dependency:
 * - unhealthy: the breaker is not closed, or fewer than 80 % of the calls succeed
 * - unknown: there were no calls
 * - healthy: at least 95 % of the calls were prompt and succeeded
 * - degraded: anything between
 */
function healthOf(state: BreakerState, { calls, failed, late }: CallCounts): Health {
  if (state !== 'closed') return 'unhealthy'
  if (calls === 0) return 'unknown'
  if (1 - failed / calls < DEGRADED_SHARE) return 'unhealthy'
  return 1 - late / calls >= HEALTHY_SHARE ? 'healthy' : 'degraded'
}
