// The state of one call of `average`, which series.ts drives. The *coordinator* is the peer that
// forms the group, and the *base* is the previous average that the group shares.

import type { Frame } from '../frames.ts'
import type { Exchange, Vector } from './types.ts'

export interface Call {
  /**
   * The application's vector. Its values are interleaved (see vectors.ts), unless an exact mean was
   * requested.
   */
  readonly vector: Vector
  readonly beganMs: number
  attempts: number
  sentBytes: number
  state: Waiting | Round
}

/** We have asked a coordinator for a group. */
export interface Waiting {
  readonly kind: 'waiting'
  /** A random number that the `group` frame must repeat, so that we recognize a stale one. */
  readonly ticket: number
  /**
   * The coordinators that we sent `ready` to, ending with the current one. An earlier coordinator
   * may still include us in a group before our `cancel` arrives.
   */
  readonly contacted: string[]
  /** The coordinators that timed out. This call does not use them again, even if they recover. */
  readonly failed: string[]
  /** Values that arrived before the `group` frame. */
  readonly early: { readonly from: string; readonly frame: Frame<'values'> }[]
  /** When the coordinator counts as silent, unless it sends another heartbeat. */
  silentAtMs: number
  /** When we give up on the coordinator even if it keeps sending heartbeats. */
  untilMs: number
}

/** We are averaging with a group. */
export interface Round {
  readonly kind: 'round'
  readonly group: Frame<'group'>
  /** Undefined if we are the only member. */
  readonly exchange: Exchange | undefined
  /**
   * Initially this holds our contribution. After the exchange, it holds the part of our
   * contribution that was not delivered.
   */
  readonly unsent: Vector
  /** Members from which we can still request the group's base, sorted by round-trip time. */
  readonly holders: string[]
  /** The download of the base that is in progress. `vector` is set while we check its hash. */
  loading?: { readonly from: string; readonly beganMs: number; vector?: Vector } | undefined
  /** Undefined until we have the group's base. */
  base: Vector | undefined
  /** Undefined until the exchange has finished. */
  mean: Vector | undefined
  /** Set while the result is being hashed. */
  result?: Vector
}
