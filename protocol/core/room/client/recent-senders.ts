// Counts the members that are sending presence or unreliable frames, so that they can share the
// room's capacity. Every member receives all such frames, so the edge need not report the count.

/** A member counts for this long after its last frame. */
const WINDOW_MS = 2_000

export class RecentSenders {
  /** When each address last sent something, oldest first. */
  readonly #sentAtMs = new Map<number, number>()

  record(address: number, nowMs: number): void {
    this.#sentAtMs.delete(address)
    this.#sentAtMs.set(address, nowMs)
    this.#expire(nowMs)
  }

  count(nowMs: number): number {
    this.#expire(nowMs)
    return this.#sentAtMs.size
  }

  #expire(nowMs: number): void {
    for (const [address, sentAtMs] of this.#sentAtMs) {
      if (nowMs - sentAtMs < WINDOW_MS) {
        return
      }

      this.#sentAtMs.delete(address)
    }
  }
}
