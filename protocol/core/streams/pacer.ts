// Decides how many bytes the streams of a link may have in flight.
//
// A path is full once it holds its delivery rate times its shortest round trip. Anything more waits
// in a queue, where it delays the link's other messages. If that queue overflows, Chromium's data
// channels lose a whole burst and then crawl for many seconds. So the window is what the path
// holds, plus a short queue. While the path has capacity to spare, that extra part raises the
// measured rate, and the window grows with every round trip.

import type { PathName } from '../base/traffic.ts'
import { STREAMS_MESSAGE_BYTES_MAX } from './limits.ts'

/** One message can be on its way while we wait for the acknowledgement of another. */
const WINDOW_BYTES_MIN = 2 * STREAMS_MESSAGE_BYTES_MAX
/**
 * The queue that we allow for. It covers a delayed acknowledgement and a busy page. On a long path
 * it is half of a round trip instead, or the window would grow too slowly.
 */
const QUEUE_MS = 60
/** How long the highest rate counts, and how long a pause must be for us to measure afresh. */
const MEMORY_MS = 1_000

/** When a message was sent, and how many bytes had been delivered until then. */
export interface Departure {
  readonly atMs: number
  readonly deliveredBytes: number
}

export class Pacer {
  #sentBytes = 0
  #deliveredBytes = 0
  #deliveredAtMs = 0
  #path: PathName | undefined
  /** Messages that were sent earlier than this say nothing about the current path. */
  #pathSinceMs = Number.NEGATIVE_INFINITY
  #shortestRoundTripMs = Number.POSITIVE_INFINITY
  #highestRate: { readonly bytesPerMs: number; readonly atMs: number } | undefined

  get bytesInFlight(): number {
    return this.#sentBytes - this.#deliveredBytes
  }

  get windowBytes(): number {
    if (this.#highestRate === undefined) {
      return WINDOW_BYTES_MIN
    }

    const roundTripMs = this.#shortestRoundTripMs
    const queueMs = Math.max(QUEUE_MS, roundTripMs / 2)
    return Math.max(WINDOW_BYTES_MIN, this.#highestRate.bytesPerMs * (roundTripMs + queueMs))
  }

  /** Pass the result to `onDelivered` when the message is acknowledged. */
  onSent(bytes: number, nowMs: number): Departure {
    const endsPause = this.bytesInFlight === 0 && nowMs - this.#deliveredAtMs > MEMORY_MS
    if (endsPause) {
      this.#highestRate = undefined
      this.#shortestRoundTripMs = Number.POSITIVE_INFINITY
    }

    this.#sentBytes += bytes
    return { atMs: nowMs, deliveredBytes: this.#deliveredBytes }
  }

  onDelivered(departure: Departure, bytes: number, path: PathName, nowMs: number): void {
    this.#deliveredBytes += bytes
    this.#deliveredAtMs = nowMs

    if (this.#path !== undefined && path !== this.#path) {
      this.#pathSinceMs = nowMs
      this.#highestRate = undefined

      // A direct path is rarely longer than the relay. Measuring it afresh during a transfer would
      // mistake our own queue for distance, which is most harmful there.
      if (path === 'relay') {
        this.#shortestRoundTripMs = Number.POSITIVE_INFINITY
      }
    }

    this.#path = path
    if (departure.atMs < this.#pathSinceMs) {
      return
    }

    // A coarse clock can report that no time has passed.
    const roundTripMs = Math.max(1, nowMs - departure.atMs)
    this.#shortestRoundTripMs = Math.min(this.#shortestRoundTripMs, roundTripMs)

    const bytesPerMs = (this.#deliveredBytes - departure.deliveredBytes) / roundTripMs
    const highest = this.#highestRate
    const isOutdated = highest === undefined || nowMs - highest.atMs > MEMORY_MS
    if (isOutdated || bytesPerMs >= highest.bytesPerMs) {
      this.#highestRate = { bytesPerMs, atMs: nowMs }
    }
  }
}
