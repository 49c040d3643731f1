// Balances requests across the peers that advertise the same capability. It decides which peer gets
// a request, and whether a request that has failed may go to another one. The caller makes the
// attempts and reports their outcomes.
//
// Invariants
// 1. A request goes to each peer at most once.
// 2. A request that is not idempotent is repeated only if it certainly reached no listener.
// 3. A peer whose circuit breaker is open is chosen only if no healthy peer is left to try.

import type { Random } from '../core/base/machine-interface.ts'
import { hash } from '../core/base/rendezvous-hash.ts'
import { type BreakerCall, CircuitBreaker } from '../core/edge/circuit-breaker/circuit-breaker.ts'
import { milesBetween, type Region } from '../core/edge/regions.ts'

/**
 * Maximum number of peers that one request is sent to. Without a limit, a request that makes every
 * listener fail would visit the whole room.
 */
const ATTEMPTS_MAX = 3
/**
 * A peer's circuit breaker may open after a single call, because one client may send too few
 * requests to wait for several failures.
 */
const BREAKER_CALLS_MIN = 1
/**
 * The circuit breakers never treat a call as too slow. A request may start a long job, and has a
 * timeout of its own.
 */
const BREAKER_PATIENCE = { badAfterMs: Number.POSITIVE_INFINITY, probeMs: Number.POSITIVE_INFINITY }
/** The weight of the latest answer in a peer's average response time. */
const LATENCY_GAIN = 0.25

export interface BalancedPeer {
  readonly id: string
  readonly region: Region | undefined
  /** False while the peer is reconnecting. */
  readonly isConnected: boolean
}

export interface BalancedRequest extends Caller {
  readonly isIdempotent: boolean
  /** The peers that the request has gone to. The balancer adds to it. */
  readonly tried: Set<string>
}

/**
 * - `unsent`: the request certainly reached no listener.
 * - `failed`: there is no answer, but the listener may have run.
 * - `cancelled`: the caller gave up for a reason that says nothing about the peer.
 */
export type AttemptOutcome = 'answered' | 'unsent' | 'failed' | 'cancelled'

export interface Attempt {
  readonly peer: string
  /** Call this exactly once. Returns true if the request may go to another peer. */
  end(outcome: AttemptOutcome, nowMs: number): boolean
}

interface PeerStats {
  readonly breaker: CircuitBreaker
  inFlight: number
  /** Average response time, or undefined until the peer has answered once. */
  latencyMs: number | undefined
}

export class LoadBalancer {
  readonly #choose: Strategy
  readonly #random: Random
  #peers = new Map<string, PeerStats>()

  constructor(strategy: BalancerStrategy, random: Random) {
    this.#choose = STRATEGIES[strategy](random)
    this.#random = random
  }

  /**
   * Chooses a peer, or returns undefined if the request has been to all of them. Peers that are
   * missing from `candidates` are forgotten.
   */
  begin(
    request: BalancedRequest,
    candidates: readonly BalancedPeer[],
    nowMs: number,
  ): Attempt | undefined {
    this.#peers = new Map(candidates.map(({ id }) => [id, this.#getStats(id)]))

    const targets = candidates
      .filter(({ id }) => !request.tried.has(id))
      .map((candidate) => this.#toTarget(candidate, nowMs))
    if (targets.length === 0) {
      return undefined
    }

    const chosenIndex = this.#choose(targets, request)
    const { id: peer } = targets[chosenIndex] as Target

    const stats = this.#getStats(peer)
    const permission = stats.breaker.tryCall(nowMs)
    stats.inFlight++
    request.tried.add(peer)

    return {
      peer,
      end(outcome, endedAtMs) {
        stats.inFlight--

        if (outcome === 'answered') {
          addResponseTime(stats, endedAtMs - nowMs)
        }

        // A peer may have been chosen as a last resort although its breaker was open. The breaker
        // does not track such a call.
        if (permission.pass) {
          reportToBreaker(stats, permission.call, outcome, endedAtMs)
        }

        const isSafeToRepeat =
          outcome === 'unsent' || (outcome === 'failed' && request.isIdempotent)
        return isSafeToRepeat && request.tried.size < ATTEMPTS_MAX
      },
    }
  }

  #toTarget({ id, region, isConnected }: BalancedPeer, nowMs: number): Target {
    const { breaker, inFlight, latencyMs } = this.#getStats(id)
    const isHealthy = isConnected && breaker.wouldPass(nowMs)
    return { id, region, latencyMs, inFlight, isHealthy, weight: 1 }
  }

