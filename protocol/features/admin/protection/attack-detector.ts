// Detects attacks among one isolate's requests. Requests are grouped into patterns by route and
// client fingerprint. A pattern is an attack if it has many requests and nearly all of them are
// refused. Clients that match the pattern must first do the hardest proof of work, and are blocked
// if the attack continues.

import { parseAddressList } from '../../../core/edge/settings/filter-lists.ts'
import { integer, oneOf, text } from '../../../core/edge/settings/setting-types.ts'

/**
 * Maximum number of patterns and attacks tracked per isolate. Beyond that, the least busy pattern
 * is evicted.
 */
export const PATTERNS_MAX = 64
export const ATTACK_BLOCK_MS = 600_000

/** How often an isolate refreshes its count of a network's connections. */
export const RECOUNT_EVERY_MS = 10_000

export const PROTECTION_SETTINGS = {
  CONNECTIONS_MAX: integer(
    'Cap on the members of all rooms in a network. Above it, peers without a pass get `edge-busy`. An alert is sent at 80%. 0 disables the cap',
    { default: 0, min: 0, max: 100_000_000 },
  ),
  ADDRESSES: text(
    'IP addresses and ranges to allow, separated by commas, such as `192.0.2.0/24,2001:db8::/32`. Prefix each with `!` to deny them instead',
    {
      default: '',
      requirement:
        'must be addresses or ranges like 192.0.2.0/24, separated by commas, with ! before either all of them or none',
      parse: parseAddressList,
    },
  ),
  ATTACK_SENSITIVITY: oneOf(
    'How many similar requests in 10 s count as an attack when 90% of them are refused: 100 (`high`), 500 (`medium`) or 2,000 (`low`). `off` disables detection',
    { words: ['high', 'medium', 'low', 'off'], default: 'medium' },
  ),
}

const ATTACK_WINDOW_MS = 10_000
/** A pattern counts as an attack only if at least this share of its requests was refused. */
const ATTACK_REFUSED_SHARE = 0.9
/**
 * One IP address can contribute at most this share of the requests needed to detect an attack, so
 * that a few addresses cannot raise the proof of work for everyone else.
 */
const ATTACK_SOURCE_SHARE = 0.05
/**
 * Maximum number of addresses tracked per pattern. Requests from further addresses always count in
 * full.
 */
const SOURCES_MAX = 256
/**
 * How long attacking clients are required to do the hardest proof of work before they are blocked.
 */
const ATTACK_WORK_PHASE_MS = 60_000
/**
 * An attack that has not been blocked is considered over once its request count has stayed below
 * the threshold for this long.
 */
const ATTACK_QUIET_MS = 30_000

export interface Pattern {
  /**
   * The client's fingerprint, which consists of its country, network provider, TLS cipher, HTTP
   * version and `User-Agent`.
   */
  readonly client: string
  readonly route: string
}

export interface CountedRequest {
  readonly pattern: Pattern
  readonly isRefused: boolean
  /** The address, or range of addresses, that the request came from. */
  readonly source: string
}

export interface Attack extends Pattern {
  /**
   * What happens to the clients that match the pattern. There is no penalty while the attack comes
   * from only a few addresses, because their own rate limits stop it.
   */
  readonly penalty: 'none' | 'proof-of-work' | 'block'
}

interface PenalizedAttack extends Attack {
  penalty: 'proof-of-work' | 'block'
  readonly sinceMs: number
  /** When the penalty ends. */
  untilMs: number
}

/**
 * The requests of one pattern in the current window. `requestsMin` is the number of requests from
 * which a pattern can count as an attack.
 */
class Tally {
  requests = 0
  refused = 0
  /** The sum of all sources' refusals, with each source counted only up to a cap. */
  #cappedRefusals = 0
  /** The count of the tally that this one has evicted. It affects only the next eviction. */
  readonly inheritedRequests: number
  readonly #refusalsBySource = new Map<string, number>()

  constructor(inheritedRequests: number) {
    this.inheritedRequests = inheritedRequests
  }

  countRefusal(source: string, requestsMin: number): void {
    const earlierRefusals = this.#refusalsBySource.get(source) ?? 0
    this.refused++

    const capPerSource = requestsMin * ATTACK_SOURCE_SHARE
    if (earlierRefusals < capPerSource) {
      this.#cappedRefusals++
    }

    const isTracked = this.#refusalsBySource.has(source)
    const hasRoom = this.#refusalsBySource.size < SOURCES_MAX
    if (isTracked || hasRoom) {
      this.#refusalsBySource.set(source, earlierRefusals + 1)
    }
  }

  /** Each source counts for at most 5% of `requestsMin`, so reaching 90% takes 18 of them. */
  hasManySources(requestsMin: number): boolean {
    return this.#cappedRefusals >= requestsMin * ATTACK_REFUSED_SHARE
  }
}

