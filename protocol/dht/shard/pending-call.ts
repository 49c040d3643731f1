// The calls that a DHT *shard*, the object that stores one range of keys, has received but not yet
// answered. A shard that grows too large splits into two children, and keeps its old records. A
// child may therefore have to *hold* a call while it asks its parent for those records.

import type { ShardRequest } from '../types.ts'
import { InheritedRows } from './record-view.ts'
import type { ShardLookup } from './types.ts'

/**
 * Maximum number of requests that may wait for an answer from the parent shard. Each takes a few
 * KiB of memory. Further requests get `busy`.
 */
export const SHARD_HELD_REQUESTS_MAX = 1_024
/**
 * Maximum number of round trips to the parent for one call. A second round trip is needed only if a
 * record expired during the first.
 */
const SHARD_ROUNDS_MAX = 3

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
  readonly inherited: InheritedRows
  /** What the latest query asked the parent for. */
  readonly askedLookups: readonly ShardLookup[]
  /** Number of queries that have been sent to the parent. */
  readonly rounds: number
}

export function createPendingCall<Origin, Child>(
  call: Call<Origin, Child>,
): PendingCall<Origin, Child> {
  return { call, inherited: new InheritedRows(), askedLookups: [], rounds: 0 }
}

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
   * query, or undefined if holding the call would exceed a limit.
   */
  hold(pending: PendingCall<Origin, Child>, lookups: readonly ShardLookup[]): number | undefined {
    const requestCount = this.#requestCount + countRequests(pending.call)
    if (pending.rounds >= SHARD_ROUNDS_MAX || requestCount > SHARD_HELD_REQUESTS_MAX) {
      return undefined
    }

    const token = this.#nextToken++
    this.#callByToken.set(token, { ...pending, askedLookups: lookups, rounds: pending.rounds + 1 })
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
