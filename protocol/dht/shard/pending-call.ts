// A call that a shard has received. It may have to wait while the shard asks its parent for rows
// from before the split.

import type { ShardRequest } from '../types.ts'
import { Findings } from './record-view.ts'
import type { ShardLookup } from './types.ts'

export interface WorkerCall<Origin> {
  readonly kind: 'worker'
  readonly origin: Origin
  readonly requests: readonly ShardRequest[]
}

export interface ChildCall<Child> {
  readonly kind: 'child'
  readonly child: Child
  readonly lookups: readonly ShardLookup[]
}

export type Call<Origin, Child> = WorkerCall<Origin> | ChildCall<Child>

/** A call that has not been answered yet, with what the parent has contributed to it so far. */
export interface PendingCall<Origin, Child> {
  readonly call: Call<Origin, Child>
  readonly findings: Findings
  /** What the latest query asked the parent for. */
  lookups: readonly ShardLookup[]
  /** Number of queries that have been sent to the parent. */
  rounds: number
}

/** Returns how many requests a call counts as, towards `SHARD_HELD_REQUESTS_MAX`. */
export function countRequests(call: Call<unknown, unknown>): number {
  return call.kind === 'worker' ? call.requests.length : 1
}

export function createPendingCall<Origin, Child>(
  call: Call<Origin, Child>,
): PendingCall<Origin, Child> {
  return { call, findings: new Findings(), lookups: [], rounds: 0 }
}
