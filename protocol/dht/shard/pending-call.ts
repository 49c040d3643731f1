// The calls that a DHT *shard*, the object that stores one range of keys, has received but not yet
// answered. A shard that grows too large splits into two children, and keeps its old records. A
// child may therefore have to *hold* a call while it asks its parent for those records. It sends
// the parent one *query*, with a *lookup* for each thing that it needs.

import type { ShardRequest } from '../types.ts'
import { InheritedRows } from './inherited-rows.ts'
import type { ShardLookup } from './types.ts'

/**
 * Maximum number of requests that may wait for an answer from the parent shard. Each takes a few
 * KiB of memory. Further requests get `busy`.
 */
export const SHARD_HELD_REQUESTS_MAX = 1_024
/**
 * Maximum number of queries to the parent for one call. One is normally enough. Another is needed
 * only if a record expired while the call was waiting.
 */
const QUERIES_PER_CALL_MAX = 3

/** A call from the Worker, with clients' requests. */
export interface WorkerCall<Origin> {
  readonly kind: 'worker'
  /** An opaque handle that says where to send the answer. */
  readonly origin: Origin
  readonly requests: readonly ShardRequest[]
}

/** A call from one of this shard's own children, which asks for records from before the split. */
export interface ChildCall<Child> {
  readonly kind: 'child'
  /** An opaque handle that says where to send the answer. */
  readonly child: Child
  readonly lookups: readonly ShardLookup[]
}

export type Call<Origin, Child> = WorkerCall<Origin> | ChildCall<Child>

/** A call that has not been answered yet. */
export interface PendingCall<Origin, Child> {
  readonly call: Call<Origin, Child>
  /** The rows that the parent has returned for this call so far. */
  readonly inherited: InheritedRows
  /** What the latest query asked the parent for. */
  readonly askedLookups: readonly ShardLookup[]
  /** Number of queries that have been sent to the parent. */
  readonly queryCount: number
}

export function createPendingCall<Origin, Child>(
  call: Call<Origin, Child>,
): PendingCall<Origin, Child> {
  return { call, inherited: new InheritedRows(), askedLookups: [], queryCount: 0 }
}

/** The calls that are waiting for the parent's answer to a query. */
export class HeldCalls<Origin, Child> {
  readonly #callByToken = new Map<number, PendingCall<Origin, Child>>()
  #requestCount = 0
  #nextToken = 0

  /** Total number of requests in the held calls. */
  get requestCount(): number {
    return this.#requestCount
  }

  /**
   * Holds a call while the parent is asked for these lookups. Returns the token that identifies the
   * query.
   */
  hold(
    pending: PendingCall<Origin, Child>,
    lookups: readonly ShardLookup[],
  ): number | 'over-limit' {
    const requestCount = this.#requestCount + countRequests(pending.call)
    const hasUsedAllQueries = pending.queryCount >= QUERIES_PER_CALL_MAX
    if (hasUsedAllQueries || requestCount > SHARD_HELD_REQUESTS_MAX) {
      return 'over-limit'
    }

    const token = this.#nextToken++
    this.#callByToken.set(token, {
      ...pending,
      askedLookups: lookups,
      queryCount: pending.queryCount + 1,
    })
    this.#requestCount = requestCount

    return token
  }

  /** Removes and returns the call that was waiting for this query. */
  release(token: number): PendingCall<Origin, Child> | undefined {
    const pending = this.#callByToken.get(token)
    if (pending !== undefined) {
      this.#callByToken.delete(token)
      this.#requestCount -= countRequests(pending.call)
    }

    return pending
  }
}

/** Returns how much a call counts towards the limit on requests that wait for the parent. */
function countRequests(call: Call<unknown, unknown>): number {
  return call.kind === 'worker' ? call.requests.length : 1
}
