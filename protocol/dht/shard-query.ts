// Routes a batch of DHT requests to the right shards until all are answered. A *shard* is the
// Durable Object that stores the keys with one prefix, and it splits in two when it grows. This
// class picks each request's shard, follows redirects after splits, retries failed calls, and
// merges answers from several shards. The caller makes the calls from `takeCalls()`, reports each
// with `recordOutcome()`, and repeats that until `answers()` returns a result.
//
// A "leaf" is a shard that has not split. A `closest` request, which asks for the announcements
// nearest to a key, spreads over more and more leaves until it has enough.

import { compareDistance } from './key-space.ts'
import type { ShardTreeCache } from './shard-tree.ts'
import type { ClosestEntry, Moved, ShardAnswer, ShardRequest } from './types.ts'
import { refusal } from './types.ts'

/**
 * Maximum number of attempts per request. Four attempts allow for one failed call, and for two
 * redirects caused by splits that the caller did not know about.
 */
const DHT_SHARD_ATTEMPTS_MAX = 4

/** The requests that are sent to one shard in a single call. */
export interface ShardCall {
  readonly shard: string
  readonly requests: readonly ShardRequest[]
}

const RETRY_AFTER_MS = 1_000
/**
 * Number of additional leaf shards that a `closest` request queries in each round, until it has
 * enough records.
 */
const LEAVES_PER_ROUND = [1, 3, 12, 48] as const

/** The share of a request that goes to one shard. */
interface RequestPart {
  readonly pending: PendingRequest
  readonly request: ShardRequest
  readonly shard: string
  /** Counts the attempts that failed or were redirected. */
  earlierAttempts: number
}

interface PendingRequest {
  readonly request: ShardRequest
  readonly answers: ShardAnswer[]
  unansweredParts: number
  /** For `closest`, the leaves that have been asked or are about to be. */
  readonly queriedLeaves: Set<string>
  /** For `closest`, the index of the next entry in `LEAVES_PER_ROUND`. */
  round: number
}

export class ShardQuery {
  readonly #tree: ShardTreeCache
  readonly #pending: readonly PendingRequest[]
  readonly #callsInFlight = new Map<ShardCall, readonly RequestPart[]>()
  #unsent: RequestPart[] = []

