// A circuit breaker, which decides whether a dependency may be called. The caller makes the calls
// and reports their outcomes.
//
//   closed     all calls pass; the breaker opens if too many recent calls are bad
//   open       no call passes, for a time that doubles with each failed probe
//   half-open  one call at a time passes, as a probe; successful probes close the breaker,
//              and a bad probe opens it again
//
// A call is bad if it fails or takes several seconds.
//
// The result of a call counts only if the state has not changed since the call began.

import { backoffMs } from '../../base/backoff.ts'
import type { Random } from '../../base/machine-interface.ts'

/**
 * The timeout for calls to Durable Objects. It is generous because a mailbox can take one or two
 * seconds to load its data from disk.
 */
export const CALL_TIMEOUT_MS = 10_000

/**
 * Minimum number of calls before an object's breaker can open. Fewer failures could be due to
 * chance, or to a deploy that moved the object.
 */
export const OBJECT_CALLS_MIN = 5
/** A class's breaker counts one failure for each object, so this many objects must fail. */
export const CLASS_CALLS_MIN = 4 * OBJECT_CALLS_MIN

export const BREAKER = {
  /**
   * Length of the window over which calls are counted. This is long enough to evaluate a dependency
   * that is called only once a second.
   */
  windowMs: 10_000,
  /** The window is divided into this many time slices, so that calls expire gradually. */
  slices: 10,
  /** The fraction of bad calls at which the breaker opens. */
  badShare: 0.5,
  /**
   * A call that takes this long is bad, even if it succeeds. Even when 1,000 peers join a room at
   * once, each join is faster.
   */
  badAfterMs: 5_000,
  /**
   * A call that takes longer than this counts as late. The threshold allows for a round trip across
   * a continent and for the object's own work.
   */
  lateAfterMs: 500,
  /**
   * How long the breaker stays open the first time. This is long enough for an object that
   * Cloudflare is migrating to become reachable again. Each failed probe doubles it, up to
   * `openMaxMs`.
   */
  openMs: 1_000,
  openMaxMs: 30_000,
  /** Number of consecutive successful probes that close the breaker. */
  successes: 2,
  /** A probe counts as failed if it has no result after this time. */
  probeMs: CALL_TIMEOUT_MS,
  /** A dependency is healthy if at least this share of calls succeeds without being late. */
  healthyFromShare: 0.95,
  /** A dependency is unhealthy if less than this share of calls succeeds. */
  unhealthyBelowShare: 0.8,
} as const

export interface CallCounts {
  readonly calls: number
  readonly failed: number
  /** Calls that failed or took `badAfterMs` or longer. Too many of them open the breaker. */
  readonly bad: number
  /** Calls that failed or took longer than `lateAfterMs`. They lower the reported health. */
  readonly late: number
}

const NO_CALLS: CallCounts = { calls: 0, failed: 0, bad: 0, late: 0 }

function addCounts(a: CallCounts, b: CallCounts): CallCounts {
  return {
    calls: a.calls + b.calls,
    failed: a.failed + b.failed,
    bad: a.bad + b.bad,
    late: a.late + b.late,
  }
}

export const BREAKER_STATES = ['closed', 'half-open', 'open'] as const
export type BreakerState = (typeof BREAKER_STATES)[number]
export const HEALTHS = ['healthy', 'degraded', 'unhealthy', 'unknown'] as const
export type BreakerHealth = (typeof HEALTHS)[number]

/** Identifies a call in progress. Pass it to `record` when the call ends. */
export interface BreakerCall {
  readonly beganAtMs: number
  /** Identifies the state that the breaker was in when the call began. */
  readonly epoch: number
}

export type BreakerVerdict =
  | { readonly pass: true; readonly call: BreakerCall }
  | { readonly pass: false; readonly retryAfterMs: number }

/**
 * `inconclusive` means that the result says nothing about the dependency, for example because the
 * caller cancelled the call.
 */
export type CallOutcome = 'succeeded' | 'failed' | 'inconclusive'

/** The values of `BREAKER` that a breaker may override. */
type Tuning = Readonly<Record<'badAfterMs' | 'badShare' | 'probeMs' | 'windowMs', number>>

export class CircuitBreaker {
  readonly #callsMin: number
  readonly #random: Random
  readonly #tuning: Tuning
  /** The counts of the latest time slices that had calls, oldest first. */
  #slices: { readonly index: number; counts: CallCounts }[] = []
  #state: BreakerState = 'closed'
  /** Counts the changes of state, so that we can recognize calls that began in an earlier one. */
  #epoch = 0
  #openUntilMs = 0
  /** How many times the breaker has opened since it was last closed. */
  #openings = 0
  /** The one call that is in progress while the breaker is half open. */
  #probe: BreakerCall | undefined
  /** The number of successful probes since the breaker became half open. */
  #successes = 0

  /**
   * @param callsMin Minimum number of calls in the window before the breaker can open.
   * @param random Adds jitter, so that different isolates do not all probe at the same moment.
   */
  constructor(
    callsMin = OBJECT_CALLS_MIN,
    random: Random = () => 0.5,
    tuning: Partial<Tuning> = {},
  ) {
    this.#callsMin = callsMin
    this.#random = random
    this.#tuning = { ...BREAKER, ...tuning }
  }

  get state(): BreakerState {
    return this.#state
  }

