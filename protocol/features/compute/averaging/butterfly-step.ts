// In a *round* of a butterfly all-reduce (butterfly.ts), a group averages a vector by exchanging
// segments of it in two or three *steps*. This class collects the segments that a member receives
// in one step, and decides how long to wait for the rest. Unless the mean needs them all, we can go
// on without the slowest senders once half of the others have delivered.

import { stallDeadlineMs } from './timeouts.ts'
import type { AveragingContext, Vector } from './types.ts'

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
  readonly needsAll: boolean
  /** The number of steps that come before this one in the round. */
  readonly earlierSteps: number
}

export class Step {
  readonly #context: AveragingContext
  readonly #senders: readonly string[]
  readonly #timing: StepTiming
  readonly #roundBeganAtMs: number
  readonly #received = new Map<string, ReceivedSegment>()
  /** How far into the round half of the other senders had delivered their values. */
  #halfDeliveredAfterMs: number | undefined

  /** All steps are created when the round begins. `senders` may include ourselves. */
  constructor(context: AveragingContext, senders: readonly string[], timing: StepTiming) {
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

    // This assumes that we are one of the senders. Otherwise it is one too low.
    const othersExpected = this.#senders.length - 1
    const othersDelivered = [...this.#received.keys()].filter((peer) => peer !== self).length
    const hasHalfOfOthers = othersDelivered > 0 && othersDelivered >= othersExpected / 2
    if (hasHalfOfOthers) {
      this.#halfDeliveredAfterMs ??= nowMs - this.#roundBeganAtMs
    }
  }

  /** When to give up on the missing senders. */
  get deadlineMs(): number {
    const { estimatedMs, needsAll, earlierSteps } = this.#timing
    const beganAtMs = this.#roundBeganAtMs

    // The senders may themselves have waited for the deadline of each earlier step.
    const waitFactor = earlierSteps + 1

    // We still need more values, so we give up only when data stops arriving.
    if (needsAll || this.#halfDeliveredAfterMs === undefined) {
      const progressAtMs = this.#context.progressAtMs()
      return stallDeadlineMs({ beganAtMs, estimatedMs, progressAtMs, waitFactor })
    }

    // We have enough values, so the slow senders get a limited time. In case the estimate is too
    // low, that is at least twice as long as the faster half has taken.
    const estimatedWaitMs = waitFactor * Math.max(STRAGGLER_WAIT_MS_MIN, 2 * estimatedMs)
    const measuredWaitMs = 2 * this.#halfDeliveredAfterMs
    return beganAtMs + Math.max(estimatedWaitMs, measuredWaitMs)
  }
}
