// Collects what a member receives in one step of a butterfly all-reduce (butterfly.ts), and decides
// how long to wait for the rest.

import { stallDeadlineMs } from './timeouts.ts'
import type { Context, Vector } from './types.ts'

/** Slow senders get twice the estimated duration of the round, but at least this long. */
const STRAGGLER_WAIT_MS_MIN = 1_000

interface ReceivedSegment {
  readonly values: Vector
  /** Has one bit set for each member whose values are included. */
  readonly contributorMask: number
}

interface StepTiming {
  /** The estimated duration of the whole round. */
  readonly estimatedMs: number
  /** True if the mean needs the values of every sender. */
  readonly isExact: boolean
  readonly earlierSteps: number
}

export class Step {
  readonly #context: Context
  readonly #senders: readonly string[]
  readonly #timing: StepTiming
  readonly #roundBeganAtMs: number
  readonly #received = new Map<string, ReceivedSegment>()
  /** How far into the round half of the other senders had delivered their values. */
  #halfDeliveredAfterMs: number | undefined

  /** All steps are created when the round begins. `senders` may include ourselves. */
  constructor(context: Context, senders: readonly string[], timing: StepTiming) {
    this.#context = context
    this.#senders = senders
    this.#timing = timing
    this.#roundBeganAtMs = context.nowMs
  }

  get missingSenders(): string[] {
    return this.#senders.filter((peer) => !this.#received.has(peer))
  }

  get(from: string): ReceivedSegment | undefined {
    return this.#received.get(from)
  }

  add(from: string, segment: ReceivedSegment): void {
    const { self, nowMs } = this.#context
    this.#received.set(from, segment)

    const otherCount = [...this.#received.keys()].filter((peer) => peer !== self).length
    const hasHalfOfOthers = otherCount > 0 && 2 * otherCount >= this.#senders.length - 1
    if (hasHalfOfOthers) {
      this.#halfDeliveredAfterMs ??= nowMs - this.#roundBeganAtMs
    }
  }

  /** When to give up on the missing senders. */
  get deadlineMs(): number {
    const { estimatedMs, isExact, earlierSteps } = this.#timing
    const beganAtMs = this.#roundBeganAtMs

    // The senders may themselves have waited for the deadline of each earlier step.
    const waitFactor = earlierSteps + 1

    // As long as we cannot do without the missing values, we wait until data stops arriving.
    if (isExact || this.#halfDeliveredAfterMs === undefined) {
      const progressAtMs = this.#context.progressAtMs()
      return stallDeadlineMs({ beganAtMs, estimatedMs, progressAtMs, waitFactor })
    }

    // The estimate may be too low, so the slower half gets at least twice the faster half's time.
    const stragglerWaitMs = waitFactor * Math.max(STRAGGLER_WAIT_MS_MIN, 2 * estimatedMs)
    return beganAtMs + Math.max(stragglerWaitMs, 2 * this.#halfDeliveredAfterMs)
  }
}
