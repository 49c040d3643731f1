// Token buckets that all connections of a peer share, and that a reconnect does not refill. They
// are not saved, because only a room that has been idle for ten seconds hibernates.

import { BoundedMap } from '../../core/base/containers/bounded-map.ts'
import { toBase64url } from '../../core/base/formats/encoding.ts'
import { FULL_BUCKET, type Rate, type TakeResult, take } from '../../core/base/token-bucket.ts'

/** Beyond this number of peers, the bucket that was used least recently is forgotten. */
const BUCKETS_MAX = 4_096

export class PeerBuckets {
  readonly #rate: Rate
  readonly #paidUntilMs = new BoundedMap<string, number>(BUCKETS_MAX)

  constructor(rate: Rate) {
    this.#rate = rate
  }

  take(peer: Uint8Array, cost: number, nowMs: number): TakeResult {
    const key = toBase64url(peer)
    const result = take(this.#paidUntilMs.get(key) ?? FULL_BUCKET, this.#rate, cost, nowMs)
    if (result.ok) {
      this.#paidUntilMs.delete(key)
      this.#paidUntilMs.set(key, result.paidUntilMs)
    }

    return result
  }
}
