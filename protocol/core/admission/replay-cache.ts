// Limits how often one challenge can be used to request a pass, which is a client's ticket for the
// edge. pass-issuer.ts consults the cache before it verifies a request's signature. A challenge
// that has reached the limit is *spent*.

import { toBase64url } from '../base/encoding.ts'
import { CHALLENGE_LIFETIME_MS } from './limits.ts'

/**
 * Maximum number of times that one challenge may be submitted, which allows retries after a lost
 * response. Each attempt costs a signature check. Further attempts are refused as `spent`.
 */
export const CHALLENGE_TRIES_MAX = 4
/**
 * Maximum number of entries in each of the replay cache's two generations. An entry takes about 150
 * bytes. When the newer generation is full, the older one is dropped.
 */
export const SPENT_REMEMBERED_MAX = 8_192

/**
 * Remembers recently used challenges, so that a replayed request is refused and one proof of work
 * cannot buy many signature checks. Each isolate of an edge has its own cache, so this limits
 * replays rather than preventing them.
 */
export class ReplayCache {
  /** The number of uses of each challenge, in two generations. */
  #newer = new Map<string, number>()
  #older = new Map<string, number>()
  #rotatedAtMs = 0

  /** Returns true if the challenge has already been submitted as often as is allowed. */
  isSpent(challenge: Uint8Array, triesMax = CHALLENGE_TRIES_MAX): boolean {
    return this.#countUses(toBase64url(challenge)) >= triesMax
  }

  /**
   * Records one use of a challenge. Call it only after the proof of work has been verified or
   * waived, so that invalid requests cannot fill the cache. Returns false if the challenge is
   * spent. Another request may have spent it while the proof was being verified.
   */
  recordUse(challenge: Uint8Array, nowMs: number, triesMax?: number): boolean {
    if (this.isSpent(challenge, triesMax)) {
      return false
    }

    this.#rotateIfDue(nowMs)

    const key = toBase64url(challenge)
    this.#newer.set(key, this.#countUses(key) + 1)
    return true
  }

  /** Drops the older generation, which is cheaper than tracking the age of each entry. */
  #rotateIfDue(nowMs: number): void {
    const hasOlderExpired = nowMs - this.#rotatedAtMs > CHALLENGE_LIFETIME_MS
    const isNewerFull = this.#newer.size >= SPENT_REMEMBERED_MAX

    if (hasOlderExpired || isNewerFull) {
      this.#older = this.#newer
      this.#newer = new Map()
      this.#rotatedAtMs = nowMs
    }
  }

  #countUses(key: string): number {
    return this.#newer.get(key) ?? this.#older.get(key) ?? 0
  }
}
