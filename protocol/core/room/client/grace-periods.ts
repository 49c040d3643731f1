// Tracks when the *grace periods* of the reconnecting members end, after which they lose their
// place in the room. The room has no timers, so a member must then send it a *sweep*: a frame that
// prompts it to announce those leaves.

import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { NEVER } from '../../base/units.ts'
import type { Frame } from '../../wire/frames.ts'
import type { KnownMember } from './roster.ts'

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

  /**
   * Call this on entering the room. Its member list does not say when a reconnecting member lost
   * its socket, so we assume that the period begins now.
   */
  start(members: Iterable<KnownMember>, nowMs: number): void {
    for (const { address, attendance } of members) {
      if (attendance === 'reconnecting') {
        this.#endsAtMs.set(address, nowMs + RECONNECT_GRACE_MS)
      }
    }
  }

  /** Starts or cancels a period if the frame says that a member is reconnecting, back or gone. */
  update(frame: Frame, nowMs: number): void {
    if (frame.kind === 'reconnecting') {
      this.#endsAtMs.set(frame.address, nowMs + frame.graceMs)
    } else if (frame.kind === 'returned') {
      this.#endsAtMs.delete(frame.member.address)
    } else if (frame.kind === 'left') {
      this.#endsAtMs.delete(frame.address)
    }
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
