// The state of one call of `average`, which series.ts drives. A call waits for a group of
// peers, and then averages with it. The *base* is the previous average that the group shares.

import type { Frame } from '../frames.ts'
import type { BaseDownload } from './base-download.ts'
import type { GroupRequest } from './group-request.ts'
import type { Exchange, Vector } from './types.ts'

export interface Call {
  /**
   * The application's vector. Its values are interleaved (see vectors.ts), unless an exact mean was
   * requested.
   */
  readonly vector: Vector
  readonly beganAtMs: number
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
   * contribution that was not delivered.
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
