// The inputs, effects and configuration of the failover machine (machine.ts), which chooses the
// edge that a client uses.
//
// Each `edge` field is an index into the client's list of edges. An edge is *configured* if the
// application named it, and *discovered* if another edge or a peer did. A *test* is one health
// check.

import type { Random, ToWallClock } from '../base/machine-interface.ts'

/**
 * An edge is `untried` until we first contact it, and `suspect` while we test it after a failure. A
 * `failed` edge that answers again is `recovering` until it has been stable for long enough.
 */
export type EdgeState = 'untried' | 'healthy' | 'suspect' | 'failed' | 'recovering'

/** The rank of a discovered edge that is no longer recommended, and that we do not switch to. */
export const WITHDRAWN_RANK = Number.POSITIVE_INFINITY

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

export interface FailoverConfig {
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
