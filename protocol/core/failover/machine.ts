// Chooses the edge that a client uses: the first healthy one in the order that the application
// listed them. An edge that loses a socket becomes *suspect*, and is tested. After three failures
// it has *failed*, and the client moves to the next one. Edges that the client has discovered
// through other edges or through peers are used only as a last resort. A *test* is one health
// check, which the host performs. See README.md.
//
// Invariants
// 1. Exactly one edge is in use at any time, and a `use` effect always names a different edge than
//    the current one.
// 2. At most one health check per edge is in progress at a time.
// 3. The client returns to a failed edge only after several successful health checks over a period
//    of time. If no other edge responds, one successful check is enough.
// 4. A discovered edge that is not in use is tested only while all listed edges have failed,
//    because a health check reveals the client's IP address to that edge.

import { backoffMs } from '../base/backoff.ts'
import type { Machine, Random, ToWallClock } from '../base/machine-interface.ts'
import { NEVER } from '../base/units.ts'
import { type EdgeHealth, isPreferred, isUsable, isWithdrawn, untriedEdge } from './edge-health.ts'
import { EDGE_RETURN_MS, EDGE_STEADY_MS } from './limits.ts'
import {
  EDGE_FAILURES_MAX,
  EDGE_PAUSE_MAX_MS,
  EDGE_PAUSE_MIN_MS,
  EDGE_RELAPSE_MS,
  EDGE_RETURN_SPREAD_MS,
  EDGE_STEADY_MAX_MS,
  EDGE_SUCCESSES,
  RECOVERY_TEST_MS,
  SUSPECT_CHECK_MS,
} from './timing.ts'
import type { EdgeState, FailoverConfig, FailoverEffect, FailoverInput } from './types.ts'

type InputOfKind<Kind> = Extract<FailoverInput, { kind: Kind }>

export class FailoverMachine implements Machine<FailoverInput, FailoverEffect> {
  readonly #edges: EdgeHealth[]
  readonly #random: Random
  readonly #phaseMs: number
  readonly #dateOf: ToWallClock
  #current = 0
  #effects: FailoverEffect[] = []

  constructor({ discovered, random, phaseMs, dateOf = (nowMs) => nowMs }: FailoverConfig) {
    this.#edges = discovered.map((isDiscovered, rank) => untriedEdge({ isDiscovered, rank }))
    this.#random = random
    this.#phaseMs = phaseMs
    this.#dateOf = dateOf
  }

  get current(): number {
    return this.#current
  }

  stateOf(edge: number): EdgeState {
    return this.#edge(edge).state
  }

  /** The edge in use, followed by the other usable ones in order of preference. */
  get order(): readonly number[] {
    const order = [this.#current]

    for (const [index, edge] of this.#edges.entries()) {
      if (index !== this.#current && isUsable(edge) && !edge.isDiscovered) {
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
        return this.#onSocketAccepted(this.#edge(input.edge))
      case 'refused':
        return this.#onSocketRefused(input.edge, nowMs)
      case 'lost':
        return this.#suspect(input.edge, nowMs)
      case 'silent':
        return this.#onPingsUnanswered(input.edge, nowMs)
      case 'drained':
        return this.#fail(this.#edge(input.edge), nowMs)
      case 'networkChanged':
        return this.#onNetworkChanged(nowMs)
      case 'discovered':
        return this.#onDiscovered(input.edge, input, nowMs)
      case 'wake':
        return this.#returnIfDue(nowMs)
    }
  }

  #edge(index: number): EdgeHealth {
    const edge = this.#edges[index]
    if (edge === undefined) {
      throw new RangeError(`there is no edge ${index}`)
    }

    return edge
  }

  get #currentEdge(): EdgeHealth {
    return this.#edge(this.#current)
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

    this.#suspect(this.#current, nowMs)
  }

  #onDiscovered(index: number, { rank, isNew }: InputOfKind<'discovered'>, nowMs: number): void {
    if (!isNew) {
      this.#edge(index).rank = rank
      return
    }

    if (index === this.#current || index > this.#edges.length) {
      throw new RangeError(`cannot add a discovered edge at index ${index}`)
    }

    const edge = untriedEdge({ isDiscovered: true, rank })
    this.#edges[index] = edge

    // If no other edge works, we use this one as soon as it answers. Marking it as failed achieves
    // that, because `#continueRecovery` then handles its first answer.
    if (!isUsable(this.#currentEdge)) {
      edge.state = 'failed'
      edge.testAtMs = nowMs
    }
  }