  #getStats(id: string): PeerStats {
    const known = this.#peers.get(id)
    if (known !== undefined) {
      return known
    }

    const breaker = new CircuitBreaker(BREAKER_CALLS_MIN, this.#random, BREAKER_PATIENCE)
    return { breaker, inFlight: 0, latencyMs: undefined }
  }
}

function addResponseTime(stats: PeerStats, responseMs: number): void {
  const { latencyMs = responseMs } = stats
  stats.latencyMs = latencyMs + LATENCY_GAIN * (responseMs - latencyMs)
}

function reportToBreaker(
  { breaker }: PeerStats,
  call: BreakerCall,
  outcome: AttemptOutcome,
  nowMs: number,
): void {
  if (outcome === 'cancelled') {
    breaker.record(call, 'inconclusive', nowMs)
  } else {
    breaker.record(call, outcome === 'answered' ? 'succeeded' : 'failed', nowMs)
  }
}

// ---- the strategies -----------------------------------------------------------------------------

/** Most strategies give every target a cost, and let `cheapestHealthy` pick the lowest. */
export interface Target {
  readonly id: string
  readonly region?: Region | undefined
  /** The response time, if it has been measured. */
  readonly latencyMs?: number | undefined
  /** Capacity relative to the other targets. */
  readonly weight: number
  /** An unhealthy target is chosen only if there is no healthy one. */
  readonly isHealthy: boolean
  readonly inFlight: number
}

export interface Caller {
  readonly region: Region | undefined
  /** Requests with the same key should go to the same target. */
  readonly key: string
}

/** Returns the index of the chosen target. There must be at least one. */
export type Strategy = (targets: readonly Target[], caller: Caller) => number

/**
 * How a balancer chooses the peer for a request.
 *
 * - `least-connections`: the peer with the fewest of your requests in progress.
 * - `round-robin`: each peer in turn.
 * - `weighted-response-time`: a random peer. One that answers twice as fast gets twice as many.
 * - `geographic`: the least busy peer in the nearest region.
 * - `consistent-hash`: the same peer for the same `key`. Concurrent requests spill over to other
 *   peers, so use it for caches, and not for state.
 */
export type BalancerStrategy =
  'least-connections' | 'round-robin' | 'weighted-response-time' | 'geographic' | 'consistent-hash'

export const STRATEGIES: Readonly<Record<BalancerStrategy, (random: Random) => Strategy>> = {
  'least-connections': leastConnections,
  'round-robin': roundRobin,
  'weighted-response-time': weightedResponseTime,
  geographic: () => geographic,
  'consistent-hash': () => consistentHash,
}

/**
 * Maximum load of a target under consistent hashing, as a multiple of its fair share. Beyond that,
 * a key goes to its next target.
 */
const LOAD_FACTOR_MAX = 1.25
/** A target in an unknown region counts as being on the other side of the Earth. */
const UNKNOWN_MILES = 12_500
/** The load counts as at most this distance, so it only breaks ties within a region. */
const LOAD_MILES_MAX = 100
/** These penalties exceed any ordinary cost, so such targets are chosen only as a last resort. */
const OVERLOADED_PENALTY = 1e6
const UNHEALTHY_PENALTY = 1e9

