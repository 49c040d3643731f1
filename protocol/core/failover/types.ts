// The inputs, effects and configuration of the failover machine (machine.ts), which chooses the
// edge that a client uses.
//
// Each `edge` field is an index into the client's list of edges. An edge is *listed* if the
// application named it, and *discovered* if another edge or a peer did. A *test* is one health
// check.

import type { Random, ToWallClock } from '../base/machine-interface.ts'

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
  /** The time in `wakeAtMs` has come. */
  | { readonly kind: 'wake' }

export type FailoverEffect =
  /** Check whether the edge answers, and report the result as `tested`. */
  | { readonly kind: 'test'; readonly edge: number }
  /** Move all connections to this edge. */
  | { readonly kind: 'use'; readonly edge: number }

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
  readonly dateOf?: ToWallClock
}
