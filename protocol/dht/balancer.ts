// Decides which of the peers with a capability gets a request, and whether a request that has
// failed may go to another one. The caller makes the attempts and reports their outcomes.
//
// Invariants
// 1. A request goes to each peer at most once.
// 2. A request that is not idempotent is repeated only if it certainly reached no listener.
// 3. A peer whose circuit breaker is open is chosen only if no healthy peer is left to try.

import type { Random } from '../core/base/machine-interface.ts'
import {
  type BalancerStrategy,
  type Caller,
  STRATEGIES,
  type Strategy,
  type Target,
} from '../core/edge/balancing-strategies.ts'
import { type BreakerCall, CircuitBreaker } from '../core/edge/circuit-breaker/circuit-breaker.ts'
import type { Region } from '../core/edge/regions.ts'

/** A request that makes every listener fail must not visit the whole room. */
const ATTEMPTS_MAX = 3
/** One client may send few requests, so its breakers do not wait for several failures. */
const BREAKER_CALLS_MIN = 1
/** A request may be a long job. Each has a timeout, so a slow answer is not a failure. */
const BREAKER_PATIENCE = { slowMs: Number.POSITIVE_INFINITY, probeMs: Number.POSITIVE_INFINITY }
/** The weight of the latest answer in a peer's average response time. */
const LATENCY_GAIN = 0.25

export interface Candidate {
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

interface PeerRecord {
  readonly breaker: CircuitBreaker
  inFlight: number
  latencyMs: number | undefined
}

export class LoadBalancer {
  readonly #choose: Strategy
  readonly #random: Random
  #records = new Map<string, PeerRecord>()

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
    candidates: readonly Candidate[],
    nowMs: number,
  ): Attempt | undefined {
    this.#records = new Map(candidates.map(({ id }) => [id, this.#getRecord(id)]))

    const targets = candidates
      .filter(({ id }) => !request.tried.has(id))
      .map((candidate) => this.#toTarget(candidate, nowMs))
    if (targets.length === 0) {
      return undefined
    }

    const chosenIndex = this.#choose(targets, request)
    const { id: peer } = targets[chosenIndex] as Target

    const record = this.#getRecord(peer)
    const verdict = record.breaker.tryCall(nowMs)
    record.inFlight++
    request.tried.add(peer)

    return {
      peer,
      end(outcome, endedAtMs) {
        record.inFlight--

        if (outcome === 'answered') {
          addResponseTime(record, endedAtMs - nowMs)
        }

        if (verdict.pass) {
          reportToBreaker(record, verdict.call, outcome, endedAtMs)
        }

        const isSafe = outcome === 'unsent' || (outcome === 'failed' && request.isIdempotent)
        return isSafe && request.tried.size < ATTEMPTS_MAX
      },
    }
  }

  #toTarget({ id, region, isConnected }: Candidate, nowMs: number): Target {
    const { breaker, inFlight, latencyMs } = this.#getRecord(id)
    const isHealthy = isConnected && breaker.wouldPass(nowMs)
    return { id, region, latencyMs, inFlight, isHealthy, weight: 1 }
  }

  #getRecord(id: string): PeerRecord {
    const known = this.#records.get(id)
    if (known !== undefined) {
      return known
    }

    const breaker = new CircuitBreaker(BREAKER_CALLS_MIN, this.#random, BREAKER_PATIENCE)
    return { breaker, inFlight: 0, latencyMs: undefined }
  }
}

function addResponseTime(record: PeerRecord, responseMs: number): void {
  const { latencyMs = responseMs } = record
  record.latencyMs = latencyMs + LATENCY_GAIN * (responseMs - latencyMs)
}

function reportToBreaker(
  { breaker }: PeerRecord,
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
