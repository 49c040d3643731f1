// Chooses the edge that a client uses: the first healthy one in the order that the application
// listed them. An edge that loses a socket becomes *suspect*, and is tested. After three failures
// it has *failed*, and the client moves to the next one. Edges that the client has discovered
// through other edges or through peers are used only as a last resort. A *test* is one health
// check, which the host performs. See README.md.
//
// Invariants
// 1. Exactly one edge is in use at any time, and a `use` effect always names a different edge than
//    the current one.
// 2. At most one test per edge is in progress at a time.
// 3. The client returns to a failed edge only after several successful tests over a period
//    of time. If no other edge answers, one successful test is enough.
// 4. A discovered edge that is not in use is tested only while all listed edges have failed,
//    because a test reveals the client's IP address to that edge.

import { backoffMs } from '../base/backoff.ts'
import type { Machine, Random, ToWallClock } from '../base/machine-interface.ts'
import { NEVER } from '../base/units.ts'
import {
  createEdgeHealth,
  type EdgeHealth,
  isPreferred,
  isUsable,
  isWithdrawn,
} from './edge-health.ts'
import { EDGE_RETURN_PERIOD_MS, EDGE_STEADY_MS } from './limits.ts'
import {
  EDGE_FAILURES_MAX,
  EDGE_PAUSE_MAX_MS,
  EDGE_PAUSE_MIN_MS,
  EDGE_RETURN_SPREAD_MS,
  EDGE_STEADY_MAX_MS,
  RECOVERY_TEST_INTERVAL_MS,
  RECOVERY_TESTS_MIN,
  RELAPSE_WINDOW_MS,
  SUSPECT_TEST_INTERVAL_MS,
} from './timing.ts'
import type { EdgeState, FailoverConfig, FailoverEffect, FailoverInput } from './types.ts'

type InputOfKind<Kind> = Extract<FailoverInput, { kind: Kind }>

export class FailoverMachine implements Machine<FailoverInput, FailoverEffect> {
  readonly #edges: EdgeHealth[]
  readonly #random: Random
  readonly #phaseMs: number
  readonly #toWallClock: ToWallClock
  #currentIndex = 0
  #effects: FailoverEffect[] = []

  constructor({ discovered, random, phaseMs, dateOf = (nowMs) => nowMs }: FailoverConfig) {
    this.#edges = discovered.map((isDiscovered, rank) => createEdgeHealth({ isDiscovered, rank }))
    this.#random = random
    this.#phaseMs = phaseMs
    this.#toWallClock = dateOf
  }

  get current(): number {
    return this.#currentIndex
  }

  stateOf(edge: number): EdgeState {
    return this.#edgeAt(edge).state
  }

  /** The edge in use, followed by the other usable ones in order of preference. */
  get order(): readonly number[] {
    const order = [this.#currentIndex]

    for (const [index, edge] of this.#edges.entries()) {
      if (index !== this.#currentIndex && isUsable(edge) && !edge.isDiscovered) {
        order.push(index)
      }
    }

    return order
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(...this.#edges.map((edge) => Math.min(edge.testAtMs, edge.returnAtMs)))
    return atMs === NEVER ? undefined : atMs
  }

  receive(input: FailoverInput, nowMs: number): readonly FailoverEffect[] {
    this.#effects = []
    this.#dispatch(input, nowMs)
    this.#startDueTests(nowMs)

    return this.#effects
  }

  #dispatch(input: FailoverInput, nowMs: number): void {
    switch (input.kind) {
      case 'tested':
        return this.#onTested(input.edge, input, nowMs)
      case 'accepted':
        return this.#onSocketAccepted(this.#edgeAt(input.edge))
      case 'refused':
        return this.#onSocketRefused(input.edge, nowMs)
      case 'lost':
        return this.#markSuspect(input.edge, nowMs)
      case 'silent':
        return this.#onPingsUnanswered(input.edge, nowMs)
      case 'drained':
        return this.#markFailed(this.#edgeAt(input.edge), nowMs)
      case 'networkChanged':
        return this.#onNetworkChanged(nowMs)
      case 'discovered':
        return this.#onDiscovered(input.edge, input, nowMs)
      case 'wake':
        return this.#returnIfDue(nowMs)
    }
  }

  #edgeAt(index: number): EdgeHealth {
    const edge = this.#edges[index]
    if (edge === undefined) {
      throw new RangeError(`there is no edge ${index}`)
    }

    return edge
  }

