// One peer, the *coordinator*, forms the group for each round of averaging. If it fails to do so in
// time, the other peers skip it for a while, and turn to the next peer instead.

export const SKIP_COORDINATOR_MS = 60_000

export class SkippedCoordinators {
  /** When each skip ends. */
  readonly #skips = new Map<string, number>()

  has(peer: string): boolean {
    return this.#skips.has(peer)
  }

  skip(peer: string, nowMs: number): void {
    this.#skips.set(peer, nowMs + SKIP_COORDINATOR_MS)
  }

  /** A peer is used again as soon as we hear from it. */
  markAlive(peer: string): void {
    this.#skips.delete(peer)
  }

  forgetExpired(nowMs: number): void {
    for (const [peer, untilMs] of this.#skips) {
      if (nowMs >= untilMs) {
        this.#skips.delete(peer)
      }
    }
  }
}
