// One peer, the *coordinator*, forms the group for each round of averaging. If it fails to do so in
// time, the other peers skip it for a while, and turn to the next peer instead.

export const SKIP_COORDINATOR_MS = 60_000

/** The coordinator has sent nothing at all, or has sent heartbeats but never formed a group. */
type SkipReason = 'silent' | 'slow'

export class SkippedCoordinators {
  readonly #skips = new Map<string, { readonly reason: SkipReason; readonly untilMs: number }>()

  has(peer: string): boolean {
    return this.#skips.has(peer)
  }

  skip(peer: string, reason: SkipReason, nowMs: number): void {
    this.#skips.set(peer, { reason, untilMs: nowMs + SKIP_COORDINATOR_MS })
  }

  /** A peer that was skipped only for its silence is used again as soon as we hear from it. */
  markAlive(peer: string): void {
    if (this.#skips.get(peer)?.reason === 'silent') {
      this.#skips.delete(peer)
    }
  }

  forgetExpired(nowMs: number): void {
    for (const [peer, { untilMs }] of this.#skips) {
      if (nowMs >= untilMs) {
        this.#skips.delete(peer)
      }
    }
  }
}
