// A call that a DHT *shard*, the object that stores one range of keys, has received but not yet
// answered. A shard that grows too large splits into two children, and keeps its old records. A
// child may therefore have to ask its parent for those records before it can answer a call.

import type { ShardRequest } from '../types.ts'
import { Findings } from './record-view.ts'
import type { ShardLookup } from './types.ts'

/** A call from the Worker, with clients' requests. `origin` identifies the caller. */
export interface WorkerCall<Origin> {
  readonly kind: 'worker'
  readonly origin: Origin
  readonly requests: readonly ShardRequest[]
}

/** A call from one of this shard's own children, which asks for records from before the split. */
export interface ChildCall<Child> {
  readonly kind: 'child'
  readonly child: Child
  readonly lookups: readonly ShardLookup[]
}

export type Call<Origin, Child> = WorkerCall<Origin> | ChildCall<Child>

/** A call that has not been answered yet, with what the parent has contributed to it so far. */
export interface PendingCall<Origin, Child> {
  readonly call: Call<Origin, Child>
  /** The parent's answers. */
  readonly findings: Findings
  /** What the latest query asked the parent for. */
  lookups: readonly ShardLookup[]
  /** Number of queries that have been sent to the parent. */
  rounds: number
}

/** Returns how much a call counts towards the limit on requests that wait for the parent. */
export function countRequests(call: Call<unknown, unknown>): number {
  return call.kind === 'worker' ? call.requests.length : 1
}

export function createPendingCall<Origin, Child>(
  call: Call<Origin, Child>,
): PendingCall<Origin, Child> {
  return { call, findings: new Findings(), lookups: [], rounds: 0 }
}
