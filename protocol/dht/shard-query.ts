// Routes a batch of DHT requests to the right shards until all are answered. A *shard* is the
// Durable Object that stores the keys with one prefix. It splits in two when it grows, and is a
// *leaf* until then. This class picks each request's shard, follows redirects after splits, retries
// failed calls, and merges answers from several shards. The caller makes the calls from
// `takeCalls()`, reports each with `recordOutcome()`, and repeats that until `answers()` returns.
//
// Most requests go to one shard. A `provide` has many keys, and is divided among their shards. A
// `closest` asks more and more leaves, until it has enough of the records nearest to its target.

import { ClosestSearch } from './closest-search.ts'
import type { ShardTree } from './shard-tree.ts'
import type { Moved, ShardAnswer, ShardRequest } from './types.ts'
import { refusal } from './types.ts'

/**
 * Maximum number of attempts per request. Four allow for a first call that fails, followed by two
 * redirects caused by splits that the caller did not know about.
 */
const DHT_SHARD_ATTEMPTS_MAX = 4

/** The requests that are sent to one shard in a single call. */
export interface ShardCall {
  readonly shard: string
  readonly requests: readonly ShardRequest[]
}

const RETRY_AFTER_MS = 1_000
const FAILED: ShardAnswer = refusal('internal', RETRY_AFTER_MS)

/** One of the caller's requests. */
interface PendingRequest {
  readonly original: ShardRequest
  readonly answers: ShardAnswer[]
  /** Only a `closest` request has one. */
  readonly search: ClosestSearch | undefined
  unansweredParts: number
}

/** The share of a request that goes to one shard. */
interface RequestPart {
  readonly pending: PendingRequest
  /** The original request, except that a `provide` has only this shard's keys. */
  readonly request: ShardRequest
  readonly shard: string
  /** Counts the attempts that failed or were redirected. */
  readonly earlierAttempts: number
}

export class ShardQuery {
  readonly #tree: ShardTree
  readonly #pending: readonly PendingRequest[]
  readonly #callsInFlight = new Map<ShardCall, readonly RequestPart[]>()
  #unsent: RequestPart[] = []

  constructor(tree: ShardTree, requests: readonly ShardRequest[]) {
    this.#tree = tree
    this.#pending = requests.map((original) => ({
      original,
      answers: [],
      search: original.kind === 'closest' ? new ClosestSearch(tree, original) : undefined,
      unansweredParts: 0,
    }))

    for (const pending of this.#pending) {
      this.#route(pending, pending.original, 0)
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
      this.#onPartAnswered(part, answers?.[i] ?? 'failed')
    }
  }

  /** Returns the answers in the order of the requests, or undefined while some are missing. */
  answers(): readonly ShardAnswer[] | undefined {
    if (this.#unsent.length > 0 || this.#callsInFlight.size > 0) {
      return undefined
    }

    return this.#pending.map(mergeAnswers)
  }

  /** Sends a request to the shards that hold its keys, according to the cached shard tree. */
  #route(pending: PendingRequest, request: ShardRequest, earlierAttempts: number): void {
    if (request.kind === 'closest') {
      return this.#askLeaves(pending, pending.search?.takeNextRound() ?? [], earlierAttempts)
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

  /** Sends the whole of a `closest` request to each of these shards. */
  #askLeaves(pending: PendingRequest, shards: readonly string[], earlierAttempts: number): void {
    for (const shard of shards) {
      this.#enqueue(pending, pending.original, shard, earlierAttempts)
    }
  }

  #enqueue(
    pending: PendingRequest,
    request: ShardRequest,
    shard: string,
    earlierAttempts: number,
  ): void {
    pending.unansweredParts++
    this.#unsent.push({ pending, request, shard, earlierAttempts })
  }

  #onPartAnswered(part: RequestPart, answer: ShardAnswer | 'failed'): void {
    const { pending } = part
    pending.unansweredParts--

    if (answer === 'failed') {
      this.#onPartFailed(part)
    } else if (answer.kind === 'moved') {
      this.#onPartMoved(part, answer)
    } else {
      pending.answers.push(answer)
    }

    // A `closest` request begins its next round once every leaf of this one has answered.
    const { search, answers, unansweredParts } = pending
    if (unansweredParts === 0 && search?.needsMore(answers)) {
      this.#askLeaves(pending, search.takeNextRound(), 0)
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
    this.#tree.applyRedirect(moved)

    if (earlierAttempts + 1 >= DHT_SHARD_ATTEMPTS_MAX) {
      pending.answers.push(refusal('busy', RETRY_AFTER_MS))
      return
    }

    if (pending.search === undefined) {
      this.#route(pending, request, earlierAttempts + 1)
    } else {
      this.#askLeaves(pending, pending.search.takeUnasked(moved.leaves), earlierAttempts + 1)
    }
  }
}

/**
 * Combines the answers from several shards. If any shard refused its part of a write, the whole
 * request is refused, and the caller can safely retry it.
 */
function mergeAnswers({ original, answers, search }: PendingRequest): ShardAnswer {
  if (search !== undefined) {
    return search.merge(answers)
  }

  const refused = answers.find(({ kind }) => kind === 'refused')
  if (refused !== undefined) {
    return refused
  }

  if (original.kind !== 'provide') {
    return answers[0] ?? FAILED
  }

  // A provider list is stored only for as long as its shortest-lived part.
  const stored = answers.filter((answer) => answer.kind === 'stored')
  return {
    kind: 'stored',
    expiresAtMs: Math.min(...stored.map(({ expiresAtMs }) => expiresAtMs)),
    isNew: stored.some(({ isNew }) => isNew),
  }
}
