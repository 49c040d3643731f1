// The rule by which both messages and streams are paced.
//
// A path is full once it holds its delivery rate times its shortest round trip. Anything more waits
// in a queue. So we allow what the path holds, plus a short queue. While the path has capacity to
// spare, that extra part raises the measured rate, and the allowance grows with every round trip.
// Flows that share a bottleneck each measure their own part of it, and so share one queue too.

/** How long the highest rate counts, and how long a pause must be for us to measure afresh. */
export const MEMORY_MS = 1_000

/** Data has met a queue if its round trip is this many times the shortest one. */
export const QUEUED_ROUND_TRIP = 1.25

/** When something was sent, and how many bytes its flow had delivered until then. */
export interface Departure {
  readonly bytes: number
  readonly atMs: number
  readonly deliveredBytes: number
}

export class Flow {
  bytesInFlight = 0
  deliveredBytes = 0
  highestRate: { readonly bytesPerMs: number; readonly atMs: number } | undefined

  /** On a long path the queue is half of a round trip, or the allowance would grow too slowly. */
  pacedBytes(shortestRoundTripMs: number, queueMinMs: number): number {
    const queueMs = Math.max(queueMinMs, shortestRoundTripMs / 2)
    return this.highestRate ? this.highestRate.bytesPerMs * (shortestRoundTripMs + queueMs) : 0
  }

  depart(bytes: number, nowMs: number): Departure {
    this.bytesInFlight += bytes
    return { bytes, atMs: nowMs, deliveredBytes: this.deliveredBytes }
  }

  /** Returns the round trip, and the bytes that have been delivered during it. */
  arrive({ bytes, atMs, deliveredBytes }: Departure, nowMs: number) {
    this.bytesInFlight -= bytes
    this.deliveredBytes += bytes

    // A coarse clock can report that no time has passed.
    const roundTripMs = Math.max(1, nowMs - atMs)
    return { roundTripMs, flightBytes: this.deliveredBytes - deliveredBytes }
  }

  recordRate(bytesPerMs: number, nowMs: number, mayFall = true): void {
    const highest = this.highestRate
    const isOutdated = highest === undefined || (mayFall && nowMs - highest.atMs > MEMORY_MS)

    if (isOutdated || bytesPerMs >= highest.bytesPerMs) {
      this.highestRate = { bytesPerMs, atMs: nowMs }
    }
  }
}
