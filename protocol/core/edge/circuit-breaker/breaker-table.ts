// Circuit breakers for one class of Durable Objects: one for the class, and one for each object
// that failed lately. Memory is bounded, because healthy objects need no breaker of their own.
//
// An object whose own breaker has opened no longer counts against the class. So one bad object does
// not stop calls to the others. If many objects fail at once, the class opens.

import type { Random } from '../../base/machine-interface.ts'
import type { CallCounts } from './call-window.ts'
import {
  BREAKER,
  type BreakerCall,
  type BreakerState,
  type CallOutcome,
  CircuitBreaker,
  type Health,
} from './circuit-breaker.ts'
import { CLASS_CALLS_MIN, DOUBTFUL_OBJECTS_MAX } from './limits.ts'

const ONE = BREAKER
const WHOLE = { ...BREAKER, callsMin: CLASS_CALLS_MIN }

/** A call in progress, for `ended`. */
export interface ObjectCall {
  readonly name: string
  readonly ofClass: BreakerCall
  readonly ofObject: BreakerCall | undefined
}

export type ObjectVerdict =
  | { readonly pass: true; readonly call: ObjectCall }
  /** `by`: which breaker refused the call. */
  | { readonly pass: false; readonly retryAfterMs: number; readonly by: 'object' | 'class' }

export class BreakerTable {
  readonly #random: Random | undefined
  readonly #objectsMax: number
  readonly #whole: CircuitBreaker
  /** Objects that failed lately, the oldest first. */
  readonly #objects = new Map<string, CircuitBreaker>()

  constructor(random?: Random, objectsMax: number = DOUBTFUL_OBJECTS_MAX) {
    this.#random = random
    this.#objectsMax = objectsMax
    this.#whole = new CircuitBreaker(WHOLE, random)
  }

  ask(name: string, nowMs: number): ObjectVerdict {
    const object = this.#objects.get(name)
    const one = object?.ask(nowMs)
    if (one?.pass === false) return { ...one, by: 'object' }
    const whole = this.#whole.ask(nowMs)
    if (whole.pass) return { pass: true, call: { name, ofClass: whole.call, ofObject: one?.call } }
    if (one !== undefined) object?.ended(one.call, 'unheard', nowMs)
    return { ...whole, by: 'class' }
  }

  ended({ name, ofClass, ofObject }: ObjectCall, outcome: CallOutcome, nowMs: number): void {
    const bad = this.#whole.isBad(ofClass, outcome, nowMs)
    const known = this.#objects.get(name)
    const isNews = !bad || known === undefined || known.state === 'closed'
    this.#whole.ended(ofClass, isNews ? outcome : 'unheard', nowMs)
    if (known !== undefined) {
      if (ofObject !== undefined) known.ended(ofObject, outcome, nowMs)
      else known.noted(ofClass.beganAtMs, outcome, nowMs)
      if (known.state === 'closed' && known.counts(nowMs).bad === 0) this.#objects.delete(name)
    } else if (bad) this.#doubt(name).noted(ofClass.beganAtMs, outcome, nowMs)
  }

  get state(): BreakerState {
    return this.#whole.state
  }

  health(nowMs: number): Health {
    return this.#whole.health(nowMs)
  }

  counts(nowMs: number): CallCounts {
    return this.#whole.counts(nowMs)
  }

  /** Counts objects that failed lately, by the state of their breakers. */
  objects(): Readonly<Record<BreakerState, number>> {
    const counts = { closed: 0, 'half-open': 0, open: 0 }
    for (const { state } of this.#objects.values()) counts[state]++
    return counts
  }

  #doubt(name: string): CircuitBreaker {
    if (this.#objects.size >= this.#objectsMax) {
      const [longest] = this.#objects.keys()
      if (longest !== undefined) this.#objects.delete(longest)
    }
    const breaker = new CircuitBreaker(ONE, this.#random)
    this.#objects.set(name, breaker)
    return breaker
  }
}
