// Chooses the edge that a client uses: the first healthy one in the order that the application
// listed them. Each edge has a circuit breaker, which is closed while the edge responds, opens
// after three failures, and is half open while the edge is being tested. Edges that the client has
// discovered through other edges or through peers are used only as a last resort. See README.md.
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
import type { DateOf, Machine, Random } from '../base/machine-interface.ts'
import { NEVER } from '../base/units.ts'
import { EDGE_RETURN_MS } from './limits.ts'

/**
 * Number of consecutive failures after which an edge counts as failed. One failure could be a lost
 * packet, and two could be a restart.
 */
export const EDGE_FAILURES_MAX = 3
/**
 * The interval between health checks of a suspect edge. An edge that is merely restarting is back
 * within about three of these intervals.
 */
export const SUSPECT_CHECK_MS = 400
/** The bounds of the backoff between health checks of a failed edge. */
export const EDGE_PAUSE_MIN_MS = 1_000
export const EDGE_PAUSE_MAX_MS = 20_000
/**
 * The client returns to an edge after `EDGE_SUCCESSES` consecutive successful checks, spread over
 * at least `EDGE_STEADY_MS`.
 */
const EDGE_SUCCESSES = 3
export const EDGE_STEADY_MS = 5_000
/**
 * An edge that fails again within this time after the client's return must stay healthy four times
 * as long before the next return, up to `EDGE_STEADY_MAX_MS`. An edge that lasts longer starts
 * afresh. Only a return from a working edge counts, because the delay exists to prevent needless
 * moves, and every client that waits longer than its peers is apart from its rooms meanwhile.
 */
const EDGE_RELAPSE_MS = 600_000
const EDGE_STEADY_MAX_MS = 600_000
/**
 * Clients return to a recovered edge at a random moment within this time, to avoid a thundering
 * herd. A client that returns one `EDGE_RETURN_MS` period later than its peers still arrives before
 * they consider it gone (`RECONNECT_GRACE_MS`).
 */
export const EDGE_RETURN_SPREAD_MS = 10_000

/**
 * An edge is `untried` until we first contact it, and `suspect` while we test it after a failure. A
 * `failed` edge that answers again is `recovering` until it has been stable for long enough.
 */
export type EdgeState = 'untried' | 'healthy' | 'suspect' | 'failed' | 'recovering'

export type FailoverInput =
  /** The result of the health check that a `test` effect requested. */
  | { readonly kind: 'tested'; readonly edge: number; readonly answered: boolean }
  /** The edge accepted a socket, dropped one that it had accepted, or failed to accept one. */
  | { readonly kind: 'accepted' | 'lost' | 'refused'; readonly edge: number }
  /** The edge stopped answering a socket's pings, or has asked its clients to leave. */
  | { readonly kind: 'silent' | 'drained'; readonly edge: number }
  /** The device's network has changed, so what we know about the edges may be out of date. */
  | { readonly kind: 'networkChanged' }
  /**
   * Adds a discovered edge, or changes the rank of an existing one. A new edge either takes a new
   * index or replaces an edge that is not in use. The edge with the lowest rank is tried first, and
   * an edge with the rank NEVER is not tried at all.
   */
  | {
      readonly kind: 'discovered'
      readonly edge: number
      readonly rank: number
      readonly isNew: boolean
    }
  | { readonly kind: 'wake' }

export type FailoverEffect =
  /**
   * `test` asks the host to check whether the edge answers, and to report the result as `tested`.
   */
  { readonly kind: 'test'; readonly edge: number } | { readonly kind: 'use'; readonly edge: number }

export interface FailoverConfig {
  /**
   * For each edge, true if the application did not list it. Such edges are used only when no other
   * works.
   */
  readonly discovered: readonly boolean[]
  readonly random: Random
  /**
   * An offset derived from the network's name, so that the clients of different networks return to
   * a recovered edge at different times.
   */
  readonly phaseMs: number
  /**
   * Provides the wall clock, which lets peers that share a room return to an edge at the same time.
   */
  readonly dateOf?: DateOf
}

