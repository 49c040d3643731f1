// Tracks when the *grace periods* of the reconnecting members end, after which they lose their
// place in the room. The room has no timers, so a member must then send it a *sweep*: a frame that
// prompts it to announce those leaves.

import { NEVER } from '../../base/units.ts'

/** Minimum interval between the sweeps that we send because a grace period has ended. */
const GRACE_SWEEP_INTERVAL_MS = 1_000

export class GracePeriods {
  /** When each member's period ends, by its address in the room. */
  readonly #endsAtMs = new Map<number, number>()
  #sweptAtMs = Number.NEGATIVE_INFINITY

  /** When the next period ends, but not too soon after our last sweep for one. */
  get sweepAtMs(): number {
    let firstEndMs = NEVER
    for (const endMs of this.#endsAtMs.values()) {
      firstEndMs = Math.min(firstEndMs, endMs)
    }

    return Math.max(firstEndMs, this.#sweptAtMs + GRACE_SWEEP_INTERVAL_MS)
  }

  start(address: number, endsAtMs: number): void {
    this.#endsAtMs.set(address, endsAtMs)
  }

  /** The member has returned or left. */
  cancel(address: number): void {
    this.#endsAtMs.delete(address)
  }

  clear(): void {
    this.#endsAtMs.clear()
  }

  /** Call this at `sweepAtMs`. */
  removeEnded(nowMs: number): void {
    this.#sweptAtMs = nowMs

    for (const [address, endMs] of this.#endsAtMs) {
      if (endMs <= nowMs) {
        this.#endsAtMs.delete(address)
      }
    }
  }
}
