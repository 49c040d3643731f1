// Decides when a room's `join()` resolves: once we have the presence of the members that were there
// before us, or when they have been silent for too long.

import { NEVER } from '../../base/units.ts'

/**
 * `join()` stops waiting when none of those members has answered for this long, which leaves time
 * to ask a second member for the room key.
 */
export const JOIN_PATIENCE_MS = 1_400

export class JoinWait<Member> {
  /** The members whose presence we are waiting for. */
  readonly #awaited = new Set<Member>()
  #state: 'entering' | 'waiting' | 'ready' = 'entering'
  #endsAtMs = NEVER

  /** False until we first enter the room. */
  get isStarted(): boolean {
    return this.#state !== 'entering'
  }

  get wakeAtMs(): number {
    return this.#endsAtMs
  }

  has(member: Member): boolean {
    return this.#awaited.has(member)
  }

  /** Waits for the member, unless it has come after us. */
  add(member: Member): void {
    if (!this.isStarted) {
      this.#awaited.add(member)
    }
  }

  delete(member: Member): void {
    this.#awaited.delete(member)
  }

  /** Call this on entering the room. Only the first time counts. */
  start(nowMs: number): void {
    if (!this.isStarted) {
      this.#state = 'waiting'
      this.#endsAtMs = nowMs + JOIN_PATIENCE_MS
    }
  }

  /** Call this on a sign of life. We keep waiting as long as the awaited members show any. */
  extend(member: Member, nowMs: number): void {
    if (this.#state === 'waiting' && this.has(member)) {
      this.#endsAtMs = nowMs + JOIN_PATIENCE_MS
    }
  }

  /** Ends the wait if it is over. Returns true that one time. */
  tryFinish(nowMs: number): boolean {
    const isOver = this.#awaited.size === 0 || this.#endsAtMs <= nowMs
    if (this.#state !== 'waiting' || !isOver) {
      return false
    }

    this.#state = 'ready'
    this.#endsAtMs = NEVER
    this.#awaited.clear()

    return true
  }
}
