// The health of one edge, which the failover machine (machine.ts) uses to choose between edges. A
// *test* is one health check.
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

import type { Random } from '../base/machine-interface.ts'
import { LONG_AGO, NEVER } from '../base/units.ts'
import { Probation } from './probation.ts'
import { TestSchedule } from './test-schedule.ts'
import { EDGE_FAILURES_MAX, SUSPECT_TEST_INTERVAL_MS } from './timing.ts'
import { type EdgeState, WITHDRAWN_RANK } from './types.ts'

interface EdgeIdentity {
  /** The edge's position in the client's list. */
  readonly index: number
  /** True if another edge or a peer has named this one, and false if the application has. */
  readonly isDiscovered: boolean
  /** The order of preference, lowest first. */
  readonly rank: number
}

export class EdgeHealth {
  readonly index: number
  readonly isDiscovered: boolean
  readonly tests: TestSchedule
  /** Tells when a recovering edge has been stable for long enough. */
  readonly probation = new Probation()
  #rank: number
  #state: EdgeState = 'untried'
  #scheduledReturnAtMs = NEVER

  // Signs of life.
  #hasEverAnswered = false
  #lastTestAnswerAtMs = LONG_AGO
  /** Set when a socket's pings go unanswered, until the edge answers again. */
  #silentSinceMs: number | undefined

  // Failures since the last success of the same kind.
  #missedTests = 0
  #refusedSockets = 0
  #lastRefusalAtMs = LONG_AGO

  constructor({ index, isDiscovered, rank }: EdgeIdentity, random: Random) {
    this.index = index
    this.isDiscovered = isDiscovered
    this.tests = new TestSchedule(random)
    this.#rank = rank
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
    return this.#rank === WITHDRAWN_RANK
  }

  /** When the client plans to go back to this edge, or `NEVER`. */
  get scheduledReturnAtMs(): number {
    return this.#scheduledReturnAtMs
  }

  setRank(rank: number): void {
    this.#rank = rank
  }

  /** The application's edges are preferred to discovered ones. Otherwise the lower rank wins. */
  isPreferredTo(other: EdgeHealth): boolean {
    if (this.isDiscovered !== other.isDiscovered) {
      return other.isDiscovered
    }

    return this.#rank < other.#rank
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

  onTestAnswered(nowMs: number): void {
    this.tests.finish()
    this.#lastTestAnswerAtMs = nowMs
    this.#recordSignOfLife()

    if (this.#state === 'failed') {
      this.#state = 'recovering'
      this.probation.begin(nowMs)
    }

    if (this.#state === 'recovering') {
      this.probation.onTestPassed()
      this.tests.scheduleForRecovering(nowMs)
    } else if (this.#refusedSockets === 0) {
      // An edge that answers tests but refuses sockets remains suspect.
      this.#state = 'healthy'
    }
  }

  onTestMissed(allEdges: readonly EdgeHealth[], nowMs: number): void {
    this.tests.finish()
    this.#missedTests++

    const hasWorkedUntilNow = this.#hasEverAnswered && this.isTrusted
    const mayBeOurNetwork = !this.#hasAnotherAnsweredDuringSilence(allEdges)
    const getsAnotherChance =
      hasWorkedUntilNow && mayBeOurNetwork && this.#missedTests < EDGE_FAILURES_MAX

    if (getsAnotherChance) {
      this.#state = 'suspect'
      this.tests.scheduleForSuspect(nowMs)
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

    this.tests.scheduleNow(nowMs)
  }

  markFailed(nowMs: number): void {
    this.#state = 'failed'
    this.#scheduledReturnAtMs = NEVER
    this.#refusedSockets = 0

    this.probation.onEdgeFailed(nowMs)
    this.tests.scheduleWithBackoff(nowMs)
  }

  /** Treats the edge as failed until it answers a test, without counting a new failure. */
  markFailedAndTestNow(nowMs: number): void {
    this.#state = 'failed'
    this.tests.resetBackoff()
    this.tests.scheduleNow(nowMs)
  }

  // ---- recovering -------------------------------------------------------------------------------

  endRecovery(): void {
    this.#state = 'healthy'
    this.tests.resetBackoff()
    this.tests.cancel()
  }

  scheduleReturn(atMs: number): void {
    this.#scheduledReturnAtMs = atMs
  }

  /** The edge has recovered, but the client has found a better one in the meantime. */
  markHealthyWithoutReturn(): void {
    this.#scheduledReturnAtMs = NEVER
    this.#state = 'healthy'
  }

  /** The client now uses this edge instead of `previous`, which may be the same one. */
  onChosen(previous: EdgeHealth, nowMs: number): void {
    this.#scheduledReturnAtMs = NEVER
    this.tests.resetBackoff()

    if (this.#state !== 'recovering') {
      return
    }

    // Another failure counts against this edge only if we could have stayed with a working one.
    if (previous.isTrusted) {
      this.probation.onClientReturned(nowMs)
    }

    this.endRecovery()
  }
}