function leastConnections(random: Random): Strategy {
  // The random fraction breaks ties.
  return (targets) =>
    cheapestHealthy(targets, ({ inFlight, weight }) => (inFlight + random()) / weight)
}

/**
 * Smooth weighted round-robin, which spreads the turns of a target with a high weight among those
 * of the others.
 */
function roundRobin(): Strategy {
  // On every call, each target earns its weight in credits. The target with the most credits is
  // chosen, and pays the sum that all targets have just earned.
  let credits = new Map<string, number>()
  const credit = ({ id }: Target) => credits.get(id) ?? 0

  // An unhealthy target earns nothing, or it would get a burst when it recovers.
  const earnings = ({ isHealthy, weight }: Target) => (isHealthy ? weight : 0)

  return (targets) => {
    credits = new Map(targets.map((target) => [target.id, credit(target) + earnings(target)]))

    const index = cheapestHealthy(targets, (target) => -credit(target))
    const chosen = targets[index] as Target
    credits.set(chosen.id, credit(chosen) - sum(targets.map(earnings)))

    return index
  }
}

/** A target that has not been measured counts as fast, so that it is tried soon. */
function weightedResponseTime(random: Random): Strategy {
  return (targets) =>
    pickWeighted(targets, random, ({ latencyMs = 1, weight }) => weight / Math.max(1, latencyMs))
}

function geographic(targets: readonly Target[], caller: Caller): number {
  const relativeLoad = ({ inFlight, weight }: Target) => inFlight / weight
  const maxLoad = Math.max(...targets.map(relativeLoad))

  return cheapestHealthy(targets, (target) => {
    const miles =
      caller.region && target.region ? milesBetween(caller.region, target.region) : UNKNOWN_MILES

    // Adding less than `LOAD_MILES_MAX` prefers the least busy target within a region.
    return miles + (LOAD_MILES_MAX * relativeLoad(target)) / (maxLoad + 1)
  })
}

/**
 * Weighted rendezvous hashing with bounded loads. Each target's cost comes from a hash of the key
 * and the target's id, so a key keeps its target unless that one is full, unhealthy or gone.
 */
function consistentHash(targets: readonly Target[], { key }: Caller): number {
  const requests = 1 + sum(targets.map(({ inFlight }) => inFlight))
  const totalWeight = sum(targets.map(({ weight }) => weight))

  return cheapestHealthy(targets, ({ id, weight, inFlight }) => {
    const loadMax = Math.ceil((LOAD_FACTOR_MAX * requests * weight) / totalWeight)
    const isOverloaded = inFlight + 1 > loadMax

    // Map the 32-bit hash to a fraction that is strictly between 0 and 1.
    const fraction = (hash(`${key}\n${id}`) + 1) / (2 ** 32 + 1)

    // The logarithm of a uniform fraction makes each target win in proportion to its weight.
    return -Math.log(fraction) / weight + (isOverloaded ? OVERLOADED_PENALTY : 0)
  })
}

/** Returns the index of the cheapest healthy target, or of the cheapest one if none is healthy. */
function cheapestHealthy(targets: readonly Target[], cost: (target: Target) => number): number {
  const costs = targets.map((target) => cost(target) + (target.isHealthy ? 0 : UNHEALTHY_PENALTY))
  return costs.indexOf(Math.min(...costs))
}

/** Returns a random index. A target with twice the share is twice as likely. */
function pickWeighted(
  targets: readonly Target[],
  random: Random,
  getShare: (target: Target) => number,
): number {
  const isAnyHealthy = targets.some(({ isHealthy }) => isHealthy)
  const shares = targets.map((target) => (target.isHealthy || !isAnyHealthy ? getShare(target) : 0))

  let remainder = random() * sum(shares)
  for (const [index, share] of shares.entries()) {
    remainder -= share
    if (remainder < 0) {
      return index
    }
  }

  // Rounding can leave a tiny remainder.
  return shares.findLastIndex((share) => share > 0)
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0)
}
