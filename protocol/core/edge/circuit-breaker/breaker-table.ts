// The circuit breakers for one class of Durable Objects: one for the whole class, and one for each
// object that is failing. Healthy objects need no breaker, which keeps memory bounded.
//
// Broken objects must harm only their own users, however many they are and however often those
// retry. So only an object's first failure counts against its class, a failing object is never the
// class's probe, and the class's breaker opens only if no recent call has succeeded.
//
// Each isolate of the Worker keeps one table for each class, and one for each service.
// workers/routing/object-calls.ts calls `tryCall` before every call, and `record` after it.

import { BoundedMap } from '../../base/containers/bounded-map.ts'
import type { Random } from '../../base/machine-interface.ts'
import {
  type BreakerCall,
  type BreakerState,
  type CallOutcome,
  CircuitBreaker,
  CLASS_CALLS_MIN,
  OBJECT_CALLS_MIN,
} from './circuit-breaker.ts'

/**
 * Maximum number of per-object breakers for each class in an isolate, at about 1 KiB each. The
 * oldest breaker is evicted first.
 */
const FAILING_OBJECTS_MAX = 512
/** An object with few users gets few calls, especially if each of them hangs until its timeout. */
const OBJECT_WINDOW_MS = 60_000

/** Identifies a call in progress. Pass it to `record` when the call ends. */
export interface BreakerPermit {
  /** The name of the object. */
  readonly name: string
  /**
   * The breaker that has let the call pass: the object's own if it has one, or else its class's.
   */
  readonly breaker: CircuitBreaker
  readonly call: BreakerCall
}

/** The combined decision of both breakers. */
export type ObjectVerdict =
  | { readonly pass: true; readonly call: BreakerPermit }
  /** `by` names the breaker that refused the call. */
  | { readonly pass: false; readonly retryAfterMs: number; readonly by: 'object' | 'class' }

export class BreakerTable {
  readonly classBreaker: CircuitBreaker

  readonly #random: Random | undefined
  /** The breakers of objects that failed recently, oldest first. */
  readonly #objectBreakers: BoundedMap<string, CircuitBreaker>

  constructor(random?: Random, objectsMax: number = FAILING_OBJECTS_MAX) {
    this.#random = random
    this.#objectBreakers = new BoundedMap(objectsMax)
    this.classBreaker = new CircuitBreaker(CLASS_CALLS_MIN, random, { badShare: 1 })
  }

  /** A call may proceed only if both the object's breaker and the class's breaker let it pass. */
  tryCall(name: string, nowMs: number): ObjectVerdict {
    const ownBreaker = this.#objectBreakers.get(name)
    const decidesAlone = ownBreaker !== undefined && this.classBreaker.wouldPass(nowMs)
    const breaker = decidesAlone ? ownBreaker : this.classBreaker

    const verdict = breaker.tryCall(nowMs)
    if (!verdict.pass) {
      return { ...verdict, by: decidesAlone ? 'object' : 'class' }
    }

    return { pass: true, call: { name, breaker, call: verdict.call } }
  }

  /** Reports the end of a call, first to the class's breaker and then to the object's own. */
  record({ name, breaker, call }: BreakerPermit, outcome: CallOutcome, nowMs: number): void {
    const isBad = breaker.isBad(call, outcome, nowMs)
    const reportTo = (recipient: CircuitBreaker, result: CallOutcome) =>
      recipient === breaker
        ? recipient.record(call, result, nowMs)
        : recipient.recordWithoutTry(call.beganAtMs, result, nowMs)

    const isRepeatedFailure = isBad && this.#objectBreakers.has(name)
    reportTo(this.classBreaker, isRepeatedFailure ? 'inconclusive' : outcome)

    if (isBad && !isRepeatedFailure) {
      const tuning = { windowMs: OBJECT_WINDOW_MS }
      this.#objectBreakers.set(name, new CircuitBreaker(OBJECT_CALLS_MIN, this.#random, tuning))
    }

    const ownBreaker = this.#objectBreakers.get(name)
    if (ownBreaker === undefined) {
      return
    }

    reportTo(ownBreaker, outcome)

    // An object that works for some of its callers must stay open to them.
    const isWorking = outcome === 'succeeded' && !isBad && ownBreaker.state === 'closed'
    if (isWorking) {
      this.#objectBreakers.delete(name)
    }
  }

  /** Counts the objects that failed recently, grouped by the state of their breakers. */
  countFailingObjects(): Readonly<Record<BreakerState, number>> {
    const counts = { closed: 0, 'half-open': 0, open: 0 }
    for (const { state } of this.#objectBreakers.values()) {
      counts[state]++
    }

    return counts
  }
}
