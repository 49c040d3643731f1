// The circuit breakers for one class of Durable Objects: one for the whole class, and one for each
// object that failed recently. Healthy objects need no breaker, which keeps memory bounded.
//
// Once an object's own breaker has opened, its failures stop counting against the class, so one bad
// object cannot block calls to the others. The class breaker opens only when many objects fail at
// once.
//
// The Worker keeps one table for each class in each isolate. workers/routing/object-calls.ts
// calls `tryCall` before every call to an object, and `record` after it.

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

/** Identifies a call in progress. Pass it to `record` when the call ends. */
export interface BreakerPermit {
  /** The name of the object. */
  readonly name: string
  /** The call as the class's breaker knows it. */
  readonly atClassBreaker: BreakerCall
  /** The call as the object's own breaker knows it. Undefined if it had no breaker at the time. */
  readonly atOwnBreaker: BreakerCall | undefined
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
    this.classBreaker = new CircuitBreaker(CLASS_CALLS_MIN, random)
  }

  /** A call may proceed only if both the object's breaker and the class's breaker let it pass. */
  tryCall(name: string, nowMs: number): ObjectVerdict {
    const ownBreaker = this.#objectBreakers.get(name)
    const ownVerdict = ownBreaker?.tryCall(nowMs)
    if (ownVerdict?.pass === false) {
      return { ...ownVerdict, by: 'object' }
    }

    const classVerdict = this.classBreaker.tryCall(nowMs)
    if (!classVerdict.pass) {
      // A half-open object breaker may have just admitted this call as its only probe. The call
      // will not happen, so we report it as inconclusive, which lets the next call be the probe.
      if (ownVerdict !== undefined) {
        ownBreaker?.record(ownVerdict.call, 'inconclusive', nowMs)
      }
      return { ...classVerdict, by: 'class' }
    }

    return {
      pass: true,
      call: { name, atClassBreaker: classVerdict.call, atOwnBreaker: ownVerdict?.call },
    }
  }

  /** Reports the end of a call, first to the class's breaker and then to the object's own. */
  record(
    { name, atClassBreaker, atOwnBreaker }: BreakerPermit,
    outcome: CallOutcome,
    nowMs: number,
  ): void {
    const ownBreaker = this.#objectBreakers.get(name)
    const isBad = this.classBreaker.isBad(atClassBreaker, outcome, nowMs)

    // Further failures of an object that is known to be broken say nothing about its class.
    const isKnownToFail = ownBreaker !== undefined && ownBreaker.state !== 'closed'
    const classOutcome = isBad && isKnownToFail ? 'inconclusive' : outcome
    this.classBreaker.record(atClassBreaker, classOutcome, nowMs)

    // An object gets its own breaker with its first bad call. That call began before the breaker
    // existed, and so did not pass through its `tryCall`.
    if (ownBreaker === undefined) {
      if (isBad) {
        this.#addBreaker(name).recordWithoutTry(atClassBreaker.beganAtMs, outcome, nowMs)
      }
      return
    }

    if (atOwnBreaker === undefined) {
      // Another call gave the object its breaker while this one was in progress.
      ownBreaker.recordWithoutTry(atClassBreaker.beganAtMs, outcome, nowMs)
    } else {
      ownBreaker.record(atOwnBreaker, outcome, nowMs)
    }

    const hasRecovered = ownBreaker.state === 'closed' && ownBreaker.counts(nowMs).bad === 0
    if (hasRecovered) {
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

  #addBreaker(name: string): CircuitBreaker {
    const breaker = new CircuitBreaker(OBJECT_CALLS_MIN, this.#random)
    this.#objectBreakers.set(name, breaker)
    return breaker
  }
}
