// Routes requests to a DHT that is replicated across several regions. Each request goes to the
// nearest region first. It goes to the next region only if the previous one fails or finds nothing.
// A write is acknowledged by one region and then copied to the others in the background. Replicas
// cannot conflict, because every region uses the same rule to choose between two versions of a
// record.
//
// A "site" is one region's copy of the DHT, identified by its index in the order of distance.
// Within a site, a `ShardQuery` routes the requests. The caller makes the calls from
// `takeCalls()`, reports each with `recordOutcome()`, and repeats until `answers()` has a result.

import { type ShardCall, ShardQuery } from './shard-query.ts'
import type { ShardTree } from './shard-tree.ts'
import type { ShardAnswer, ShardRequest } from './types.ts'
import { hasResult, isWrite } from './types.ts'

export interface PendingCopies {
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
