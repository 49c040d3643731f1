// Sends requests to a DHT in several regions. The nearest region is asked first, and the next one if that finds
// nothing or fails. One region stores and answers a write, and the others get a copy afterwards. Copies cannot
// conflict, because all regions prefer the same one of two records.

import { type ShardCall, ShardQuery } from './shard-query.ts'
import type { ShardTreeCache } from './shard-tree.ts'
import type { ShardAnswer, ShardRequest } from './types.ts'

export interface PendingCopies {
  readonly site: number
  readonly requests: readonly ShardRequest[]
}

export class RegionQuery {
  readonly #leaves: readonly ShardTreeCache[]
  readonly #requests: readonly ShardRequest[]
  readonly #answers: ShardAnswer[] = []
  /** The region that stored each write. */
  readonly #writtenAt = new Map<ShardRequest, number>()
  #site = 0
  #inquiry: ShardQuery
  /** Indexes of the requests that the current region is asked. */
  #open: readonly number[]

  /** `leaves`: the known leaves of each region, those of the nearest region first. */
  constructor(leaves: readonly [ShardTreeCache, ...ShardTreeCache[]], requests: readonly ShardRequest[]) {
    this.#leaves = leaves
    this.#requests = requests
    this.#inquiry = new ShardQuery(leaves[0], requests)
    this.#open = [...requests.keys()]
  }

  /** Index of the region to call now. */
  get site(): number {
    return this.#site
  }

  calls(): readonly ShardCall[] {
    return this.#inquiry.calls()
  }

  /** `answers` is undefined if the call failed. */
  answered(call: ShardCall, answers: readonly ShardAnswer[] | undefined): void {
    this.#inquiry.answered(call, answers)
  }

  /** Returns the answers in the order of the requests, or undefined while another region has to be asked. */
  answers(): readonly ShardAnswer[] | undefined {
    const found = this.#inquiry.answers()
    if (found === undefined) return undefined
    const open = this.#open.filter((place, i) => !this.#settles(place, found[i]))
    const leaves = this.#leaves[this.#site + 1]
    this.#open = open
    if (open.length === 0 || leaves === undefined) {
      this.#open = []
      return this.#answers
    }
    this.#site++
    this.#inquiry = new ShardQuery(
      leaves,
      open.map((place) => this.#requests[place] as ShardRequest),
    )
    return undefined
  }

  /** Returns the writes to copy to other regions. Call it after `answers()` has returned answers. */
  behind(): readonly PendingCopies[] {
    return [...this.#leaves.keys()]
      .map((site) => ({
        site,
        requests: [...this.#writtenAt].flatMap(([request, at]) => (at === site ? [] : [request])),
      }))
      .filter(({ requests }) => requests.length > 0)
  }

  /** Returns true if no other region has to be asked. */
  #settles(place: number, answer: ShardAnswer | undefined): boolean {
    const request = this.#requests[place]
    if (request === undefined || answer === undefined) return true
    const before = this.#answers[place]
    // Regions differ by seconds only, so the first answer counts, even `nothing`. A refusal is replaced by the next answer.
    if (before === undefined || before.kind === 'refused') this.#answers[place] = answer
    if (isWriting(request) && answer.kind === 'stored') this.#writtenAt.set(request, this.#site)
    if (isFound(answer)) this.#answers[place] = answer
    return isFound(answer) || (isWriting(request) && !isFailure(answer))
  }
}

function isWriting({ kind }: ShardRequest): boolean {
  return kind === 'put' || kind === 'provide'
}

function isFound(answer: ShardAnswer): boolean {
  switch (answer.kind) {
    case 'record':
    case 'stored':
      return true
    case 'providers':
      return answer.providers.length > 0
    case 'closest':
      return answer.records.length > 0
    default:
      return false
  }
}

/** Returns true if the shard failed. Other refusals have their reason in the request. */
function isFailure(answer: ShardAnswer): boolean {
  return answer.kind === 'refused' && (answer.reason === 'internal' || answer.reason === 'busy')
}
