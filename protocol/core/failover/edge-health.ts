// The health of one edge, which the failover machine (machine.ts) uses to choose between edges.
//
//   from                         to           when
//   untried, suspect             healthy      it accepts a socket, or answers a test
//   untried, healthy             suspect      a socket is lost or refused, or it misses a test
//   any state                    failed       it refuses three sockets or misses three tests
//   failed                       recovering   it answers a test
//   recovering                   healthy      the machine chooses it, or calls `endRecovery`
//
// One missed test is enough to fail an edge that has never answered, that is still recovering, or
// that stays silent while another edge answers.

import { backoffMs } from '../base/backoff.ts'
import type { Random } from '../base/machine-interface.ts'
import { LONG_AGO, NEVER } from '../base/units.ts'
import {
  EDGE_FAILURES_MAX,
  EDGE_PAUSE_MAX_MS,
  EDGE_PAUSE_MIN_MS,
  EDGE_STEADY_MAX_MS,
  EDGE_STEADY_MS,
  RECOVERY_TEST_INTERVAL_MS,
  RECOVERY_TESTS_MIN,
  RELAPSE_WINDOW_MS,
  SUSPECT_TEST_INTERVAL_MS,
} from './limits.ts'

/**
 * An edge is `untried` until we first contact it, and `suspect` while we test it after a failure. A
 * `failed` edge that answers again is `recovering` until it has been stable for long enough.
 */
export type EdgeState = 'untried' | 'healthy' | 'suspect' | 'failed' | 'recovering'

/** The rank of a discovered edge that is no longer recommended, and that we do not switch to. */
export const WITHDRAWN_RANK = Number.POSITIVE_INFINITY

/** Each relapse multiplies the length of the probation by this. */
const RELAPSE_FACTOR = 4

/** The bounds of a random factor for a delay, which keeps clients from testing in step. */
interface Jitter {
  readonly min: number
  readonly max: number
}

const SOONER: Jitter = { min: 0.5, max: 1 }
/** The tests of a recovering edge must span a minimum time, so they never come early. */
const LATER: Jitter = { min: 1, max: 1.25 }

interface EdgeIdentity {
  /** The edge's position in the client's list. */
  readonly index: number
  /** True if another edge or a peer has named this one, and false if the application has. */
  readonly isDiscovered: boolean
  readonly rank: number
}

export class EdgeHealth {
  readonly index: number
  readonly isDiscovered: boolean
  /** The order of preference, lowest first. */
  rank: number
  /** When the next test is due, or `NEVER`. */
  testAtMs = NEVER
  /** When the client plans to go back to this edge, or `NEVER`. */
  returnAtMs = NEVER
  readonly #random: Random
  #state: EdgeState = 'untried'
  #isTesting = false
  /** How often the pause between the tests of a failed edge has doubled. */
  #backoffStep = 0

  // Signs of life.
  #hasEverAnswered = false
  #lastTestAnswerAtMs = LONG_AGO
  /** Set when a socket's pings go unanswered, until the edge answers again. */
  #silentSinceMs: number | undefined

  // Failures since the last success of the same kind.
  #missedTests = 0
  #refusedSockets = 0
  #lastRefusalAtMs = LONG_AGO

  // The probation, during which a recovering edge must prove that it is stable.
  #probationMs = EDGE_STEADY_MS
  #probationBeganAtMs = 0
  #passedTests = 0
  /** When the client last returned to the edge, unless the edge has failed since. */
  #lastReturnAtMs: number | undefined

  constructor({ index, isDiscovered, rank }: EdgeIdentity, random: Random) {
    this.index = index
    this.isDiscovered = isDiscovered
    this.rank = rank
    this.#random = random
  }

  get state(): EdgeState {
    return this.#state
  }

  /** True unless the edge has failed, or is still recovering from that. */
  get isTrusted(): boolean {
    return this.#state !== 'failed' && this.#state !== 'recovering'
  }

  /** True for a discovered edge that is no longer recommended. */
  get isWithdrawn(): boolean {
    return this.rank === WITHDRAWN_RANK
  }

  /** The application's edges are preferred to discovered ones. Otherwise the lower rank wins. */
  isPreferredTo(other: EdgeHealth): boolean {
    if (this.isDiscovered !== other.isDiscovered) {
      return other.isDiscovered
    }

    return this.rank < other.rank
  }

  // ---- sockets ----------------------------------------------------------------------------------

  onSocketAccepted(): void {
    this.#recordSignOfLife()
    this.#refusedSockets = 0

    if (this.isTrusted) {
      this.#state = 'healthy'
    }
  }

  /** Returns false, and does nothing, if the refusal is part of a failure that we know of. */
  onSocketRefused(nowMs: number): boolean {
    const isSameIncident = nowMs - this.#lastRefusalAtMs < SUSPECT_TEST_INTERVAL_MS
    if (this.#state === 'failed' || isSameIncident) {
      return false
    }

    this.#lastRefusalAtMs = nowMs
    this.#refusedSockets++

    if (this.#refusedSockets >= EDGE_FAILURES_MAX) {
      this.markFailed(nowMs)
    } else {
      this.markSuspect(nowMs)
    }

    return true
  }