interface EdgeHealth {
  readonly discovered: boolean
  /** The order of preference. Discovered and listed edges are ranked separately. */
  rank: number
  state: EdgeState
  /** True if the edge has answered a test or accepted a socket since this client started. */
  isKnown: boolean
  /**
   * The number of unanswered health checks and the number of refused sockets since the last
   * success.
   */
  silences: number
  refusals: number
  refusedAtMs: number
  /**
   * When a socket last ended because its pings were unanswered. NEVER if the edge has answered
   * since.
   */
  silentAtMs: number
  answeredAtMs: number
  /** The number of consecutive successful health checks, and the time of the first one. */
  answers: number
  sinceMs: number
  isTesting: boolean
  testAtMs: number
  pauses: number
  /**
   * How long the edge must be healthy before the client returns, and when the client returned,
   * unless the edge has failed since.
   */
  steadyMs: number
  returnedAtMs: number | undefined
  returnAtMs: number
}

export class FailoverMachine implements Machine<FailoverInput, FailoverEffect> {
  readonly #edges: EdgeHealth[]
  readonly #random: Random
  readonly #phaseMs: number
  readonly #dateOf: DateOf
  #current = 0
  #effects: FailoverEffect[] = []

  constructor({ discovered, random, phaseMs, dateOf = (nowMs) => nowMs }: FailoverConfig) {
    this.#edges = discovered.map((discovered, rank) => untriedEdge(discovered, rank))
    this.#random = random
    this.#phaseMs = phaseMs
    this.#dateOf = dateOf
  }

  get current(): number {
    return this.#current
  }

  stateOf(edge: number): EdgeState {
    return this.#at(edge).state
  }

  /** The edge in use, followed by the other usable ones in order of preference. */
  get order(): readonly number[] {
    const others = this.#edges.flatMap((edge, index) =>
      index !== this.#current && isUsable(edge) && !edge.discovered ? [index] : [],
    )
    return [this.#current, ...others]
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(...this.#edges.map((edge) => Math.min(edge.testAtMs, edge.returnAtMs)))
    return atMs === NEVER ? undefined : atMs
  }

  receive(input: FailoverInput, nowMs: number): readonly FailoverEffect[] {
    this.#effects = []
    this.#receive(input, nowMs)
    this.#testDue(nowMs)

    return this.#effects
  }

  #receive(input: FailoverInput, nowMs: number): void {
    switch (input.kind) {
      case 'tested':
        return this.#tested(input.edge, input.answered, nowMs)

      case 'accepted':
        return this.#accepted(this.#at(input.edge))

      case 'lost':
        return this.#suspect(input.edge, nowMs)

      case 'silent':
        return this.#stoppedAnswering(input.edge, nowMs)

      case 'drained':
        return this.#fail(this.#at(input.edge), nowMs)

      case 'refused':
        return this.#refused(input.edge, nowMs)

      case 'networkChanged':
        for (const edge of this.#edges) {
          if (edge.state !== 'failed') {
            continue
          }

          edge.pauses = 0
          edge.testAtMs = nowMs
        }

        return this.#suspect(this.#current, nowMs)

      case 'discovered':
        return this.#discovered(input.edge, input.rank, input.isNew, nowMs)

      case 'wake':
        return this.#returnIfDue(nowMs)
    }
  }

  #at(edge: number): EdgeHealth {
    const health = this.#edges[edge]
    if (health === undefined) {
      throw new RangeError(`there is no edge ${edge}`)
    }

