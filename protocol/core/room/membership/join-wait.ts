// Decides when a room is ready: once we have the presence of the members that were there
// before us, or when they have been silent for too long.

import { NEVER } from '../../base/units.ts'

/**
 * The room stops waiting when none of those members has answered for this long. Presence can be
 * encrypted with the room's key, so this leaves time to ask two members in turn for that key.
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

  /** Waits for a member that was there before us. One that arrives after we entered is ignored. */
  add(member: Member): void {
    const wasHereBeforeUs = !this.isStarted
    if (wasHereBeforeUs) {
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
