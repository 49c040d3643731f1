// Runs one member's side of a ring all-reduce, in which each member needs links to only two
// neighbours. Each segment travels around the ring once to be summed, and once more to distribute
// the mean.
//
// For example, in the ring Ada, Bob, Carol, Ada sends her first segment to Bob. He adds his own and
// sends the sum to Carol, who adds hers. The finished segment then goes on to Ada, and from her to
// Bob. Meanwhile the second segment makes the same trip starting at Bob, and the third at Carol.

import { decodeValues, viewAsBytes } from './compression.ts'
import { stallDeadlineMs } from './timeouts.ts'
import type {
  AveragingContext,
  Exchange,
  ExchangeSetup,
  ExchangeStatus,
  StepValues,
  Vector,
} from './types.ts'
import { addInPlace, scaleInPlace, shareOf } from './vectors.ts'

export class Ring implements Exchange {
  readonly #beganAtMs: number
  readonly #context: AveragingContext
  readonly #setup: ExchangeSetup
  readonly #members: readonly string[]
  readonly #position: number
  readonly #mean: Vector
  #step = 0

  constructor(context: AveragingContext, setup: ExchangeSetup) {
    this.#context = context
    this.#setup = setup
    this.#members = setup.group.members.map(({ peer }) => peer)
    this.#position = this.#members.indexOf(context.self)
    // Each member weights its values up front, so that the sum is the mean.
    this.#mean = setup.contribution
    scaleInPlace(this.#mean, shareOf(setup.group, context.self))
    this.#beganAtMs = context.nowMs
    this.#sendToNext()
  }

  get wakeAtMs(): number {
    return stallDeadlineMs({
      beganAtMs: this.#beganAtMs,
      estimatedMs: this.#setup.group.estimatedMs,
      progressAtMs: this.#context.progressAtMs(),
    })
  }

  receive(from: string, { step, data }: StepValues): boolean {
    const previous = this.#members.at(this.#position - 1)
    if (from !== previous || step !== this.#step || this.#isDone) {
      return false
    }

    // What we receive in this step is what we pass on in the next.
    const segment = this.#segmentSentIn(step + 1)
    const values = decodeValues(data, segment.length, 'none')
    if (values === undefined) {
      return false
    }

    const isFirstLap = step < this.#members.length - 1
    if (isFirstLap) {
      addInPlace(segment, values)
    } else {
      segment.set(values)
    }

    this.#step++

    if (!this.#isDone) {
      this.#sendToNext()
    }

    return true
  }

  advance(): ExchangeStatus {
    if (this.#isDone) {
      return { kind: 'done', mean: this.#mean }
    }

    const { self, peers, nowMs } = this.#context
    const isBroken = this.#members.some((peer) => peer !== self && !peers.has(peer))
    return isBroken || nowMs >= this.wakeAtMs ? { kind: 'failed' } : { kind: 'running' }
  }

  get #isDone(): boolean {
    return this.#step === 2 * (this.#members.length - 1)
  }

  #sendToNext(): void {
    const next = this.#members[(this.#position + 1) % this.#members.length]!
    const data = viewAsBytes(this.#segmentSentIn(this.#step).slice())

    // A ring never leaves a member out, so its frames need no real `contributorMask`.
    this.#setup.send(next, { step: this.#step, contributorMask: 1, data })
  }

  /**
   * Returns the segment that this member sends in the given step, which is the one it received in
   * the previous step.
   */
  #segmentSentIn(step: number): Vector {
    const count = this.#members.length

    // Each step goes back by one segment. Adding two laps keeps the index from being negative.
    const index = (this.#position - step + 2 * count) % count
    const startOf = (segment: number) => Math.round((segment * this.#mean.length) / count)

    return this.#mean.subarray(startOf(index), startOf(index + 1))
  }
}