  onPingsUnanswered(nowMs: number): void {
    this.#silentSinceMs ??= nowMs
    this.markSuspect(nowMs)
  }

  // ---- tests ------------------------------------------------------------------------------------

  /** Returns false if a test is in progress already, which then stands in for the due one. */
  startTest(): boolean {
    const wasIdle = !this.#isTesting
    this.#isTesting = true
    this.testAtMs = NEVER

    return wasIdle
  }

  #scheduleTest(delayMs: number, { min, max }: Jitter, nowMs: number): void {
    this.testAtMs = nowMs + delayMs * (min + this.#random() * (max - min))
  }

  onTestAnswered(nowMs: number): void {
    this.#isTesting = false
    this.#lastTestAnswerAtMs = nowMs
    this.#recordSignOfLife()

    if (this.#state === 'failed') {
      this.#state = 'recovering'
      this.#probationBeganAtMs = nowMs
      this.#passedTests = 0
    }

    if (this.#state === 'recovering') {
      this.#passedTests++
      this.#scheduleTest(RECOVERY_TEST_INTERVAL_MS, LATER, nowMs)
    } else if (this.#refusedSockets === 0) {
      // An edge that answers tests but refuses sockets remains suspect.
      this.#state = 'healthy'
    }
  }

  onTestMissed(allEdges: readonly EdgeHealth[], nowMs: number): void {
    this.#isTesting = false
    this.#missedTests++

    const hasWorkedUntilNow = this.#hasEverAnswered && this.isTrusted
    const mayBeOurNetwork = !this.#hasAnotherAnsweredDuringSilence(allEdges)
    const getsAnotherChance =
      hasWorkedUntilNow && mayBeOurNetwork && this.#missedTests < EDGE_FAILURES_MAX

    if (getsAnotherChance) {
      this.#state = 'suspect'
      this.#scheduleTest(SUSPECT_TEST_INTERVAL_MS, SOONER, nowMs)
    } else {
      this.markFailed(nowMs)
    }
  }

  #hasAnotherAnsweredDuringSilence(allEdges: readonly EdgeHealth[]): boolean {
    const sinceMs = this.#silentSinceMs
    return sinceMs !== undefined && allEdges.some((other) => other.#lastTestAnswerAtMs >= sinceMs)
  }

  #recordSignOfLife(): void {
    this.#hasEverAnswered = true
    this.#missedTests = 0
    this.#silentSinceMs = undefined
  }

  // ---- failing ----------------------------------------------------------------------------------

  /** Has the edge tested at once, unless we know already that it has failed. */
  markSuspect(nowMs: number): void {
    if (this.#state === 'failed') {
      return
    }

    if (this.isTrusted) {
      this.#state = 'suspect'
    }

    this.testAtMs = nowMs
  }

  markFailed(nowMs: number): void {
    this.#state = 'failed'
    this.returnAtMs = NEVER
    this.#refusedSockets = 0

    // An edge that fails again soon after a return has relapsed, and its next probation is longer.
    if (this.#lastReturnAtMs !== undefined) {
      const isRelapse = nowMs - this.#lastReturnAtMs < RELAPSE_WINDOW_MS
      const longerMs = Math.min(EDGE_STEADY_MAX_MS, this.#probationMs * RELAPSE_FACTOR)
      this.#probationMs = isRelapse ? longerMs : EDGE_STEADY_MS
      this.#lastReturnAtMs = undefined
    }

    const pauseMs = backoffMs(this.#backoffStep++, EDGE_PAUSE_MIN_MS, EDGE_PAUSE_MAX_MS)
    this.#scheduleTest(pauseMs, SOONER, nowMs)
  }

  /** Treats the edge as failed until it answers a test, without counting a new failure. */
  markFailedAndTestNow(nowMs: number): void {
    this.#state = 'failed'
    this.#backoffStep = 0
    this.testAtMs = nowMs
  }

  // ---- recovering -------------------------------------------------------------------------------

  isProbationOver(nowMs: number): boolean {
    const hasLasted = nowMs - this.#probationBeganAtMs >= this.#probationMs
    return hasLasted && this.#passedTests >= RECOVERY_TESTS_MIN
  }

  endRecovery(): void {
    this.#state = 'healthy'
    this.#backoffStep = 0
    this.testAtMs = NEVER
  }

  /** The edge has recovered, but the client has found a better one in the meantime. */
  markHealthyWithoutReturn(): void {
    this.returnAtMs = NEVER
    this.#state = 'healthy'
  }

  /** The client now uses this edge instead of `previous`, which may be the same one. */
  onChosen(previous: EdgeHealth, nowMs: number): void {
    this.returnAtMs = NEVER
    this.#backoffStep = 0

    if (this.#state !== 'recovering') {
      return
    }

    // Another failure counts against this edge only if we could have stayed with a working one.
    if (previous.isTrusted) {
      this.#lastReturnAtMs = nowMs
    }

    this.endRecovery()
  }
}