  /**
   * Returns true if `tryCall` would pass now, without beginning a call. Like `tryCall`, it first
   * opens the breaker if its probe is overdue.
   */
  wouldPass(nowMs: number): boolean {
    this.#expireProbe(nowMs)

    switch (this.#state) {
      case 'closed':
        return true
      case 'half-open':
        return this.#probe === undefined
      case 'open':
        return nowMs >= this.#openUntilMs
    }
  }

  tryCall(nowMs: number): BreakerVerdict {
    this.#expireProbe(nowMs)

    if (this.#state === 'open') {
      if (nowMs < this.#openUntilMs) {
        return { pass: false, retryAfterMs: Math.ceil(this.#openUntilMs - nowMs) }
      }

      // The open period is over, so this call becomes the first probe. We discard the earlier
      // failures, so that they cannot open the breaker a second time.
      this.#slices = []
      this.#enter('half-open')
    }

    const call = { beganAtMs: nowMs, epoch: this.#epoch }
    if (this.#state === 'closed') {
      return { pass: true, call }
    }

    // We are half open, so only one call may be in progress.
    if (this.#probe !== undefined) {
      return { pass: false, retryAfterMs: this.#probe.beganAtMs + this.#tuning.probeMs - nowMs }
    }

    this.#probe = call
    return { pass: true, call }
  }

  record(call: BreakerCall, outcome: CallOutcome, nowMs: number): void {
    if (call.epoch !== this.#epoch) {
      return
    }

    const isProbe = call === this.#probe
    if (isProbe) {
      this.#probe = undefined
    }

    // Unless the breaker is closed, only the result of its probe counts.
    const isRelevant = isProbe || this.#state === 'closed'
    if (!isRelevant || outcome === 'inconclusive') {
      return
    }

    const isBad = this.isBad(call, outcome, nowMs)
    this.#addToCounts(call, outcome, nowMs)

    if (isProbe) {
      this.#onProbeResult(isBad, nowMs)
    } else if (isBad && this.#shouldOpen(nowMs)) {
      this.#open(nowMs)
    }
  }

  /**
   * Records a call that did not go through `tryCall`. Such a call counts only while the breaker is
   * closed.
   */
  recordWithoutTry(beganAtMs: number, outcome: CallOutcome, nowMs: number): void {
    this.record({ beganAtMs, epoch: this.#epoch }, outcome, nowMs)
  }

  isBad(call: { readonly beganAtMs: number }, outcome: CallOutcome, nowMs: number): boolean {
    if (outcome === 'inconclusive') {
      return false
    }

    return outcome === 'failed' || nowMs - call.beganAtMs >= this.#tuning.badAfterMs
  }

  counts(nowMs: number): CallCounts {
    const currentIndex = this.#sliceIndexAt(nowMs)
    const recent = this.#slices.filter(({ index }) => index > currentIndex - BREAKER.slices)
    return recent.reduce((total, { counts }) => addCounts(total, counts), NO_CALLS)
  }

  health(nowMs: number): BreakerHealth {
    return classifyHealth(this.#state, this.counts(nowMs))
  }

  /** Returns the index of the time slice that contains this moment. */
  #sliceIndexAt(nowMs: number): number {
    return Math.floor(nowMs / (this.#tuning.windowMs / BREAKER.slices))
  }

  #addToCounts(call: BreakerCall, outcome: CallOutcome, nowMs: number): void {
    const hasFailed = outcome === 'failed'
    const isLate = hasFailed || nowMs - call.beganAtMs > BREAKER.lateAfterMs
    const counts = {
      calls: 1,
      failed: hasFailed ? 1 : 0,
      bad: this.isBad(call, outcome, nowMs) ? 1 : 0,
      late: isLate ? 1 : 0,
    }

    // If the clock has gone backwards, the call is added to the newest slice.
    const index = this.#sliceIndexAt(nowMs)
    const newest = this.#slices.at(-1)
    if (newest !== undefined && newest.index >= index) {
      newest.counts = addCounts(newest.counts, counts)
    } else {
      this.#slices = [...this.#slices, { index, counts }].slice(-BREAKER.slices)
    }
  }

  #onProbeResult(isBad: boolean, nowMs: number): void {
    if (isBad) {
      return this.#open(nowMs)
    }

    this.#successes++
    if (this.#successes >= BREAKER.successes) {
      this.#close()
    }
  }

  #shouldOpen(nowMs: number): boolean {
    const { calls, bad } = this.counts(nowMs)
    return calls >= this.#callsMin && bad >= calls * this.#tuning.badShare
  }

  /** Treats a probe that has never reported its result as failed. */
  #expireProbe(nowMs: number): void {
    const probe = this.#probe
    if (probe !== undefined && nowMs - probe.beganAtMs >= this.#tuning.probeMs) {
      this.#open(nowMs)
    }
  }

  #open(nowMs: number): void {
    const lengthMs = backoffMs(this.#openings, BREAKER.openMs, BREAKER.openMaxMs)
    const jitter = 0.75 + this.#random() / 2

    this.#openings++
    this.#openUntilMs = nowMs + lengthMs * jitter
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
 * - healthy: at least 95 % of the calls succeeded within `lateAfterMs`
 * - degraded: anything in between
 */
function classifyHealth(state: BreakerState, { calls, failed, late }: CallCounts): BreakerHealth {
  if (state !== 'closed') {
    return 'unhealthy'
  }

  if (calls === 0) {
    return 'unknown'
  }

  if (1 - failed / calls < BREAKER.unhealthyBelowShare) {
    return 'unhealthy'
  }

  return 1 - late / calls >= BREAKER.healthyFromShare ? 'healthy' : 'degraded'
}