  constructor(tree: ShardTreeCache, requests: readonly ShardRequest[]) {
    this.#tree = tree
    this.#pending = requests.map((request) => ({
      request,
      answers: [],
      unansweredParts: 0,
      queriedLeaves: new Set(),
      round: 0,
    }))

    for (const pending of this.#pending) {
      this.#route(pending, pending.request, 0)
    }
  }

  /**
   * Returns the calls to make now, one for each shard. When no call is left or pending, `answers()`
   * returns the result.
   */
  takeCalls(): readonly ShardCall[] {
    const byShard = Map.groupBy(this.#unsent, ({ shard }) => shard)
    this.#unsent = []
    return [...byShard].map(([shard, parts]) => {
      const call = { shard, requests: parts.map(({ request }) => request) }
      this.#callsInFlight.set(call, parts)
      return call
    })
  }

  /** Records the outcome of a call. `answers` is undefined if the call failed. */
  recordOutcome(call: ShardCall, answers: readonly ShardAnswer[] | undefined): void {
    const parts = this.#callsInFlight.get(call) ?? []
    this.#callsInFlight.delete(call)

    for (const [i, part] of parts.entries()) {
      this.#onPartAnswered(part, answers?.[i])
    }
  }

  /** Returns the answers in the order of the requests, or undefined while some are missing. */
  answers(): readonly ShardAnswer[] | undefined {
    if (this.#unsent.length > 0 || this.#callsInFlight.size > 0) {
      return undefined
    }

    return this.#pending.map(({ request, answers }) => mergeAnswers(request, answers))
  }

  /** Sends a request to the shards that hold its keys, according to the cached shard tree. */
  #route(pending: PendingRequest, request: ShardRequest, earlierAttempts: number): void {
    if (request.kind === 'closest') {
      return this.#queryNearest(pending)
    }

    if (request.kind === 'provide') {
      const byShard = Map.groupBy(request.keys, ({ key }) => this.#tree.findLeaf(key))
      for (const [shard, keys] of byShard) {
        this.#enqueue(pending, { ...request, keys }, shard, earlierAttempts)
      }
    } else {
      const key = request.kind === 'put' ? request.record.key : request.key
      this.#enqueue(pending, request, this.#tree.findLeaf(key), earlierAttempts)
    }
  }

  /** Starts the next round of a `closest` request, with the nearest leaves not yet asked. */
  #queryNearest(pending: PendingRequest): void {
    const { request, queriedLeaves, round } = pending
    if (request.kind !== 'closest') {
      return
    }

    const leafCount = LEAVES_PER_ROUND[round]
    if (leafCount === undefined) {
      return
    }

    pending.round++

    const leaves = this.#tree.nearest(request.target).filter((leaf) => !queriedLeaves.has(leaf))
    for (const leaf of leaves.slice(0, leafCount)) {
      this.#enqueue(pending, request, leaf)
    }
  }

  #enqueue(
    pending: PendingRequest,
    request: ShardRequest,
    shard: string,
    earlierAttempts = 0,
  ): void {
    pending.unansweredParts++
    pending.queriedLeaves.add(shard)
    this.#unsent.push({ pending, request, shard, earlierAttempts })
  }

  /** Handles one shard's answer, which is undefined if the call failed. */
  #onPartAnswered(part: RequestPart, answer: ShardAnswer | undefined): void {
    const { pending, request } = part
    pending.unansweredParts--

    if (answer === undefined) {
      this.#onPartFailed(part)
    } else if (answer.kind === 'moved') {
      this.#onPartMoved(part, answer)
    } else {
      pending.answers.push(answer)
    }

    if (request.kind === 'closest' && pending.unansweredParts === 0 && needsMoreRecords(pending)) {
      this.#queryNearest(pending)
    }
  }

  /** A failed call is repeated only if it was the first attempt. */
  #onPartFailed({ pending, request, shard, earlierAttempts }: RequestPart): void {
    if (earlierAttempts === 0) {
      this.#enqueue(pending, request, shard, earlierAttempts + 1)
    } else {
      pending.answers.push(FAILED)
    }
  }

  /** Follows a redirect, unless the part has used up its attempts. */
  #onPartMoved({ pending, request, earlierAttempts }: RequestPart, moved: Moved): void {
    this.#tree.learn(moved)

    if (earlierAttempts + 1 >= DHT_SHARD_ATTEMPTS_MAX) {
      pending.answers.push(refusal('busy', RETRY_AFTER_MS))
      return
    }

    if (request.kind !== 'closest') {
      return this.#route(pending, request, earlierAttempts + 1)
    }

    for (const leaf of moved.leaves) {
      if (!pending.queriedLeaves.has(leaf)) {
        this.#enqueue(pending, request, leaf, earlierAttempts + 1)
      }
    }
  }
}

const FAILED: ShardAnswer = refusal('internal', RETRY_AFTER_MS)

function needsMoreRecords({ request, answers }: PendingRequest): boolean {
  if (request.kind !== 'closest') {
    return false
  }

  const found = answers.reduce((sum, answer) => sum + closestRecords(answer).length, 0)
  return found < request.limit
}

function closestRecords(answer: ShardAnswer): readonly ClosestEntry[] {
  return answer.kind === 'closest' ? answer.records : []
}

/**
 * Combines the answers from several shards. If any shard refused its part, the whole request is
 * refused, and the caller can safely retry it. The exception is a `closest` request, for which a
 * refusal is ignored if any shard found a record.
 */
function mergeAnswers(request: ShardRequest, answers: readonly ShardAnswer[]): ShardAnswer {
  const refused = answers.find(({ kind }) => kind === 'refused')
  const [first = FAILED] = answers

  if (request.kind === 'closest') {
    const found = answers.flatMap(closestRecords)
    if (found.length === 0 && refused !== undefined) {
      return refused
    }

    const nearest = found.sort((a, b) => compareDistance(a.key, b.key, request.target))
    return { kind: 'closest', records: nearest.slice(0, request.limit) }
  }

  if (refused !== undefined) {
    return refused
  }

  if (request.kind !== 'provide') {
    return first
  }

  // A provider list is stored only for as long as its shortest-lived part.
  const stored = answers.filter((answer) => answer.kind === 'stored')
  return {
    kind: 'stored',
    expiresAtMs: Math.min(...stored.map(({ expiresAtMs }) => expiresAtMs)),
    isNew: stored.some(({ isNew }) => isNew),
  }
}
