// Chooses the edge that a client uses: the first healthy one in the order that the application
// configured them. Edges that the client has discovered through other edges or through peers are
// used only as a last resort. A *test* is one health check, which the host performs.
//
// An edge starts as `untried`. When it loses a socket, it becomes `suspect` and is tested. After
// three failures it has `failed`, and the client moves to the next one. Once it answers again, it
// is `recovering`, and must keep answering for a while (its *probation*). An edge is *trusted*
// unless it has failed or is recovering. edge-health.ts has the details.
//
// An edge's *rank* is its place in our order of preference. A discovered edge that is no longer
// recommended is *withdrawn*, and is not used as a fallback.
//
// Invariants
// 1. Exactly one edge is in use at any time, and a `use` effect always names a different edge than
//    the current one.
// 2. At most one test per edge is in progress at a time.
// 3. The client returns to a failed edge only after several successful tests over a period
//    of time. If no other edge answers, one successful test is enough.
// 4. A discovered edge that is not in use is tested only while all configured edges have failed,
//    because a test reveals the client's IP address to that edge.

import type { Machine, Random, ToWallClock } from '../base/machine-interface.ts'
import { NEVER } from '../base/units.ts'
import { EdgeHealth } from './edge-health.ts'
import { EDGE_RETURN_PERIOD_MS } from './limits.ts'
import { EDGE_RETURN_SPREAD_MS } from './timing.ts'
import type { EdgeState, FailoverConfig, FailoverEffect, FailoverInput } from './types.ts'

export class FailoverMachine implements Machine<FailoverInput, FailoverEffect> {
  readonly #edges: EdgeHealth[]
  readonly #random: Random
  /** Shifts the periods of `#nextReturnAtMs`. All clients of one network have the same phase. */
  readonly #phaseMs: number
  readonly #toWallClock: ToWallClock
  #currentIndex = 0
  #effects: FailoverEffect[] = []