export class AttackDetector {
  readonly #tallies = new Map<string, Tally>()
  readonly #penalized = new Map<string, PenalizedAttack>()
  #windowEndsAtMs = 0

  get hasPenalties(): boolean {
    return this.#penalized.size > 0
  }

  /**
   * Counts a request. Returns an attack if the request's pattern has occurred at least
   * `requestsMin` times in this window, and nearly all of those requests were refused. If they came
   * from many sources, the pattern is also penalized.
   */
  count(request: CountedRequest, requestsMin: number, nowMs: number): Attack | undefined {
    const { pattern, isRefused, source } = request
    if (nowMs >= this.#windowEndsAtMs) {
      this.#startNextWindow(nowMs)
    }

    const key = patternKey(pattern)
    const tally = this.#tallies.get(key) ?? this.#addTally(key)
    tally.requests++

    if (isRefused) {
      tally.countRefusal(source, requestsMin)
    }

    const isMostlyRefused = tally.refused >= tally.requests * ATTACK_REFUSED_SHARE
    if (tally.requests < requestsMin || !isMostlyRefused) {
      return undefined
    }

    if (!tally.hasManySources(requestsMin)) {
      return { ...pattern, penalty: 'none' }
    }

    return this.#penalize(key, pattern, nowMs)
  }

  /** Returns how many more milliseconds the pattern is blocked for, or 0 if it is not blocked. */
  blockedForMs(pattern: Pattern, nowMs: number): number {
    const attack = this.#activeAttack(patternKey(pattern), nowMs)
    return attack?.penalty === 'block' ? attack.untilMs - nowMs : 0
  }

  /**
   * Returns true if the client fingerprint is under a penalty. The route is ignored, because a
   * client gets its challenge from one route and submits the solution to another.
   */
  isAttacker(client: string, nowMs: number): boolean {
    return [...this.#penalized.values()].some(
      (attack) => attack.client === client && nowMs < attack.untilMs,
    )
  }

  #activeAttack(key: string, nowMs: number): PenalizedAttack | undefined {
    const attack = this.#penalized.get(key)
    return attack !== undefined && nowMs < attack.untilMs ? attack : undefined
  }

  /** Starts or continues a penalty. Returns undefined if too many other patterns have one. */
  #penalize(key: string, pattern: Pattern, nowMs: number): PenalizedAttack | undefined {
    const ongoing = this.#activeAttack(key, nowMs)
    if (ongoing !== undefined) {
      extendOrBlock(ongoing, nowMs)
      return ongoing
    }

    if (this.#penalized.size >= PATTERNS_MAX && !this.#penalized.has(key)) {
      return undefined
    }

    const attack: PenalizedAttack = {
      ...pattern,
      penalty: 'proof-of-work',
      sinceMs: nowMs,
      untilMs: nowMs + ATTACK_QUIET_MS,
    }
    this.#penalized.set(key, attack)
    return attack
  }

  #startNextWindow(nowMs: number): void {
    this.#windowEndsAtMs = nowMs + ATTACK_WINDOW_MS
    this.#tallies.clear()

    for (const [key, { untilMs }] of this.#penalized) {
      if (untilMs <= nowMs) {
        this.#penalized.delete(key)
      }
    }
  }

  /**
   * We keep at most `PATTERNS_MAX` tallies. Beyond that, a new tally evicts the smallest one and
   * inherits its count, or it would always be the next to go (the Space-Saving algorithm).
   */
  #addTally(key: string): Tally {
    let inheritedRequests = 0
    if (this.#tallies.size >= PATTERNS_MAX) {
      const estimates = [...this.#tallies].map(([otherKey, other]) => ({
        key: otherKey,
        requests: other.requests + other.inheritedRequests,
      }))
      const smallest = estimates.reduce((a, b) => (b.requests < a.requests ? b : a))

      inheritedRequests = smallest.requests
      this.#tallies.delete(smallest.key)
    }

    const tally = new Tally(inheritedRequests)
    this.#tallies.set(key, tally)
    return tally
  }
}

const patternKey = ({ client, route }: Pattern) => `${route} ${client}`

/** Prolongs an attack, and blocks it once it has lasted long enough. A block is never extended. */
function extendOrBlock(attack: PenalizedAttack, nowMs: number): void {
  if (attack.penalty === 'block') {
    return
  }

  if (nowMs - attack.sinceMs >= ATTACK_WORK_PHASE_MS) {
    attack.penalty = 'block'
    attack.untilMs = nowMs + ATTACK_BLOCK_MS
  } else {
    attack.untilMs = nowMs + ATTACK_QUIET_MS
  }
}