    return health
  }

  // ---- inputs -----------------------------------------------------------------------------------

  #discovered(index: number, rank: number, isNew: boolean, nowMs: number): void {
    if (!isNew) {
      this.#at(index).rank = rank
      return
    }

    if (index === this.#current || index > this.#edges.length) {
      throw new RangeError(`cannot add a discovered edge at index ${index}`)
    }

    const edge = untriedEdge(true, rank)
    this.#edges[index] = edge

    if (isUsable(this.#at(this.#current))) {
      return
    }

    // No other edge works, so use this one as soon as it answers.
    edge.state = 'failed'
    edge.testAtMs = nowMs
  }

  #tested(index: number, answered: boolean, nowMs: number): void {
    const edge = this.#at(index)
    edge.isTesting = false

    if (answered) {
      this.#answered(edge, index, nowMs)
    } else {
      this.#silent(edge, nowMs)
    }
  }

  #answered(edge: EdgeHealth, index: number, nowMs: number): void {
    edge.silences = 0
    edge.silentAtMs = NEVER
    edge.answeredAtMs = nowMs
    edge.isKnown = true

    if (edge.state === 'failed') {
      edge.state = 'recovering'
      edge.answers = 0
      edge.sinceMs = nowMs
    }

    if (edge.state !== 'recovering') {
      // An edge that answers tests but refuses sockets remains suspect.
      if (edge.refusals === 0) {
        edge.state = 'healthy'
      }

      return
    }

    edge.answers++
    edge.testAtMs = nowMs + (EDGE_STEADY_MS / (EDGE_SUCCESSES - 1)) * (1 + this.#random() / 4)

    if (!isUsable(this.#at(this.#current))) {
      return this.#use(index, nowMs)
    }

    if (edge.answers < EDGE_SUCCESSES || nowMs - edge.sinceMs < edge.steadyMs) {
      return
    }

    if (!this.#precedes(index)) {
      edge.state = 'healthy'
      edge.testAtMs = NEVER
      edge.pauses = 0
    } else if (edge.returnAtMs === NEVER) {
      edge.returnAtMs = this.#periodEnd(nowMs)
    }
  }

  #silent(edge: EdgeHealth, nowMs: number): void {
    edge.silences++

    // A single failed check marks the edge as failed if it has never responded, or if it was still
    // recovering from an earlier failure.
    if (!edge.isKnown || !isUsable(edge) || edge.silences >= EDGE_FAILURES_MAX) {
      return this.#fail(edge, nowMs)
    }

    // A single failed check is also enough if the edge stopped answering pings and another edge has
    // responded since then. That response shows that our own network works.
    if (this.#edges.some(({ answeredAtMs }) => answeredAtMs >= edge.silentAtMs)) {
      return this.#fail(edge, nowMs)
    }

    edge.state = 'suspect'
    edge.testAtMs = nowMs + SUSPECT_CHECK_MS * (0.5 + this.#random() / 2)
  }

  #accepted(edge: EdgeHealth): void {
    edge.refusals = 0
    edge.silences = 0
    edge.silentAtMs = NEVER
    edge.isKnown = true

    if (edge.state === 'suspect' || edge.state === 'untried') {
      edge.state = 'healthy'
    }
  }

  /** Records a refused socket. Several refusals in quick succession count as a single failure. */
  #refused(index: number, nowMs: number): void {
    const edge = this.#at(index)
    if (edge.state === 'failed' || nowMs - edge.refusedAtMs < SUSPECT_CHECK_MS) {
      return
    }

    edge.refusedAtMs = nowMs

    if (++edge.refusals >= EDGE_FAILURES_MAX) {
      return this.#fail(edge, nowMs)
    }

    this.#suspect(index, nowMs)
  }

  #stoppedAnswering(index: number, nowMs: number): void {
    const edge = this.#at(index)
    edge.silentAtMs = Math.min(edge.silentAtMs, nowMs)
    this.#suspect(index, nowMs)

    const next = this.#edges[this.#best(index) ?? -1]
    if (next !== undefined && index === this.#current) {
      next.testAtMs = nowMs
    }
  }

  /**
   * Checks the edge's health immediately. If the next best edge has never been contacted, it is
   * checked too, so that we know early whether we can fall back to it.
   */
  #suspect(index: number, nowMs: number): void {
    const edge = this.#at(index)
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

    const next = this.#edges[this.#best(index) ?? index]
    if (next !== undefined && next.state === 'untried') {
      next.testAtMs = nowMs
    }
  }

  // ---- decisions --------------------------------------------------------------------------------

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

    const pauseMs = backoffMs(edge.pauses++, EDGE_PAUSE_MIN_MS, EDGE_PAUSE_MAX_MS)
    edge.testAtMs = nowMs + pauseMs * (0.5 + this.#random() / 2)

    if (edge !== this.#at(this.#current)) {
      return
    }

    const next = this.#best(this.#current)
    if (next !== undefined) {
      this.#use(next, nowMs)
    } else {
      // No edge works, so test them all and use the first that answers.
      for (const other of this.#edges) {
        if (other !== edge && other.rank !== NEVER) {
          other.testAtMs = Math.min(other.testAtMs, nowMs)
        }
      }
    }
  }

  /** Returns the most preferred usable edge. Discovered edges rank after all listed edges. */
  #best(except: number): number | undefined {
    const usable = (discovered: boolean) =>
      this.#edges
        .flatMap((edge, index) => {
          const isCandidate =
            index !== except && edge.discovered === discovered && edge.rank !== NEVER
          return isCandidate && (isUsable(edge) || edge.state === 'recovering')
            ? [{ index, rank: edge.rank }]
            : []
        })
        .sort((one, other) => one.rank - other.rank)[0]?.index

    return usable(false) ?? usable(true)
  }

  #precedes(index: number): boolean {
    const [edge, current] = [this.#at(index), this.#at(this.#current)]
    return edge.discovered === current.discovered ? edge.rank < current.rank : current.discovered
  }

  #use(index: number, nowMs: number): void {
    const edge = this.#at(index)
    edge.returnAtMs = NEVER
    edge.pauses = 0

    if (edge.discovered && edge.state === 'untried') {
      edge.testAtMs = nowMs
    }

    if (edge.state === 'recovering') {
      edge.state = 'healthy'
      edge.testAtMs = NEVER

      if (isUsable(this.#at(this.#current)) && index !== this.#current) {
        edge.returnedAtMs = nowMs
      }
    }

    if (index === this.#current) {
      return
    }

    this.#current = index
    this.#effects.push({ kind: 'use', edge: index })
  }

  #periodEnd(nowMs: number): number {
    const intoMs = (this.#dateOf(nowMs) + this.#phaseMs) % EDGE_RETURN_MS
    return nowMs - intoMs + EDGE_RETURN_MS + this.#random() * EDGE_RETURN_SPREAD_MS
  }

  #returnIfDue(nowMs: number): void {
    for (const [index, edge] of this.#edges.entries()) {
      if (edge.returnAtMs > nowMs) {
        continue
      }

      edge.returnAtMs = NEVER

      if (this.#precedes(index)) {
        this.#use(index, nowMs)
      } else {
        edge.state = 'healthy'
      }
    }
  }

  #testDue(nowMs: number): void {
    const hasListed = this.#edges.some(({ discovered, state }) => !discovered && state !== 'failed')
    for (const [index, edge] of this.#edges.entries()) {
      if (edge.testAtMs > nowMs) {
        continue
      }

      edge.testAtMs = NEVER

      if (edge.isTesting || (edge.discovered && index !== this.#current && hasListed)) {
        continue
      }

      edge.isTesting = true
      this.#effects.push({ kind: 'test', edge: index })
    }
  }
}

function untriedEdge(discovered: boolean, rank: number): EdgeHealth {
  return {
    discovered,
    rank,
    state: 'untried',
    isKnown: false,
    silences: 0,
    refusals: 0,
    refusedAtMs: Number.NEGATIVE_INFINITY,
    silentAtMs: NEVER,
    answeredAtMs: Number.NEGATIVE_INFINITY,
    answers: 0,
    sinceMs: 0,
    isTesting: false,
    testAtMs: NEVER,
    pauses: 0,
    steadyMs: EDGE_STEADY_MS,
    returnedAtMs: undefined,
    returnAtMs: NEVER,
  }
}

function isUsable({ state }: EdgeHealth): boolean {
  return state === 'healthy' || state === 'suspect' || state === 'untried'
}
