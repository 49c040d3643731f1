// What the failover machine (machine.ts) knows about one edge. When the edge in use fails, the
// client moves to another one, and *returns* once the failed edge has been healthy for a while.
//
// An edge is *listed* if the application named it, and *discovered* if another edge or a peer did.
// A *test* is one health check.

import { NEVER } from '../base/units.ts'
import { EDGE_STEADY_MS } from './limits.ts'
import type { EdgeState } from './types.ts'

/** The failover machine updates these fields in place. */
export interface EdgeHealth {
  readonly isDiscovered: boolean
  /**
   * The order of preference, lowest first. Discovered and listed edges are ranked separately. A
   * discovered edge that should no longer be tried has the rank NEVER, which is infinity.
   */
  rank: number
  state: EdgeState
  /** True if the edge has answered a test or accepted a socket since this client started. */
  hasEverAnswered: boolean
  /** The number of unanswered tests since the last success. */
  failedTests: number
  /** The number of refused sockets since the edge last accepted one. */
  refusals: number
  /** When the last of those refusals was counted. */
  refusedAtMs: number
  /**
   * When a socket last ended because its pings were unanswered. NEVER if the edge has answered
   * since.
   */
  silentAtMs: number
  /** When the edge last answered a test. */
  answeredAtMs: number
  /** The number of consecutive successful tests since `recoveringSinceMs`. */
  passedTests: number
  recoveringSinceMs: number
  isTesting: boolean
  /** When the next test is due, or NEVER. */
  testAtMs: number
  /** How often the pause between the tests of a failed edge has doubled. */
  backoffStep: number
  /** How long the edge must be healthy before the client returns. */
  steadyMs: number
  /** When the client will return to this edge, or NEVER. */
  returnAtMs: number
  /** When the client last returned to this edge, unless the edge has failed since. */
  returnedAtMs: number | undefined
}

export function createEdgeHealth({
  isDiscovered,
  rank,
}: Pick<EdgeHealth, 'isDiscovered' | 'rank'>): EdgeHealth {
  return {
    isDiscovered,
    rank,
    state: 'untried',
    hasEverAnswered: false,
    failedTests: 0,
    refusals: 0,
    refusedAtMs: Number.NEGATIVE_INFINITY,
    silentAtMs: NEVER,
    answeredAtMs: Number.NEGATIVE_INFINITY,
    passedTests: 0,
    recoveringSinceMs: 0,
    isTesting: false,
    testAtMs: NEVER,
    backoffStep: 0,
    steadyMs: EDGE_STEADY_MS,
    returnedAtMs: undefined,
    returnAtMs: NEVER,
  }
}

/** Any listed edge is preferred to a discovered one. Among their own kind, the lower rank wins. */
export function isPreferred(edge: EdgeHealth, other: EdgeHealth): boolean {
  if (edge.isDiscovered !== other.isDiscovered) {
    return other.isDiscovered
  }

  return edge.rank < other.rank
}

/** Returns true unless the edge has failed, or is still recovering from a failure. */
export function isUsable({ state }: EdgeHealth): boolean {
  return state === 'healthy' || state === 'suspect' || state === 'untried'
}

/** Returns true for a discovered edge that should no longer be tried. */
export function isWithdrawn({ rank }: EdgeHealth): boolean {
  return rank === NEVER
}
