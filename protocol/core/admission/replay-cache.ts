// Remembers which challenges were answered lately, so that a copied request is refused, and so that one proof of work cannot cause many signature
// checks. An edge has many isolates, and each remembers only its own. So this is a limit, not a guarantee.

import { toBase64url } from '../base/encoding.ts'
import { CHALLENGE_LIFETIME_MS, CHALLENGE_TRIES_MAX, SPENT_REMEMBERED_MAX } from './limits.ts'

export class ReplayCache {
  #young = new Map<string, number>()
  #old = new Map<string, number>()
  #turnedAtMs = 0

  /** Returns true if the challenge was answered as often as is allowed. */
  isSpent(challenge: Uint8Array, triesMax = CHALLENGE_TRIES_MAX): boolean {
    return this.#count(toBase64url(challenge)) >= triesMax
  }

  /**
   * To be called once its work is found good, or was counted as free: nothing else fills the memory. Returns false if the challenge is
   * spent, which it may have become while the proof of work was being checked.
   */
  take(challenge: Uint8Array, nowMs: number, triesMax?: number): boolean {
    if (this.isSpent(challenge, triesMax)) return false
    // The older half has expired, or the memory is full.
    if (nowMs - this.#turnedAtMs > CHALLENGE_LIFETIME_MS || this.#young.size >= SPENT_REMEMBERED_MAX) {
      this.#old = this.#young
      this.#young = new Map()
      this.#turnedAtMs = nowMs
    }
    const key = toBase64url(challenge)
    this.#young.set(key, this.#count(key) + 1)
    return true
  }

  #count(key: string): number {
    return this.#young.get(key) ?? this.#old.get(key) ?? 0
  }
}
