// A token bucket that delays data instead of refusing it: a sender reserves tokens for its bytes,
// and is told when it may send them. The rate may change from one call to the next.

/** Allows for rounding errors, which could otherwise delay a send that is exactly on time. */
const ROUNDING_MS = 0.001

export class Bucket {
  /** The time at which the bucket will be full again. */
  #paidUntilMs = Number.NEGATIVE_INFINITY

  /**
   * Returns when the bytes may be sent. A message larger than the burst size waits for a full
   * bucket.
   */
  readyAtMs(bytes: number, kbps: number, burstMs: number): number {
    const neededMs = Math.min(durationMs(bytes, kbps), burstMs)
    return this.#paidUntilMs + neededMs - burstMs - ROUNDING_MS
  }

  /** Returns when the bucket has any tokens at all. */
  hasTokensAtMs(kbps: number, burstMs: number): number {
    return this.readyAtMs(0, kbps, burstMs)
  }

  take(bytes: number, kbps: number, atMs: number): void {
    this.#paidUntilMs = Math.max(this.#paidUntilMs, atMs) + durationMs(bytes, kbps)
  }

  /** Takes tokens for the bytes at the earliest possible time, and returns that time. */
  reserve(bytes: number, kbps: number, burstMs: number, nowMs: number): number {
    const atMs = Math.max(nowMs, this.readyAtMs(bytes, kbps, burstMs))
    this.take(bytes, kbps, atMs)
    return atMs
  }
}

const durationMs = (bytes: number, kbps: number) => (bytes * 8) / kbps
