// The health of one edge, which the failover machine (machine.ts) uses to choose between edges.
//
// An edge starts as `untried`, and is `healthy` once it answers. A lost socket makes it `suspect`,
// and it gets a *test*, which is one health check. After three failures it has `failed`, and is
// tested ever less often. When it answers again, it is `recovering` until it has been stable for
// long enough that the client can *return* to it.

import { backoffMs } from '../base/backoff.ts'
import type { Random } from '../base/machine-interface.ts'
import { NEVER } from '../base/units.ts'
import { EDGE_STEADY_MS } from './limits.ts'
import {
  EDGE_FAILURES_MAX,
  EDGE_PAUSE_MAX_MS,
  EDGE_PAUSE_MIN_MS,
  EDGE_STEADY_MAX_MS,
  RECOVERY_TEST_INTERVAL_MS,
  RECOVERY_TESTS_MIN,
  RELAPSE_WINDOW_MS,
  SUSPECT_TEST_INTERVAL_MS,
} from './timing.ts'
import type { EdgeState } from './types.ts'

interface EdgeIdentity {
  /** The edge's position in the client's list. */
  readonly index: number
  /** True if another edge or a peer has named this one, and false if the application has. */
  readonly isDiscovered: boolean
  /** The order of preference, lowest first. An edge with the rank `NEVER` is no longer tried. */
  readonly rank: number
}

export class EdgeHealth {
  readonly index: number
  readonly isDiscovered: boolean
  readonly #random: Random
  #rank: number
  #state: EdgeState = 'untried'

  // Signs of life.
  #hasEverAnswered = false
  #testAnsweredAtMs: number | undefined
  /** Set when a socket's pings go unanswered, until the edge answers again. */
  #silentSinceMs: number | undefined

  // Failures since the last success of the same kind.
  #failedTests = 0
  #refusedSockets = 0
  #refusedAtMs: number | undefined

  // Tests.
  #isTesting = false
  #testAtMs = NEVER
  /** How often the pause between the tests of a failed edge has doubled. */
  #backoffStep = 0

  // Recovery.
  #passedTests = 0
  #recoveringSinceMs = 0
  /** How long the edge must be stable before the client returns. */
  #steadyMs = EDGE_STEADY_MS
  #returnAtMs = NEVER
  /** When the client last returned to this edge, unless the edge has failed since. */
  #returnedAtMs: number | undefined

  constructor({ index, isDiscovered, rank }: EdgeIdentity, random: Random) {
    this.index = index
    this.isDiscovered = isDiscovered
    this.#rank = rank
    this.#random = random
  }

  get state(): EdgeState {
    return this.#state
  }

  get isUsable(): boolean {
    return this.#state !== 'failed' && this.#state !== 'recovering'
  }

  get isWithdrawn(): boolean {
    return this.#rank === NEVER
  }

  get testAtMs(): number {
    return this.#testAtMs
  }

  get returnAtMs(): number {
    return this.#returnAtMs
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

    if (this.isUsable) {
      this.#state = 'healthy'
    }
  }

  /** Counts a refusal, and returns false if it is part of a failure that we know of already. */
  countRefusal(nowMs: number): boolean {
    const isSameIncident =
      this.#refusedAtMs !== undefined && nowMs - this.#refusedAtMs < SUSPECT_TEST_INTERVAL_MS
    if (this.#state === 'failed' || isSameIncident) {
      return false
    }

    this.#refusedAtMs = nowMs
    this.#refusedSockets++
    return true
  }

  get hasRefusedTooOften(): boolean {
    return this.#refusedSockets >= EDGE_FAILURES_MAX
  }

  onPingsUnanswered(nowMs: number): void {
    this.#silentSinceMs ??= nowMs
  }

