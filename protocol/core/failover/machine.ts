// Chooses the edge that a client uses: the first healthy one in the order that the application
// configured them. Discovered edges are used only as a last resort. edge-health.ts tracks the state
// of each edge, and README.md defines the terms.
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
import { EdgeHealth, type EdgeState } from './edge-health.ts'
import { EDGE_RETURN_PERIOD_MS, EDGE_RETURN_SPREAD_MS } from './limits.ts'

/** Each `edge` field is an index into the client's list of edges. */
export type FailoverInput =
  /** Tests the first edge at once, so that the client need not wait for a socket to time out. */
  | { readonly kind: 'start' }
  /** The result of the health check that a `test` effect requested. */
  | { readonly kind: 'tested'; readonly edge: number; readonly answered: boolean }
  /** The edge accepted a socket, dropped one that it had accepted, or failed to accept one. */
  | { readonly kind: 'socketAccepted' | 'socketLost' | 'socketRefused'; readonly edge: number }
  | { readonly kind: 'pingsUnanswered'; readonly edge: number }
  /** The edge's operator has asked its clients to move elsewhere. */
  | { readonly kind: 'askedToLeave'; readonly edge: number }
  /** The device's network has changed, so what we know about the edges may be out of date. */
  | { readonly kind: 'networkChanged' }
  /**
   * Adds a discovered edge, either at the end of the list or in place of one that is not in use.
   */
  | { readonly kind: 'edgeAdded'; readonly edge: number; readonly rank: number }
  /** Changes the rank of a discovered edge. The lowest rank is tried first. */
  | { readonly kind: 'rankChanged'; readonly edge: number; readonly rank: number }
  /** The time in `wakeAtMs` has come. */
  | { readonly kind: 'wake' }

export type FailoverEffect =
  /** Check whether the edge answers, and report the result as `tested`. */
  | { readonly kind: 'test'; readonly edge: number }
  /** Move all connections to this edge. */
  | { readonly kind: 'use'; readonly edge: number }

interface FailoverConfig {
  /** The initial edges, in order of preference. Discovered ones are used only if no other works. */
  readonly edges: readonly { readonly isDiscovered: boolean }[]
  readonly random: Random
  /**
   * An offset derived from the network's name, so that the clients of different networks return to
   * a recovered edge at different times.
   */
  readonly phaseMs: number
  /**
   * Provides the wall clock, which lets peers that share a room return to an edge at the same time.
   */
  readonly toWallClock?: ToWallClock
}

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
    const deadlines = this.#edges.flatMap((edge) => [edge.testAtMs, edge.returnAtMs])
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
        this.#edgeAt(input.edge).rank = input.rank
        return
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

    if (!edge.isProbationOver(nowMs)) {
      return
    }

    // The edge is stable again, but we have a better one, so it only becomes a fallback.
    if (!edge.isPreferredTo(this.#currentEdge)) {
      edge.endRecovery()
      return
    }

    // We want to go back to it. It stays `recovering`, and is still tested, until we do.
    const isReturnScheduled = edge.returnAtMs !== NEVER
    if (!isReturnScheduled) {
      edge.returnAtMs = this.#nextReturnAtMs(nowMs)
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
    const fallback = this.#findFallback()
    if (edge === this.#currentEdge && fallback !== undefined) {
      fallback.testAtMs = nowMs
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
      fallback.testAtMs = nowMs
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
        edge.testAtMs = nowMs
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
      edge.testAtMs = nowMs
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
    const dueEdges = this.#edges.filter((edge) => edge.returnAtMs <= nowMs)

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

    for (const edge of this.#edges.filter(({ testAtMs }) => testAtMs <= nowMs)) {
      // A test reveals our IP address to the edge (invariant 4).
      const mustNotContact =
        edge.isDiscovered && edge !== this.#currentEdge && hasWorkingConfiguredEdge
      if (mustNotContact) {
        edge.testAtMs = NEVER
      } else if (edge.startTest()) {
        this.#effects.push({ kind: 'test', edge: edge.index })
      }
    }
  }
}
