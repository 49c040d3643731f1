// Routes a batch of requests to the right shards until all are answered. The caller makes the calls
// from `takeCalls()`, reports each with `recordOutcome()`, and repeats that until `answers()` has a
// result.
//
// `RegionQuery` sends each request to the nearest site first, and to the next only if that one
// fails or finds nothing. A write is acknowledged by one site and then copied to the others in the
// background. Replicas cannot conflict, because every site uses the same rule to choose between two
// versions of a record.
//
// Within a site, `ShardQuery` picks each request's shard, follows redirects after splits, retries
// failed calls, and merges answers. Most requests go to one shard. A `provide` has many keys, and
// is divided among their shards. A `closest` asks the nearest leaf first, and then more in each
// round, until it has enough records.

import { compareDistance } from './key-space.ts'
import type { ShardTree } from './shard-tree.ts'
import {
  type ClosestEntry,
  type ClosestRequest,
  hasResult,
  isWrite,
  type Moved,
  refusal,
  type ShardAnswer,
  type ShardRequest,
} from './types.ts'

// ---- across sites -------------------------------------------------------------------------------

interface PendingCopies {
  readonly siteIndex: number
  readonly requests: readonly ShardRequest[]
}

export class RegionQuery {
  readonly #trees: readonly ShardTree[]
  readonly #requests: readonly ShardRequest[]
  readonly #answers: ShardAnswer[] = []
  /** The index of the site that stored each write. */
  readonly #siteByWrite = new Map<ShardRequest, number>()
  #siteIndex = 0
  #query: ShardQuery
  /** Indexes of the requests that are being sent to the current site. */
  #unsettled: readonly number[]

  /** `trees` holds each site's cached shard tree, nearest site first. */
  constructor(trees: readonly [ShardTree, ...ShardTree[]], requests: readonly ShardRequest[]) {
    this.#trees = trees
    this.#requests = requests
    this.#query = new ShardQuery(trees[0], requests)
    this.#unsettled = [...requests.keys()]
    this.#advance()
  }

  /** Index of the site to call now. */
  get siteIndex(): number {
    return this.#siteIndex
  }

  takeCalls(): readonly ShardCall[] {
    return this.#query.takeCalls()
  }

  /** Records the outcome of a call. `answers` is undefined if the call failed. */
  recordOutcome(call: ShardCall, answers: readonly ShardAnswer[] | undefined): void {
    this.#query.recordOutcome(call, answers)
    this.#advance()
  }

  /** Returns the answers in the order of the requests, or undefined while some are missing. */
  answers(): readonly ShardAnswer[] | undefined {
    return this.#unsettled.length === 0 ? this.#answers : undefined
  }

  /**
   * Returns the writes that still have to be copied to other sites. Call this once `answers()`
   * has returned a result.
   */
  pendingReplications(): readonly PendingCopies[] {
    const writes = [...this.#siteByWrite.keys()]
    const copies: PendingCopies[] = []

    for (const siteIndex of this.#trees.keys()) {
      const requests = writes.filter((write) => this.#siteByWrite.get(write) !== siteIndex)
      if (requests.length > 0) {
        copies.push({ siteIndex, requests })
      }
    }

    return copies
  }

  /** Once the current site has answered everything, passes the unsettled requests to the next. */
  #advance(): void {
    const siteAnswers = this.#query.answers()
    if (siteAnswers === undefined) {
      return
    }

    const unsettled = this.#recordSiteAnswers(siteAnswers)
    const nextTree = this.#trees[this.#siteIndex + 1]
    if (unsettled.length === 0 || nextTree === undefined) {
      this.#unsettled = []
      return
    }

    const requests = unsettled.map((index) => this.#requests[index] as ShardRequest)
    this.#siteIndex++
    this.#unsettled = unsettled
    this.#query = new ShardQuery(nextTree, requests)

    // Requests that need no call at all are already answered.
    this.#advance()
  }

  /** Returns the indexes of the requests that the current site has not settled. */
  #recordSiteAnswers(siteAnswers: readonly ShardAnswer[]): number[] {
    const stillUnsettled: number[] = []

    // The site was sent only the unsettled requests, and has answered them in that order.
    for (const [answerIndex, requestIndex] of this.#unsettled.entries()) {
      const request = this.#requests[requestIndex] as ShardRequest
      const answer = siteAnswers[answerIndex] as ShardAnswer
      this.#recordAnswer(requestIndex, request, answer)

      if (!isSettled(request, answer)) {
        stillUnsettled.push(requestIndex)
      }
    }

    return stillUnsettled
  }

  #recordAnswer(index: number, request: ShardRequest, answer: ShardAnswer): void {
    // Keep the first answer that is not a refusal, even if it is `nothing`. A later site's answer
    // replaces it only if that site finds or stores the record.
    const previous = this.#answers[index]
    if (previous === undefined || previous.kind === 'refused' || isFoundOrStored(answer)) {
      this.#answers[index] = answer
    }

    if (isWrite(request) && answer.kind === 'stored') {
      this.#siteByWrite.set(request, this.#siteIndex)
    }
  }
}

