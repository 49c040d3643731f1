// Routes requests to a DHT that is replicated across several regions. Each request goes to the
// nearest region first. It goes to the next region only if the previous one fails or finds nothing.
// A write is acknowledged by one region and then copied to the others in the background. Replicas
// cannot conflict, because every region uses the same rule to choose between two versions of a
// record.

import { isRegion, milesBetween, REGIONS, type Region } from '../core/edge/regions.ts'
import { type RawValuesOf, text } from '../core/edge/settings/setting-types.ts'
import { type ShardCall, ShardQuery } from './shard-query.ts'
import type { ShardSite, ShardTreeCache } from './shard-tree.ts'
import type { ShardAnswer, ShardRequest } from './types.ts'
import { hasResult, isWrite } from './types.ts'

// ---- the regions of a deployment, each of which has its own shards and eventually holds every
// record

export const ONE_SITE: readonly ShardSite[] = [{ region: '', hint: undefined }]

export const SITE_SETTINGS = {
  DHT_REGIONS: text<readonly ShardSite[]>(
    'Comma-separated location hints of the regions that each hold a full copy of the [DHT](../protocol/dht/README.md#regions). Never change the first one',
    '',
    `must list regions from ${REGIONS.join(', ')}, each at most once`,
    parseSites,
  ),
}

type SiteSettings = RawValuesOf<typeof SITE_SETTINGS>

/** Throws RangeError if the setting is invalid. */
export function sitesOf({ DHT_REGIONS: raw }: SiteSettings): readonly ShardSite[] {
  return SITE_SETTINGS.DHT_REGIONS.read('DHT_REGIONS', raw)
}

/**
 * Sorts sites by their distance from a region. If the region is unknown, the order is unchanged.
 */
export function nearestFirst(sites: readonly ShardSite[], from: Region | ''): readonly ShardSite[] {
  if (from === '' || sites.length === 1) {
    return sites
  }

  return sites.toSorted((a, b) => milesBetween(from, a.hint) - milesBetween(from, b.hint))
}

function parseSites(raw: string): readonly ShardSite[] | undefined {
  if (raw === '') {
    return ONE_SITE
  }

  const names = raw.split(',').map((name) => name.trim())
  const known = names.filter(isRegion)
  if (known.length < names.length || new Set(known).size < known.length) {
    return undefined
  }

  return known.map((hint, at) => ({ region: at === 0 ? '' : hint, hint }))
}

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
  #query: ShardQuery
  /** Indexes of the requests that are being sent to the current region. */
  #open: readonly number[]

  /** `leaves` holds each region's cached shard tree, nearest region first. */
  constructor(
    leaves: readonly [ShardTreeCache, ...ShardTreeCache[]],
    requests: readonly ShardRequest[],
  ) {
    this.#leaves = leaves
    this.#requests = requests
    this.#query = new ShardQuery(leaves[0], requests)
    this.#open = [...requests.keys()]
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
    const found = this.#query.answers()
    if (found === undefined) {
      return undefined
    }

    const open = this.#open.filter((index, i) => !this.#settles(index, found[i]))
    const leaves = this.#leaves[this.#site + 1]
    this.#open = open

    if (open.length === 0 || leaves === undefined) {
      this.#open = []
      return this.#answers
    }

    this.#site++
    this.#query = new ShardQuery(
      leaves,
      open.map((index) => this.#requests[index] as ShardRequest),
    )

    return undefined
  }

  /**
   * Returns the writes that still have to be copied to other regions. Call this once `answers()`
   * has returned a result.
   */
  behind(): readonly PendingCopies[] {
    return [...this.#leaves.keys()]
      .map((site) => ({
        site,
        requests: [...this.#writtenAt].flatMap(([request, at]) => (at === site ? [] : [request])),
      }))
      .filter(({ requests }) => requests.length > 0)
  }

  /** Records one region's answer, and returns true if no further region has to be asked. */
  #settles(index: number, answer: ShardAnswer | undefined): boolean {
    const request = this.#requests[index]
    if (request === undefined || answer === undefined) {
      return true
    }

    const before = this.#answers[index]

    // Keep the first answer that is not a refusal, even if it is `nothing`. A later region's answer
    // replaces it only if that region finds or stores the record.
    if (before === undefined || before.kind === 'refused') {
      this.#answers[index] = answer
    }

    if (isWrite(request) && answer.kind === 'stored') {
      this.#writtenAt.set(request, this.#site)
    }

    const isSuccess = answer.kind === 'stored' || hasResult(answer)
    if (isSuccess) {
      this.#answers[index] = answer
    }

    return isSuccess || (isWrite(request) && !isFailure(answer))
  }
}

/**
 * Returns true if the shard itself failed, as opposed to refusing the request for a reason that any
 * region would give.
 */
function isFailure(answer: ShardAnswer): boolean {
  return answer.kind === 'refused' && (answer.reason === 'internal' || answer.reason === 'busy')
}
