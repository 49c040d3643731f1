// Holds the requests to send that have not been granted yet. Each waits twice: first until the time
// that the limits of its receiver allow, and then for its part of the total upload, which is
// divided among the shares by weighted fair queueing.

import { PriorityQueue } from '../../../core/base/containers/priority-queue.ts'
import { SHARES, type Share } from '../../../core/base/traffic.ts'
import { NEVER } from '../../../core/base/units.ts'
import type { ConnectionSettings } from '../settings.ts'
import { Bucket } from './bucket.ts'
import type { SendRequest } from './types.ts'

/**
 * The upload bandwidth is divided by weight among the shares that have data waiting. A share below
 * its minimum rate is served first.
 */
const SHARE_LIMITS: Readonly<Record<Share, Record<'weight' | 'minKbps' | 'maxKbps', number>>> = {
  bulk: { weight: 40, minKbps: 1_000, maxKbps: 100_000 },
  live: { weight: 40, minKbps: 1_000, maxKbps: 100_000 },
  consensus: { weight: 10, minKbps: 100, maxKbps: 10_000 },
  telemetry: { weight: 5, minKbps: 10, maxKbps: 1_000 },
  control: { weight: 5, minKbps: 10, maxKbps: 1_000 },
}

interface ShareQueue {
  readonly share: Share
  /** Serves the four priorities in turns, weighted by the setting `priorityRatio`. */
  readonly requests: PriorityQueue<SendRequest>
  /** Refills at the share's minimum rate. While it has tokens, the share is below that rate. */
  readonly floor: Bucket
  /** Enforces the share's maximum rate. */
  readonly ceiling: Bucket
  /**
   * The number of bytes sent, divided by the share's weight. The share with the lowest value is
   * served next.
   */
  weightedBytes: number
}

export class SendQueue {
  /** The requests in their first wait, sorted by the time at which it ends. */
  readonly #delayed: { readonly request: SendRequest; readonly untilMs: number }[] = []

  readonly #settings: ConnectionSettings
  readonly #upload = new Bucket()
  readonly #queues: readonly ShareQueue[]
  /**
   * When an idle share becomes active, its `weightedBytes` is raised to this value, so that idling
   * gives the share no advantage.
   */
  #currentWeightedBytes = 0

  constructor(settings: ConnectionSettings) {
    this.#settings = settings
    this.#queues = SHARES.map((share) => ({
      share,
      requests: new PriorityQueue(settings),
      floor: new Bucket(),
      ceiling: new Bucket(),
      weightedBytes: 0,
    }))
  }

  get length(): number {
    return this.#queues.reduce((sum, { requests }) => sum + requests.length, this.#delayed.length)
  }

  /** When to call `takeReady` next, or `NEVER` if the queue is empty. */
  get readyAtMs(): number {
    return Math.min(this.#delayed[0]?.untilMs ?? NEVER, this.#sharesReadyAtMs)
  }

  /** Inserts the request behind all others that may be sent by the same time. */
  push(request: SendRequest, notBeforeMs: number): void {
    const index = this.#delayed.findLastIndex(({ untilMs }) => untilMs <= notBeforeMs) + 1
    this.#delayed.splice(index, 0, { request, untilMs: notBeforeMs })
  }

  /** Removes and returns requests that may be sent now. */
  takeReady(nowMs: number): SendRequest[] {
    const firstNotDue = this.#delayed.findIndex(({ untilMs }) => untilMs > nowMs)
    const dueCount = firstNotDue < 0 ? this.#delayed.length : firstNotDue
    for (const { request } of this.#delayed.splice(0, dueCount)) {
      this.#pushToShare(request)
    }

    return this.#takeFromShares(nowMs)
  }

  // ---- the shares of the upload -----------------------------------------------------------------

  /** When the next request can be sent. Infinite if nothing is waiting. */
  get #sharesReadyAtMs(): number {
    const { uploadKbps, burstMs } = this.#settings
    const earliestMs = Math.min(...this.#queues.map((queue) => this.#shareReadyAtMs(queue)))
    // A request of any size may be sent as soon as the upload bucket has some tokens. If each
    // request had to wait for all of its tokens, small requests would always overtake large ones.
    return Math.max(earliestMs, this.#upload.hasTokensAtMs(uploadKbps, burstMs))
  }

  #pushToShare(request: SendRequest): void {
    const queue = this.#queueFor(request)
    if (queue.requests.length === 0) {
      queue.weightedBytes = Math.max(queue.weightedBytes, this.#currentWeightedBytes)
    }

    queue.requests.push(request)
  }

  /**
   * Removes and returns requests that may be sent now. With an upload limit, it may return only
   * some of them. The rest follow at the next call.
   */
  #takeFromShares(nowMs: number): SendRequest[] {
    const isLimited = Number.isFinite(this.#settings.uploadKbps)
    const granted: SendRequest[] = []

    for (let next = this.#shift(nowMs); next !== undefined; next = this.#shift(nowMs)) {
      granted.push(next)

      // A sender asks for its next chunk only after a grant, so we stop to let it. If we spent all
      // tokens at once, every share would get one chunk, whatever its weight.
      const hasDrainedShare = this.#queueFor(next).requests.length === 0
      if (isLimited && hasDrainedShare) {
        break
      }
    }

    return granted
  }

  #queueFor({ share }: SendRequest): ShareQueue {
    return this.#queues[SHARES.indexOf(share)] as ShareQueue
  }

  /** Removes the next request that may be sent now, and charges the buckets for it. */
  #shift(nowMs: number): SendRequest | undefined {
    if (this.#sharesReadyAtMs > nowMs) {
      return undefined
    }

    const { uploadKbps } = this.#settings

    // Shares below their minimum rate come first. Among equals, the least served one wins.
    const ready = this.#queues.filter((queue) => this.#shareReadyAtMs(queue) <= nowMs)
    const starving = ready.filter((queue) => this.#isBelowMinimumRate(queue, nowMs))
    const eligible = starving.length > 0 ? starving : ready
    const queue = eligible.reduce((a, b) => (b.weightedBytes < a.weightedBytes ? b : a))

    const request = queue.requests.shift() as SendRequest
    const { weight, minKbps, maxKbps } = SHARE_LIMITS[queue.share]

    if (starving.length > 0) {
      queue.floor.take(request.bytes, minKbps, nowMs)
    }

    queue.ceiling.take(request.bytes, maxKbps, nowMs)
    this.#upload.take(request.bytes, uploadKbps, nowMs)
    this.#currentWeightedBytes = queue.weightedBytes
    queue.weightedBytes += request.bytes / weight

    return request
  }

  #isBelowMinimumRate({ share, floor }: ShareQueue, nowMs: number): boolean {
    return floor.hasTokensAtMs(SHARE_LIMITS[share].minKbps, this.#settings.burstMs) <= nowMs
  }

  /** Returns when the share's maximum rate allows its next request. Infinite if it has none. */
  #shareReadyAtMs({ share, requests, ceiling }: ShareQueue): number {
    if (requests.length === 0) {
      return NEVER
    }

    return ceiling.hasTokensAtMs(SHARE_LIMITS[share].maxKbps, this.#settings.burstMs)
  }
}