/**
 * Returns true if no further site has to be asked. A read that found nothing moves on, because
 * this site's copy may lag. A write moves on only if the shard failed.
 */
function isSettled(request: ShardRequest, answer: ShardAnswer): boolean {
  return isWrite(request) ? !isShardFailure(answer) : isFoundOrStored(answer)
}

function isFoundOrStored(answer: ShardAnswer): boolean {
  return answer.kind === 'stored' || hasResult(answer)
}

/**
 * Returns true if the shard itself failed, as opposed to refusing the request for a reason that any
 * site would give.
 */
function isShardFailure(answer: ShardAnswer): boolean {
  return answer.kind === 'refused' && (answer.reason === 'internal' || answer.reason === 'busy')
}

// ---- within one site ----------------------------------------------------------------------------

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

// ---- the records that are nearest to a target ---------------------------------------------------

/** Number of additional leaves that are asked in each round. */
const LEAVES_PER_ROUND = [1, 3, 12, 48] as const

class ClosestSearch {
  readonly #tree: ShardTree
  readonly #request: ClosestRequest
  readonly #askedLeaves = new Set<string>()
  #round = 0

  constructor(tree: ShardTree, request: ClosestRequest) {
    this.#tree = tree
    this.#request = request
  }

  /** Returns the nearest leaves that have not been asked, or none after the last round. */
  takeNextRound(): readonly string[] {
    const leafCount = LEAVES_PER_ROUND[this.#round] ?? 0
    this.#round++

    return this.takeUnasked(this.#tree.nearest(this.#request.target), leafCount)
  }

  /** Returns those of the leaves that have not been asked, and counts them as asked from now on. */
  takeUnasked(leaves: readonly string[], countMax = leaves.length): readonly string[] {
    const unasked = leaves.filter((leaf) => !this.#askedLeaves.has(leaf)).slice(0, countMax)
    for (const leaf of unasked) {
      this.#askedLeaves.add(leaf)
    }

    return unasked
  }

  needsMore(answers: readonly ShardAnswer[]): boolean {
    return answers.flatMap(recordsIn).length < this.#request.limit
  }

  /** Returns the nearest records. A shard's refusal counts only if no other shard found any. */
  merge(answers: readonly ShardAnswer[]): ShardAnswer {
    const records = answers.flatMap(recordsIn)
    const refused = answers.find(({ kind }) => kind === 'refused')
    if (records.length === 0 && refused !== undefined) {
      return refused
    }

    const { target, limit } = this.#request
    records.sort((a, b) => compareDistance(a.key, b.key, target))
    return { kind: 'closest', records: records.slice(0, limit) }
  }
}

function recordsIn(answer: ShardAnswer): readonly ClosestEntry[] {
  return answer.kind === 'closest' ? answer.records : []
}
