// Finds attacks among the requests of one isolate. An attack is a pattern with many requests, nearly all of them refused.
// It must first solve the hardest proofs of work, and is then blocked.

import { ATTACK_BLOCK_MS, PATTERNS_MAX } from './limits.ts'

const ATTACK_WINDOW_MS = 10_000
/** The share of these requests that must have been refused. */
const ATTACK_REFUSED_SHARE = 0.9
/** One address counts for at most this share of those requests. So a few addresses cannot raise the price for others. */
const ATTACK_SOURCE_SHARE = 0.05
/** Addresses that are counted for each pattern. Further ones always count. */
const SOURCES_MAX = 256
/** An attack must solve the hardest proofs of work for this long. If it still goes on, it is blocked. */
const ATTACK_WORK_PHASE_MS = 60_000
/** An attack that is not blocked ends after this time without a full window. */
const ATTACK_QUIET_MS = 30_000

export interface Pattern {
  /** Country, provider, TLS cipher, HTTP version and `User-Agent`. */
  readonly client: string
  readonly route: string
}

export interface Attack extends Pattern {
  readonly sinceMs: number
  untilMs: number
  isBlocked: boolean
  /** It comes from few addresses. Their own limits stop it, so users with the same pattern pay nothing. */
  readonly isNarrow?: true
}

interface Tally {
  requests: number
  refused: number
  /** Refused requests by source, and their sum with each source limited to its share. */
  readonly sources: Map<string, number>
  spread: number
  /** The weight of the tally that this one replaced. It protects a new pattern from being replaced next. */
  readonly inherited: number
}

const keyOf = ({ client, route }: Pattern) => `${route} ${client}`
const weightOf = ({ requests, inherited }: Tally) => requests + inherited

function countRefusal(tally: Tally, source: string, perSourceMax: number): void {
  const before = tally.sources.get(source) ?? 0
  tally.refused++
  if (before < perSourceMax) tally.spread++
  if (before > 0 || tally.sources.size < SOURCES_MAX) tally.sources.set(source, before + 1)
}

export class AttackDetector {
  readonly #tallies = new Map<string, Tally>()
  readonly #attacks = new Map<string, Attack>()
  #windowEndsAtMs = 0

  get hasAttacks(): boolean {
    return this.#attacks.size > 0
  }

  /** Counts a request. Returns the attack if its pattern has had `requestsMin` requests in this window, nearly all refused. */
  count(
    pattern: Pattern,
    isRefused: boolean,
    requestsMin: number,
    nowMs: number,
    source: string,
  ): Attack | undefined {
    if (nowMs >= this.#windowEndsAtMs) this.#nextWindow(nowMs)
    const key = keyOf(pattern)
    const tally = this.#tallies.get(key) ?? this.#add(key)
    tally.requests++
    if (isRefused) countRefusal(tally, source, requestsMin * ATTACK_SOURCE_SHARE)
    if (tally.requests < requestsMin || tally.refused < tally.requests * ATTACK_REFUSED_SHARE)
      return undefined
    if (tally.spread < requestsMin * ATTACK_REFUSED_SHARE)
      return { ...pattern, sinceMs: nowMs, untilMs: nowMs, isBlocked: false, isNarrow: true }
    const attack = this.#active(key, nowMs) ?? this.#begin(key, pattern, nowMs)
    if (attack?.isBlocked === false) {
      attack.isBlocked = nowMs - attack.sinceMs >= ATTACK_WORK_PHASE_MS
      attack.untilMs = nowMs + (attack.isBlocked ? ATTACK_BLOCK_MS : ATTACK_QUIET_MS)
    }
    return attack
  }

  /** Returns for how long the pattern is blocked. 0: it is not. */
  blockedForMs(pattern: Pattern, nowMs: number): number {
    const attack = this.#active(keyOf(pattern), nowMs)
    return attack?.isBlocked ? attack.untilMs - nowMs : 0
  }

  /** Ignores the route, because a client gets its challenge from one route and answers it at another. */
  isAttacker(client: string, nowMs: number): boolean {
    return [...this.#attacks.values()].some((attack) => attack.client === client && nowMs < attack.untilMs)
  }

  #active(key: string, nowMs: number): Attack | undefined {
    const attack = this.#attacks.get(key)
    return attack !== undefined && nowMs < attack.untilMs ? attack : undefined
  }

  #begin(key: string, pattern: Pattern, nowMs: number): Attack | undefined {
    if (this.#attacks.size >= PATTERNS_MAX && !this.#attacks.has(key)) return undefined
    const attack = { ...pattern, sinceMs: nowMs, untilMs: nowMs, isBlocked: false }
    this.#attacks.set(key, attack)
    return attack
  }

  #nextWindow(nowMs: number): void {
    this.#windowEndsAtMs = nowMs + ATTACK_WINDOW_MS
    this.#tallies.clear()
    for (const [key, { untilMs }] of this.#attacks) if (untilMs <= nowMs) this.#attacks.delete(key)
  }

  /** The algorithm Space-Saving: a pattern with more than a 64th of all requests is never replaced. */
  #add(key: string): Tally {
    let inherited = 0
    if (this.#tallies.size >= PATTERNS_MAX) {
      const [lightest, tally] = [...this.#tallies].reduce((a, b) => (weightOf(b[1]) < weightOf(a[1]) ? b : a))
      inherited = weightOf(tally)
      this.#tallies.delete(lightest)
    }
    const tally = { requests: 0, refused: 0, sources: new Map(), spread: 0, inherited }
    this.#tallies.set(key, tally)
    return tally
  }
}