  #onTested(index: number, { answered }: InputOfKind<'tested'>, nowMs: number): void {
    const edge = this.#edge(index)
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
    edge.hasEverResponded = true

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
    edge.testAtMs = nowMs + RECOVERY_TEST_MS * (1 + this.#random() / 4)

    // If the current edge does not work, any edge that answers is better (invariant 3).
    if (!isUsable(this.#currentEdge)) {
      return this.#use(index, nowMs)
    }

    const isSteady =
      edge.passedTests >= EDGE_SUCCESSES && nowMs - edge.recoveringSinceMs >= edge.steadyMs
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

    // A single failed check marks the edge as failed if it has never responded, or if it was still
    // recovering from an earlier failure.
    if (!edge.hasEverResponded || !isUsable(edge) || edge.failedTests >= EDGE_FAILURES_MAX) {
      return this.#fail(edge, nowMs)
    }

    // A single failed check is also enough if the edge stopped answering pings and another edge has
    // responded since then. That response shows that our own network works.
    const isOurNetworkUp = this.#edges.some(({ answeredAtMs }) => answeredAtMs >= edge.silentAtMs)
    if (isOurNetworkUp) {
      return this.#fail(edge, nowMs)
    }

    edge.state = 'suspect'
    edge.testAtMs = nowMs + this.#withJitter(SUSPECT_CHECK_MS)
  }

  #onSocketAccepted(edge: EdgeHealth): void {
    edge.refusals = 0
    edge.failedTests = 0
    edge.silentAtMs = NEVER
    edge.hasEverResponded = true

    if (edge.state === 'suspect' || edge.state === 'untried') {
      edge.state = 'healthy'
    }
  }

  /** Records a refused socket. Several refusals in quick succession count as a single failure. */
  #onSocketRefused(index: number, nowMs: number): void {
    const edge = this.#edge(index)
    const isSameIncident = nowMs - edge.refusedAtMs < SUSPECT_CHECK_MS
    if (edge.state === 'failed' || isSameIncident) {
      return
    }

    edge.refusedAtMs = nowMs
    edge.refusals++

    if (edge.refusals >= EDGE_FAILURES_MAX) {
      return this.#fail(edge, nowMs)
    }

    this.#suspect(index, nowMs)
  }

  #onPingsUnanswered(index: number, nowMs: number): void {
    const edge = this.#edge(index)
    edge.silentAtMs = Math.min(edge.silentAtMs, nowMs)
    this.#suspect(index, nowMs)

    // An answer from another edge would show that our own network is not at fault.
    const alternative = this.#bestAlternative(index)
    if (alternative !== undefined && index === this.#current) {
      this.#edge(alternative).testAtMs = nowMs
    }
  }

  /**
   * Checks the edge's health immediately. If the next best edge has never been contacted, it is
   * checked too, so that we know early whether we can fall back to it.
   */
  #suspect(index: number, nowMs: number): void {
    const edge = this.#edge(index)
    if (edge.state === 'failed') {
      return
    }

    if (edge.state !== 'recovering') {
      edge.state = 'suspect'
    }

    edge.testAtMs = Math.min(edge.testAtMs, nowMs)

    if (index !== this.#current) {
      return
    }

    const alternative = this.#bestAlternative(index)
    if (alternative !== undefined && this.#edge(alternative).state === 'untried') {
      this.#edge(alternative).testAtMs = nowMs
    }
  }

  // ---- decisions --------------------------------------------------------------------------------

  /** Marks the edge as failed, schedules its next test, and leaves it if it is in use. */
  #fail(edge: EdgeHealth, nowMs: number): void {
    // If the edge failed soon after we returned to it, wait longer before the next return.
    if (edge.returnedAtMs !== undefined) {
      const isRelapse = nowMs - edge.returnedAtMs < EDGE_RELAPSE_MS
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
    const alternative = this.#bestAlternative(this.#current)
    if (alternative !== undefined) {
      return this.#use(alternative, nowMs)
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
      if (isCandidate && (best === undefined || isPreferred(edge, this.#edge(best)))) {
        best = index
      }
    }

    return best
  }

  #isPreferredToCurrent(index: number): boolean {
    return isPreferred(this.#edge(index), this.#currentEdge)
  }

  /** Returns a random delay between half of the given one and all of it. */
  #withJitter(delayMs: number): number {
    return delayMs * (0.5 + this.#random() / 2)
  }

  /** Makes this edge the current one. */
  #use(index: number, nowMs: number): void {
    const edge = this.#edge(index)
    edge.returnAtMs = NEVER
    edge.backoffStep = 0

    // We were not allowed to test a discovered edge earlier (invariant 4), so we do it now.
    if (edge.isDiscovered && edge.state === 'untried') {
      edge.testAtMs = nowMs
    }

    if (edge.state === 'recovering') {
      edge.state = 'healthy'
      edge.testAtMs = NEVER

      // Only a return from a working edge can count as a relapse later (see `EDGE_RELAPSE_MS`).
      if (isUsable(this.#currentEdge) && index !== this.#current) {
        edge.returnedAtMs = nowMs
      }
    }

    if (index !== this.#current) {
      this.#current = index
      this.#effects.push({ kind: 'use', edge: index })
    }
  }

  /** Returns a random moment shortly after the current period on the wall clock has ended. */
  #nextReturnAtMs(nowMs: number): number {
    const intoPeriodMs = (this.#dateOf(nowMs) + this.#phaseMs) % EDGE_RETURN_MS
    return nowMs - intoPeriodMs + EDGE_RETURN_MS + this.#random() * EDGE_RETURN_SPREAD_MS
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
        this.#use(index, nowMs)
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
      const mustNotContact = edge.isDiscovered && index !== this.#current && hasWorkingListedEdge
      if (edge.isTesting || mustNotContact) {
        continue
      }

      edge.isTesting = true
      this.#effects.push({ kind: 'test', edge: index })
    }
  }
}
