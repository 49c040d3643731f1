// Balances requests across the peers that advertise the same capability. It decides which peer gets
// a request, and whether a request that has failed may go to another one. The caller makes the
// attempts and reports their outcomes. A *listener* is the handler that a peer runs for a request.
//
// Invariants
// 1. A request goes to each peer at most once.
// 2. A request that is not idempotent is repeated only if it certainly reached no listener.
// 3. A peer whose circuit breaker is open is chosen only if no healthy peer is left to try.

import type { Random } from '../core/base/machine-interface.ts'
import { type BreakerCall, CircuitBreaker } from '../core/edge/circuit-breaker/circuit-breaker.ts'
import type { Region } from '../core/edge/regions.ts'
import {
  type BalancerStrategy,
  type Caller,
  STRATEGIES,
  type Strategy,
  type Target,
} from './balancing-strategies.ts'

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