  #recordSignOfLife(): void {
    this.#hasEverAnswered = true
    this.#failedTests = 0
    this.#silentSinceMs = undefined
  }

  // ---- tests ------------------------------------------------------------------------------------

  requestTest(nowMs: number): void {
    this.#testAtMs = nowMs
  }

  cancelTest(): void {
    this.#testAtMs = NEVER
  }

  /** Returns false if a test is in progress already, which then stands in for this one. */
  startTest(): boolean {
    const wasIdle = !this.#isTesting
    this.#isTesting = true
    this.cancelTest()

    return wasIdle
  }

  onTestAnswered(nowMs: number): void {
    this.#isTesting = false
    this.#testAnsweredAtMs = nowMs
    this.#recordSignOfLife()

    if (this.#state === 'failed') {
      this.#state = 'recovering'
      this.#passedTests = 0
      this.#recoveringSinceMs = nowMs
    }

    if (this.#state === 'recovering') {
      this.#passedTests++
      this.#testAtMs = nowMs + RECOVERY_TEST_INTERVAL_MS * (1 + this.#random() / 4)
    } else if (this.#refusedSockets === 0) {
      // An edge that answers tests but refuses sockets remains suspect.
      this.#state = 'healthy'
    }
  }

  onTestUnanswered(allEdges: readonly EdgeHealth[], nowMs: number): void {
    this.#isTesting = false
    this.#failedTests++

    // An edge gets further chances only if it has worked until now, and if the fault may be ours.
    const hasWorked = this.#hasEverAnswered && this.isUsable
    const isOurNetworkUp = allEdges.some((other) => other.#hasAnsweredSince(this.#silentSinceMs))
    if (!hasWorked || isOurNetworkUp || this.#failedTests >= EDGE_FAILURES_MAX) {
      return this.markFailed(nowMs)
    }

    this.#state = 'suspect'
    this.#testAtMs = nowMs + this.#withJitter(SUSPECT_TEST_INTERVAL_MS)
  }

  #hasAnsweredSince(sinceMs: number | undefined): boolean {
    const answeredAtMs = this.#testAnsweredAtMs
    return sinceMs !== undefined && answeredAtMs !== undefined && answeredAtMs >= sinceMs
  }

  // ---- failing ----------------------------------------------------------------------------------

  markSuspect(nowMs: number): void {
    if (this.isUsable) {
      this.#state = 'suspect'
    }

    this.requestTest(nowMs)
  }

  markFailed(nowMs: number): void {
    // If the edge failed soon after we returned to it, we wait longer before the next return.
    if (this.#returnedAtMs !== undefined) {
      const isRelapse = nowMs - this.#returnedAtMs < RELAPSE_WINDOW_MS
      this.#steadyMs = isRelapse ? Math.min(EDGE_STEADY_MAX_MS, this.#steadyMs * 4) : EDGE_STEADY_MS
    }

    this.#state = 'failed'
    this.#returnedAtMs = undefined
    this.#returnAtMs = NEVER
    this.#refusedSockets = 0

    const pauseMs = backoffMs(this.#backoffStep, EDGE_PAUSE_MIN_MS, EDGE_PAUSE_MAX_MS)
    this.#backoffStep++
    this.#testAtMs = nowMs + this.#withJitter(pauseMs)
  }

  /** Treats the edge as failed until it answers a test, which is due at once. */
  startRetrying(nowMs: number): void {
    this.#state = 'failed'
    this.#backoffStep = 0
    this.requestTest(nowMs)
  }

  /** Returns a random delay between half of the given one and all of it. */
  #withJitter(delayMs: number): number {
    return delayMs * (0.5 + this.#random() / 2)
  }

  // ---- recovering -------------------------------------------------------------------------------

  /** True if a recovering edge has been stable for long enough. */
  isSteady(nowMs: number): boolean {
    const stableMs = nowMs - this.#recoveringSinceMs
    return this.#passedTests >= RECOVERY_TESTS_MIN && stableMs >= this.#steadyMs
  }

  endRecovery(): void {
    this.#state = 'healthy'
    this.#backoffStep = 0
    this.cancelTest()
  }

  scheduleReturn(atMs: number): void {
    this.#returnAtMs = atMs
  }

  /** The edge has recovered, but the client has found a better one in the meantime. */
  cancelReturn(): void {
    this.#returnAtMs = NEVER
    this.#state = 'healthy'
  }

  /** The client now uses this edge instead of `previous`, which may be the same one. */
  onChosen(previous: EdgeHealth, nowMs: number): void {
    this.#returnAtMs = NEVER
    this.#backoffStep = 0

    if (this.#state !== 'recovering') {
      return
    }

    // A relapse counts against this edge only if we could have stayed with a working one.
    if (previous.isUsable) {
      this.#returnedAtMs = nowMs
    }

    this.endRecovery()
  }
}
