// Divides the upload between shares by weighted fair queueing. A share that has nothing to send
// lends its part to the others. Within a share, priorities take turns 4 : 2 : 1 : 0.5.

import { PriorityQueue } from '../../core/base/priority-queue.ts'
import { SHARES, type Share } from '../../core/base/traffic.ts'
import type { ConnectionSettings } from '../settings.ts'
import { Bucket } from './bucket.ts'
import type { Request } from './types.ts'

interface ShareQueue {
  readonly share: Share
  readonly requests: PriorityQueue<Request>
  readonly floor: Bucket
  readonly ceiling: Bucket
  /** Bytes served, divided by the weight. The share with the least goes next. */
  served: number
}

export class Shares {
  readonly #settings: ConnectionSettings
  readonly #upload = new Bucket()
  readonly #queues = SHARES.map(
    (share): ShareQueue => ({
      share,
      requests: new PriorityQueue(),
      floor: new Bucket(),
      ceiling: new Bucket(),
      served: 0,
    }),
  )
  /** A share that was empty starts here, so that it saves up nothing. */
  #level = 0

  constructor(settings: ConnectionSettings) {
    this.#settings = settings
  }

  get length(): number {
    return this.#queues.reduce((sum, { requests }) => sum + requests.length, 0)
  }

  /** When the next request can leave. Infinite if there is no request. */
  get readyAtMs(): number {
    const { uploadKbps, burstMs } = this.#settings
    const ownMs = Math.min(...this.#queues.map((queue) => this.#readyAtMs(queue)))
    // The line may go into debt by one request. Otherwise small requests would always pass large ones.
    return Math.max(ownMs, this.#upload.readyAtMs(0, uploadKbps, burstMs))
  }

  push(request: Request): void {
    const queue = this.#queues[SHARES.indexOf(request.share)] as ShareQueue
    if (queue.requests.length === 0) queue.served = Math.max(queue.served, this.#level)
    queue.requests.push(request)
  }

  /** Returns the next request that may leave now. */
  shift(nowMs: number): Request | undefined {
    if (this.readyAtMs > nowMs) return undefined
    const { shares, uploadKbps, burstMs } = this.#settings
    const ready = this.#queues.filter((queue) => this.#readyAtMs(queue) <= nowMs)
    const starving = ready.filter(
      ({ share, floor }) => floor.readyAtMs(0, shares[share].minKbps, burstMs) <= nowMs,
    )
    const queue = (starving.length > 0 ? starving : ready).reduce((a, b) => (b.served < a.served ? b : a))
    const request = queue.requests.shift() as Request
    const { weight, minKbps, maxKbps } = shares[queue.share]
    if (starving.length > 0) queue.floor.take(request.bytes, minKbps, nowMs)
    queue.ceiling.take(request.bytes, maxKbps, nowMs)
    this.#upload.take(request.bytes, uploadKbps, nowMs)
    this.#level = queue.served
    queue.served += request.bytes / weight
    return request
  }

  #readyAtMs({ share, requests, ceiling }: ShareQueue): number {
    const { shares, burstMs } = this.#settings
    return requests.length === 0
      ? Number.POSITIVE_INFINITY
      : ceiling.readyAtMs(0, shares[share].maxKbps, burstMs)
  }
}
