// Routes requests to a DHT that is replicated across several regions. Each request goes to the
// nearest region first. It goes to the next region only if the previous one fails or finds nothing.
// A write is acknowledged by one region and then copied to the others in the background. Replicas
// cannot conflict, because every region uses the same rule to choose between two versions of a
// record.
//
// A "site" is one region's copy of the DHT, identified by its index in the order of distance.
// Within a site, a `ShardQuery` routes the requests. The caller makes the `calls()`, reports each
// with `answered()`, and repeats that until `answers()` returns a result.

import { type ShardCall, ShardQuery } from './shard-query.ts'
import type { ShardTreeCache } from './shard-tree.ts'
import type { ShardAnswer, ShardRequest } from './types.ts'
import { hasResult, isWrite } from './types.ts'

export interface PendingCopies {
  readonly site: number
  readonly requests: readonly ShardRequest[]
}

export class RegionQuery {
  readonly #trees: readonly ShardTreeCache[]
  readonly #requests: readonly ShardRequest[]
  readonly #answers: ShardAnswer[] = []
  /** The region that stored each write. */
  readonly #siteByWrite = new Map<ShardRequest, number>()
  #site = 0
  #query: ShardQuery
  /** Indexes of the requests that are being sent to the current region. */
  #unsettled: readonly number[]

  /** `trees` holds each region's cached shard tree, nearest region first. */
  constructor(
    trees: readonly [ShardTreeCache, ...ShardTreeCache[]],
    requests: readonly ShardRequest[],
  ) {
    this.#trees = trees
    this.#requests = requests
    this.#query = new ShardQuery(trees[0], requests)
    this.#unsettled = [...requests.keys()]
  }

  /** Index of the region to call now. */
  get site(): number {
    return this.#site
  }

  calls(): readonly ShardCall[] {
    return this.#query.calls()
  }

  /** Records the outcome of a call. `answers` is undefined if the call failed. */
  answered(call: ShardCall, answers: readonly ShardAnswer[] | undefined): void {
    this.#query.answered(call, answers)
  }

  /**
   * Returns the answers in the order of the requests, or undefined while another region has to be
   * asked.
   */
  answers(): readonly ShardAnswer[] | undefined {
    const regionAnswers = this.#query.answers()
    if (regionAnswers === undefined) {
      return undefined
    }

    const unsettled: number[] = []
    for (const [position, requestIndex] of this.#unsettled.entries()) {
      const isSettled = this.#recordAnswer(requestIndex, regionAnswers[position])
      if (!isSettled) {
        unsettled.push(requestIndex)
      }
    }

    const nextTree = this.#trees[this.#site + 1]
    this.#unsettled = unsettled

    if (unsettled.length === 0 || nextTree === undefined) {
      this.#unsettled = []
      return this.#answers
    }

    this.#site++
    const requests = unsettled.map((index) => this.#requests[index] as ShardRequest)
    this.#query = new ShardQuery(nextTree, requests)

    return undefined
  }

  /**
   * Returns the writes that still have to be copied to other regions. Call this once `answers()`
   * has returned a result.
   */
  pendingCopies(): readonly PendingCopies[] {
    const writes = [...this.#siteByWrite.keys()]
    const copies: PendingCopies[] = []

    for (const site of this.#trees.keys()) {
      const requests = writes.filter((write) => this.#siteByWrite.get(write) !== site)
      if (requests.length > 0) {
        copies.push({ site, requests })
      }
    }

    return copies
  }

  /** Records one region's answer, and returns true if no further region has to be asked. */
  #recordAnswer(index: number, answer: ShardAnswer | undefined): boolean {
    const request = this.#requests[index]
    if (request === undefined || answer === undefined) {
      return true
    }

    const previous = this.#answers[index]

    // Keep the first answer that is not a refusal, even if it is `nothing`. A later region's answer
    // replaces it only if that region finds or stores the record.
    if (previous === undefined || previous.kind === 'refused') {
      this.#answers[index] = answer
    }

    if (isWrite(request) && answer.kind === 'stored') {
      this.#siteByWrite.set(request, this.#site)
    }

    const isSuccess = answer.kind === 'stored' || hasResult(answer)
    if (isSuccess) {
      this.#answers[index] = answer
    }

    // A read that found nothing moves on, because this region's copy may lag. A write moves on only
    // if the shard failed.
    const isWriteSettled = isWrite(request) && !isFailure(answer)
    return isSuccess || isWriteSettled
  }
}

/**
 * Returns true if the shard itself failed, as opposed to refusing the request for a reason that any
 * region would give.
 */
function isFailure(answer: ShardAnswer): boolean {
  return answer.kind === 'refused' && (answer.reason === 'internal' || answer.reason === 'busy')
}
