// Rate limits that all of a third-party client's sockets share: one on floods of incoming frames,
// and one on frames that are copied to many recipients. They apply per IP address, or per socket if
// the address is unknown.

import { KIB } from '../../protocol/core/base/units.ts'
import { COPIES_RATE, FLOOD } from '../../protocol/core/edge/compat/limits.ts'
import { BucketTable } from '../../protocol/core/edge/rate-limit/bucket-table.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'

/** Each copy of a frame costs one token for this many bytes. */
const COPY_BYTES_PER_TOKEN = 4 * KIB

export class CompatRates {
  readonly #floodBuckets: BucketTable
  readonly #fanOutBuckets: BucketTable
  readonly #addressOf: (socket: WebSocket) => string | undefined
  readonly #randomNames = new WeakMap<WebSocket, string>()

  constructor(socketsMax: number, addressOf: (socket: WebSocket) => string | undefined) {
    this.#floodBuckets = new BucketTable(socketsMax)
    this.#fanOutBuckets = new BucketTable(socketsMax)
    this.#addressOf = addressOf
  }

  /** Counts an incoming frame, and returns a refusal if it is part of a flood. */
  chargeFlood(socket: WebSocket, length: number, nowMs: number): RefusalCode | undefined {
    if (length > FLOOD.frameLengthMax) {
      return 'too-large'
    }

    const cost = 1 + length / KIB
    const { ok } = this.#floodBuckets.take(this.#bucketName(socket), FLOOD.rate, nowMs, { cost })
    return ok ? undefined : 'flooding'
  }

  /** Counts the copies of a frame against its sender, and returns false if there are too many. */
  chargeFanOut(from: WebSocket, copies: number, length: number): boolean {
    const cost = copies * Math.ceil(length / COPY_BYTES_PER_TOKEN)
    return this.#fanOutBuckets.take(this.#bucketName(from), COPIES_RATE, Date.now(), { cost }).ok
  }

  #bucketName(socket: WebSocket): string {
    const known = this.#addressOf(socket) ?? this.#randomNames.get(socket)
    if (known !== undefined) {
      return known
    }

    const randomName = crypto.randomUUID()
    this.#randomNames.set(socket, randomName)
    return randomName
  }
}