  get #currentEdge(): EdgeHealth {
    return this.#edgeAt(this.#currentIndex)
  }

  // ---- inputs -----------------------------------------------------------------------------------

  #onNetworkChanged(nowMs: number): void {
    // An edge that has failed may be reachable from the new network.
    for (const edge of this.#edges) {
      if (edge.state === 'failed') {
        edge.backoffStep = 0
        edge.testAtMs = nowMs
      }
    }

    this.#markSuspect(this.#currentIndex, nowMs)
  }

  #onDiscovered(index: number, { rank, isNew }: InputOfKind<'discovered'>, nowMs: number): void {
    if (!isNew) {
      this.#edgeAt(index).rank = rank
      return
    }

    if (index === this.#currentIndex || index > this.#edges.length) {
      throw new RangeError(`cannot add a discovered edge at index ${index}`)
    }

    const edge = createEdgeHealth({ isDiscovered: true, rank })
    this.#edges[index] = edge

    // If no other edge works, we use this one as soon as it answers. Marking it as failed achieves
    // that, because `#continueRecovery` then handles its first answer.
    if (!isUsable(this.#currentEdge)) {
      edge.state = 'failed'
      edge.testAtMs = nowMs
    }
  }

  #onTested(index: number, { answered }: InputOfKind<'tested'>, nowMs: number): void {
    const edge = this.#edgeAt(index)
    edge.isTesting = false

    if (answered) {
      this.#onTestAnswered(edge, index, nowMs)
    } else {
      this.#onTestUnanswered(edge, nowMs)
    }
  }

  #onTestAnswered(edge: EdgeHealth, index: number, nowMs: number): void {
    edge.failedTests = 0
    edge.silentAtMs = NEVER
    edge.answeredAtMs = nowMs
    edge.hasEverAnswered = true

    if (edge.state === 'failed') {
      edge.state = 'recovering'
      edge.passedTests = 0
      edge.recoveringSinceMs = nowMs
    }

    if (edge.state === 'recovering') {
      this.#continueRecovery(edge, index, nowMs)
    } else if (edge.refusals === 0) {
      // An edge that answers tests but refuses sockets remains suspect.
      edge.state = 'healthy'
    }
  }

  /** Counts a successful test of a recovering edge, and decides whether to return to that edge. */
  #continueRecovery(edge: EdgeHealth, index: number, nowMs: number): void {
    edge.passedTests++
    edge.testAtMs = nowMs + RECOVERY_TEST_INTERVAL_MS * (1 + this.#random() / 4)

    // If the current edge does not work, any edge that answers is better (invariant 3).
    if (!isUsable(this.#currentEdge)) {
      return this.#switchTo(index, nowMs)
    }

    const isSteady =
      edge.passedTests >= RECOVERY_TESTS_MIN && nowMs - edge.recoveringSinceMs >= edge.steadyMs
    if (!isSteady) {
      return
    }

    // The edge has recovered. If we prefer it, we schedule our return and keep testing until then.
    const isReturnScheduled = edge.returnAtMs !== NEVER
    if (!this.#isPreferredToCurrent(index)) {
      edge.state = 'healthy'
      edge.testAtMs = NEVER
      edge.backoffStep = 0
    } else if (!isReturnScheduled) {
      edge.returnAtMs = this.#nextReturnAtMs(nowMs)
    }
  }

  #onTestUnanswered(edge: EdgeHealth, nowMs: number): void {
    edge.failedTests++

    // A single failed test marks the edge as failed if it has never answered, or if it was still
    // recovering from an earlier failure.
    if (!edge.hasEverAnswered || !isUsable(edge) || edge.failedTests >= EDGE_FAILURES_MAX) {
      return this.#markFailed(edge, nowMs)
    }

    // A single failed test is also enough if the edge stopped answering pings and another edge has
    // answered since then. That answer shows that our own network works.
    const isOurNetworkUp = this.#edges.some(({ answeredAtMs }) => answeredAtMs >= edge.silentAtMs)
    if (isOurNetworkUp) {
      return this.#markFailed(edge, nowMs)
    }

    edge.state = 'suspect'
    edge.testAtMs = nowMs + this.#withJitter(SUSPECT_TEST_INTERVAL_MS)
  }

  #onSocketAccepted(edge: EdgeHealth): void {
    edge.refusals = 0
    edge.failedTests = 0
    edge.silentAtMs = NEVER
    edge.hasEverAnswered = true

    if (edge.state === 'suspect' || edge.state === 'untried') {
      edge.state = 'healthy'
    }
  }

  /** Records a refused socket. Several refusals in quick succession count as a single failure. */
  #onSocketRefused(index: number, nowMs: number): void {
    const edge = this.#edgeAt(index)
    const isSameIncident = nowMs - edge.refusedAtMs < SUSPECT_TEST_INTERVAL_MS
    if (edge.state === 'failed' || isSameIncident) {
      return
    }

    edge.refusedAtMs = nowMs
    edge.refusals++

    if (edge.refusals >= EDGE_FAILURES_MAX) {
      return this.#markFailed(edge, nowMs)
    }

    this.#markSuspect(index, nowMs)
  }

  #onPingsUnanswered(index: number, nowMs: number): void {
    const edge = this.#edgeAt(index)
    edge.silentAtMs = Math.min(edge.silentAtMs, nowMs)
    this.#markSuspect(index, nowMs)

    // Test another edge too. Its answer would show that our own network is not at fault.
    const alternative = this.#bestAlternative(index)
    if (alternative !== undefined && index === this.#currentIndex) {
      this.#edgeAt(alternative).testAtMs = nowMs
    }
  }

  /**
   * Tests the edge immediately. If the next best edge has never been contacted, it is
   * tested too, so that we know early whether we can fall back to it.
   */
  #markSuspect(index: number, nowMs: number): void {
    const edge = this.#edgeAt(index)
    if (edge.state === 'failed') {
      return
    }

    if (edge.state !== 'recovering') {
      edge.state = 'suspect'
    }

    edge.testAtMs = Math.min(edge.testAtMs, nowMs)

    if (index !== this.#currentIndex) {
      return
    }

    const alternative = this.#bestAlternative(index)
    if (alternative !== undefined && this.#edgeAt(alternative).state === 'untried') {
      this.#edgeAt(alternative).testAtMs = nowMs
    }
  }

  // ---- decisions --------------------------------------------------------------------------------

  /** Marks the edge as failed, schedules its next test, and leaves it if it is in use. */
  #markFailed(edge: EdgeHealth, nowMs: number): void {
    // If the edge failed soon after we returned to it, wait longer before the next return.
    if (edge.returnedAtMs !== undefined) {
      const isRelapse = nowMs - edge.returnedAtMs < RELAPSE_WINDOW_MS
      edge.steadyMs = isRelapse ? Math.min(EDGE_STEADY_MAX_MS, edge.steadyMs * 4) : EDGE_STEADY_MS
    }

    edge.returnedAtMs = undefined
    edge.state = 'failed'
    edge.returnAtMs = NEVER
    edge.refusals = 0

    const pauseMs = backoffMs(edge.backoffStep, EDGE_PAUSE_MIN_MS, EDGE_PAUSE_MAX_MS)
    edge.backoffStep++
    edge.testAtMs = nowMs + this.#withJitter(pauseMs)

    if (edge === this.#currentEdge) {
      this.#leaveCurrentEdge(nowMs)
    }
  }

  #leaveCurrentEdge(nowMs: number): void {
    const alternative = this.#bestAlternative(this.#currentIndex)
    if (alternative !== undefined) {
      return this.#switchTo(alternative, nowMs)
    }

    // No edge works, so test them all and use the first that answers.
    for (const edge of this.#edges) {
      if (edge !== this.#currentEdge && !isWithdrawn(edge)) {
        edge.testAtMs = Math.min(edge.testAtMs, nowMs)
      }
    }
  }

  /** Returns the index of the most preferred edge that has not failed, other than `except`. */
  #bestAlternative(except: number): number | undefined {
    let best: number | undefined

    for (const [index, edge] of this.#edges.entries()) {
      const isCandidate = index !== except && !isWithdrawn(edge) && edge.state !== 'failed'
      if (isCandidate && (best === undefined || isPreferred(edge, this.#edgeAt(best)))) {
        best = index
      }
    }

    return best
  }

  #isPreferredToCurrent(index: number): boolean {
    return isPreferred(this.#edgeAt(index), this.#currentEdge)
  }

  /** Returns a random delay between half of the given one and all of it. */
  #withJitter(delayMs: number): number {
    return delayMs * (0.5 + this.#random() / 2)
  }

  /** Makes this edge the current one. */
  #switchTo(index: number, nowMs: number): void {
    const edge = this.#edgeAt(index)
    edge.returnAtMs = NEVER
    edge.backoffStep = 0

    // We were not allowed to test a discovered edge earlier (invariant 4), so we do it now.
    if (edge.isDiscovered && edge.state === 'untried') {
      edge.testAtMs = nowMs
    }

    if (edge.state === 'recovering') {
      edge.state = 'healthy'
      edge.testAtMs = NEVER

      // If this edge fails again soon, we will be slower to return the next time. That does not
      // apply if we had no working edge to stay with.
      if (isUsable(this.#currentEdge) && index !== this.#currentIndex) {
        edge.returnedAtMs = nowMs
      }
    }

    if (index !== this.#currentIndex) {
      this.#currentIndex = index
      this.#effects.push({ kind: 'use', edge: index })
    }
  }

  /**
   * Returns when to go back to a recovered edge. Peers meet only if they use the same edge, so all
   * clients divide the wall clock into the same periods, and move shortly after one has ended.
   */
  #nextReturnAtMs(nowMs: number): number {
    const intoPeriodMs = (this.#toWallClock(nowMs) + this.#phaseMs) % EDGE_RETURN_PERIOD_MS
    return nowMs - intoPeriodMs + EDGE_RETURN_PERIOD_MS + this.#random() * EDGE_RETURN_SPREAD_MS
  }

  /**
   * Returns to a recovered edge at the scheduled time, unless we have since moved to a better one.
   */
  #returnIfDue(nowMs: number): void {
    for (const [index, edge] of this.#edges.entries()) {
      if (edge.returnAtMs > nowMs) {
        continue
      }

      edge.returnAtMs = NEVER

      if (this.#isPreferredToCurrent(index)) {
        this.#switchTo(index, nowMs)
      } else {
        edge.state = 'healthy'
      }
    }
  }

  #startDueTests(nowMs: number): void {
    const hasWorkingListedEdge = this.#edges.some(
      (edge) => !edge.isDiscovered && edge.state !== 'failed',
    )

    for (const [index, edge] of this.#edges.entries()) {
      if (edge.testAtMs > nowMs) {
        continue
      }

      edge.testAtMs = NEVER

      // A test reveals our IP address to the edge (invariant 4).
      const mustNotContact =
        edge.isDiscovered && index !== this.#currentIndex && hasWorkingListedEdge
      if (edge.isTesting || mustNotContact) {
        continue
      }

      edge.isTesting = true
      this.#effects.push({ kind: 'test', edge: index })
    }
  }
}
