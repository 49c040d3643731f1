// The inputs and effects of a job, which is one call of `map`. A task is identified by the index of
// its input, and a peer by its connection id.

import type { Frame } from '../frames.ts'

export interface JobConfig {
  readonly self: string
  /** The indices of the tasks that have no result yet. */
  readonly taskIndexes: readonly number[]
  /** How many peers must return the same result before it is accepted. */
  readonly copies: number
}

export type JobInput =
  /** The number of workers of each peer, including this one. This must be the job's first input. */
  | { readonly kind: 'peers'; readonly workers: ReadonlyMap<string, number> }
  | { readonly kind: 'frame'; readonly from: string; readonly frame: Frame<'result' | 'heartbeat'> }
  | { readonly kind: 'wake' }

export type JobEffect =
  /** Send the task to the peer, which may be this one. */
  | { readonly kind: 'assign'; readonly peer: string; readonly index: number }
  | { readonly kind: 'accept'; readonly index: number; readonly data: Uint8Array }
  /** Withdraw an accepted result, because it can no longer be trusted. */
  | { readonly kind: 'revoke'; readonly index: number }
  /** Report a peer whose result was wrong. That peer gets no more tasks. */
  | { readonly kind: 'distrust'; readonly peer: string; readonly index: number }
  | { readonly kind: 'resolve' }
  | JobFailure

export interface JobFailure {
  readonly kind: 'reject'
  /** The task that has made the job fail. */
  readonly index: number
  /**
   * The task threw an error, a peer refused to run it, the peers disagree about its result, or too
   * few peers are available.
   */
  readonly why: 'threw' | 'declined' | 'disputed' | 'too-few-peers'
  /** The peer's error message, as CBOR. */
  readonly message?: Uint8Array
}
