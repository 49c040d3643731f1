// The state of one call of `average`, which averages a vector with those of other peers. series.ts
// updates it. A call waits for a group of peers, and then runs a *round* with that group.
//
// The *base* is the previous average that the group shares. Each peer's *contribution* is how its
// vector has changed since the base, and the round adds the mean of these changes to the base.

import type { Frame } from '../frames.ts'
import type { BaseDownload } from './base-download.ts'
import type { GroupRequest } from './group-request.ts'
import type { Exchange, Vector } from './types.ts'

export interface Call {
  /**
   * The application's vector. Unless an exact mean was requested, its values have been reordered by
   * `interleave` in vectors.ts.
   */
  readonly vector: Vector
  readonly beganAtMs: number
  /** Starts at 1. After a failed round, the call tries again with a new group. */
  attempts: number
  sentBytes: number
  state: GroupRequest | Round
}

/** We are averaging with a group. */
export interface Round {
  readonly kind: 'round'
  readonly group: Frame<'group'>
  /** Undefined if we are the only member. */
  readonly exchange: Exchange | undefined
  /**
   * Initially this holds our contribution. After the exchange, it holds the part of our
   * contribution that was not delivered, which is added to our next one.
   */
  readonly unsent: Vector
  /** Fetches the group's base, if we lack it. */
  readonly download: BaseDownload
  /** Undefined until we have the group's base. */
  base: Vector | undefined
  /** Undefined until the exchange has finished. */
  mean: Vector | undefined
  /** Set while the result is being hashed. */
  result?: Vector
}