  constructor({ edges, random, phaseMs, toWallClock = (nowMs) => nowMs }: FailoverConfig) {
    this.#edges = edges.map(
      ({ isDiscovered }, index) => new EdgeHealth({ index, isDiscovered, rank: index }, random),
    )
    this.#random = random
    this.#phaseMs = phaseMs
    this.#toWallClock = toWallClock
  }

  get currentIndex(): number {
    return this.#currentIndex
  }

  stateOf(edge: number): EdgeState {
    return this.#edgeAt(edge).state
  }

  /** The edge in use, followed by the other trusted ones that the application has configured. */
  get order(): readonly number[] {
    const fallbacks = this.#otherEdges.filter((edge) => edge.isTrusted && !edge.isDiscovered)
    return [this.#currentIndex, ...fallbacks.map(({ index }) => index)]
  }

  get wakeAtMs(): number | undefined {
    const deadlines = this.#edges.flatMap((edge) => [edge.tests.dueAtMs, edge.scheduledReturnAtMs])
    const atMs = Math.min(...deadlines)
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
      case 'start':
        // This has the first edge tested at once, so we need not wait for a socket to time out.
        return this.#suspect(this.#currentEdge, nowMs)
      case 'tested':
        return input.answered
          ? this.#onTestAnswered(this.#edgeAt(input.edge), nowMs)
          : this.#onTestMissed(this.#edgeAt(input.edge), nowMs)
      case 'socketAccepted':
        return this.#edgeAt(input.edge).onSocketAccepted()
      case 'socketRefused':
        return this.#onSocketRefused(this.#edgeAt(input.edge), nowMs)
      case 'socketLost':
        return this.#suspect(this.#edgeAt(input.edge), nowMs)
      case 'pingsUnanswered':
        return this.#onPingsUnanswered(this.#edgeAt(input.edge), nowMs)
      case 'askedToLeave':
        return this.#fail(this.#edgeAt(input.edge), nowMs)
      case 'networkChanged':
        return this.#onNetworkChanged(nowMs)
      case 'edgeAdded':
        return this.#addDiscovered(input.edge, input.rank, nowMs)
      case 'rankChanged':
        return this.#edgeAt(input.edge).setRank(input.rank)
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

  get #otherEdges(): EdgeHealth[] {
    return this.#edges.filter((edge) => edge !== this.#currentEdge)
  }

  // ---- inputs -----------------------------------------------------------------------------------

  #onNetworkChanged(nowMs: number): void {
    // An edge that has failed may be reachable from the new network.
    for (const edge of this.#edges) {
      if (edge.state === 'failed') {
        edge.markFailedAndTestNow(nowMs)
      }
    }

    this.#suspect(this.#currentEdge, nowMs)
  }

  /** The host's list has a maximum length, so it may reuse the index of an edge that it drops. */
  #addDiscovered(index: number, rank: number, nowMs: number): void {
    if (index === this.#currentIndex || index > this.#edges.length) {
      throw new RangeError(`cannot add a discovered edge at index ${index}`)
    }

    const edge = new EdgeHealth({ index, isDiscovered: true, rank }, this.#random)
    this.#edges[index] = edge

    // The current edge does not work, so we want to use the new one as soon as it answers. We treat
    // it as failed, because `#onTestAnswered` switches only to an edge that is recovering.
    if (!this.#currentEdge.isTrusted) {
      edge.markFailedAndTestNow(nowMs)
    }
  }

  #onTestAnswered(edge: EdgeHealth, nowMs: number): void {
    edge.onTestAnswered(nowMs)

    if (edge.state !== 'recovering') {
      return
    }

    // If the current edge does not work, any edge that answers is better (invariant 3).
    if (!this.#currentEdge.isTrusted) {
      return this.#switchTo(edge, nowMs)
    }

    if (!edge.probation.isOver(nowMs)) {
      return
    }

    // The edge is stable again, but we have a better one, so it only becomes a fallback.
    if (!edge.isPreferredTo(this.#currentEdge)) {
      edge.endRecovery()
      return
    }

    // We want to go back to it. It stays `recovering`, and is still tested, until we do.
    const isReturnScheduled = edge.scheduledReturnAtMs !== NEVER
    if (!isReturnScheduled) {
      edge.scheduleReturn(this.#nextReturnAtMs(nowMs))
    }
  }

  #onTestMissed(edge: EdgeHealth, nowMs: number): void {
    edge.onTestMissed(this.#edges, nowMs)

    if (edge.state === 'failed') {
      this.#leaveIfCurrent(edge, nowMs)
    }
  }

  #onSocketRefused(edge: EdgeHealth, nowMs: number): void {
    const isNewFailure = edge.onSocketRefused(nowMs)
    if (!isNewFailure) {
      return
    }

    if (edge.state === 'failed') {
      this.#leaveIfCurrent(edge, nowMs)
    } else {
      this.#prepareToLeave(edge, nowMs)
    }
  }

  #onPingsUnanswered(edge: EdgeHealth, nowMs: number): void {
    edge.onPingsUnanswered(nowMs)

    // Test another edge too. Its answer would show that our own network is not at fault.
    if (edge === this.#currentEdge) {
      this.#findFallback()?.tests.scheduleNow(nowMs)
    }
  }

  // ---- leaving an edge --------------------------------------------------------------------------

  #suspect(edge: EdgeHealth, nowMs: number): void {
    if (edge.state !== 'failed') {
      edge.markSuspect(nowMs)
      this.#prepareToLeave(edge, nowMs)
    }
  }

  /** If we may have to move, we want to know early whether the next edge works. */
  #prepareToLeave(suspect: EdgeHealth, nowMs: number): void {
    const fallback = this.#findFallback()
    if (suspect === this.#currentEdge && fallback?.state === 'untried') {
      fallback.tests.scheduleNow(nowMs)
    }
  }

  #fail(edge: EdgeHealth, nowMs: number): void {
    edge.markFailed(nowMs)
    this.#leaveIfCurrent(edge, nowMs)
  }

  #leaveIfCurrent(failed: EdgeHealth, nowMs: number): void {
    if (failed !== this.#currentEdge) {
      return
    }

    const fallback = this.#findFallback()
    if (fallback !== undefined) {
      return this.#switchTo(fallback, nowMs)
    }

    // No edge works, so we test them all, and use the first that answers.
    for (const edge of this.#otherEdges) {
      if (!edge.isWithdrawn) {
        edge.tests.scheduleNow(nowMs)
      }
    }
  }

  /** Returns the most preferred of the other edges that are neither withdrawn nor failed. */
  #findFallback(): EdgeHealth | undefined {
    let best: EdgeHealth | undefined

    for (const edge of this.#otherEdges) {
      const isCandidate = !edge.isWithdrawn && edge.state !== 'failed'
      if (isCandidate && (best === undefined || edge.isPreferredTo(best))) {
        best = edge
      }
    }

    return best
  }

  #switchTo(edge: EdgeHealth, nowMs: number): void {
    // We were not allowed to test a discovered edge earlier (invariant 4), so we do it now.
    if (edge.isDiscovered && edge.state === 'untried') {
      edge.tests.scheduleNow(nowMs)
    }

    const previous = this.#currentEdge
    edge.onChosen(previous, nowMs)

    // If all edges had failed, the first to answer may be the one that we were using already.
    if (edge !== previous) {
      this.#currentIndex = edge.index
      this.#effects.push({ kind: 'use', edge: edge.index })
    }
  }

  // ---- timers -----------------------------------------------------------------------------------

  /**
   * Returns when to go back to a recovered edge. Peers meet only if they use the same edge, so all
   * clients of a network divide the wall clock into the same periods, and move shortly after one
   * has ended. Each network has its own phase, so that they do not all come back at once.
   */
  #nextReturnAtMs(nowMs: number): number {
    const intoPeriodMs = (this.#toWallClock(nowMs) + this.#phaseMs) % EDGE_RETURN_PERIOD_MS
    return nowMs - intoPeriodMs + EDGE_RETURN_PERIOD_MS + this.#random() * EDGE_RETURN_SPREAD_MS
  }

  #returnIfDue(nowMs: number): void {
    const dueEdges = this.#edges.filter((edge) => edge.scheduledReturnAtMs <= nowMs)

    for (const edge of dueEdges) {
      if (edge.isPreferredTo(this.#currentEdge)) {
        this.#switchTo(edge, nowMs)
      } else {
        // The edge in use has become the better choice since we scheduled this return.
        edge.markHealthyWithoutReturn()
      }
    }
  }

  #startDueTests(nowMs: number): void {
    const hasWorkingConfiguredEdge = this.#edges.some(
      (edge) => !edge.isDiscovered && edge.state !== 'failed',
    )

    for (const edge of this.#edges.filter(({ tests }) => tests.dueAtMs <= nowMs)) {
      // A test reveals our IP address to the edge (invariant 4).
      const mustNotContact =
        edge.isDiscovered && edge !== this.#currentEdge && hasWorkingConfiguredEdge
      if (mustNotContact) {
        edge.tests.cancel()
      } else if (edge.tests.start()) {
        this.#effects.push({ kind: 'test', edge: edge.index })
      }
    }
  }
}
