// Runs one member's side of a butterfly all-reduce, the default way for a group of peers to average
// a vector. The members are arranged in rows, and each *owns* one segment of the vector.
//
// 1. Every member sends each owner in its row that owner's segment of its own vector, its *part*.
// 2. Each owner averages the parts. If there are several rows, it exchanges that mean with the
//    other owners in its column, and averages again.
// 3. Each owner sends the result to its row, and every member joins the segments.
//
// For example, Ada has [1, 2] and Bob has [3, 6]. Ada owns the first value and averages 1 and 3,
// while Bob averages 2 and 6. They swap their results, and both end up with [2, 4].
//
// This file decides who sends what and when. butterfly-segments.ts does the arithmetic.

import { NO_BASE_HASH } from '../frames.ts'
import { type Layout, layOutButterfly } from './butterfly-layout.ts'
import { Segments, type WeightedSegment } from './butterfly-segments.ts'
import { Step } from './butterfly-step.ts'
import type {
  AveragingContext,
  Exchange,
  ExchangeSetup,
  ExchangeStatus,
  StepValues,
} from './types.ts'
import { shareOf } from './vectors.ts'

const PARTS_STEP = 0
const COLUMN_STEP = 1
const RESULTS_STEP = 2

type StepNumber = typeof PARTS_STEP | typeof COLUMN_STEP | typeof RESULTS_STEP

// A frame's `contributorMask` says whose values count. For a mean, it has one bit for each position
// in the sender's row. For a part, it is one of these two constants.
const ONLY_SENDER = 1
/** Sent by a peer that is new to the group, whose values are left out of the mean. */
const NOBODY = 0

export class Butterfly implements Exchange {
  readonly #context: AveragingContext
  readonly #setup: ExchangeSetup
  readonly #layout: Layout
  readonly #segments: Segments
  readonly #steps: Readonly<Record<StepNumber, Step>>
  #stepNumber: StepNumber
  /** The members of our row whose parts are included in the segment that we own. */
  #contributorMask = NOBODY

  constructor(context: AveragingContext, setup: ExchangeSetup) {
    const { group, compression, contribution } = setup
    this.#context = context
    this.#setup = setup
    this.#layout = layOutButterfly(group.members, context.self, contribution.length)
    this.#segments = new Segments(contribution, this.#layout.bounds, compression)

    const { row, owners, column, isOwner, hasSeveralRows } = this.#layout
    const partSenders = isOwner ? row : []

    // Each step collects the values of its senders. The more steps precede it, the longer it waits.
    const timing = { estimatedMs: group.estimatedMs, needsAll: this.#needsAll }
    const stepCount = hasSeveralRows ? 3 : 2
    this.#steps = {
      [PARTS_STEP]: new Step(context, partSenders, { ...timing, earlierSteps: 0 }),
      [COLUMN_STEP]: new Step(context, column, { ...timing, earlierSteps: 1 }),
      [RESULTS_STEP]: new Step(context, owners, { ...timing, earlierSteps: stepCount - 1 }),
    }

    // A member without a segment has nothing to average, and only waits for the results.
    this.#stepNumber = isOwner ? PARTS_STEP : RESULTS_STEP
    this.#sendParts()
  }

  get wakeAtMs(): number {
    return this.#steps[this.#stepNumber].deadlineMs
  }

  get #isExact(): boolean {
    return this.#setup.compression === 'none'
  }

  /** A missing change can wait for the next round, but a missing part of a whole vector cannot. */
  get #needsAll(): boolean {
    return this.#isExact || this.#setup.group.baseHash === NO_BASE_HASH
  }

  receive(from: string, { step: stepNumber, contributorMask, data }: StepValues): boolean {
    const step: Step | undefined = this.#steps[stepNumber as StepNumber]
    if (step === undefined || !step.missingSenders.includes(from)) {
      return false
    }

    // In the last step each owner sends its own segment. Before that, everyone sends ours.
    const { owners, ownIndex } = this.#layout
    const segmentIndex = stepNumber === RESULTS_STEP ? owners.indexOf(from) : ownIndex
    const values = this.#segments.decode(segmentIndex, data)
    if (values === undefined) {
      return false
    }

    step.add(from, { values, contributorMask })
    return true
  }

  advance(): ExchangeStatus {
    const missing = this.#steps[this.#stepNumber].missingSenders
    const awaited = missing.filter((peer) => this.#isWorthAwaiting(peer))

    const hasGivenUpOnSender = awaited.length < missing.length
    if (this.#needsAll && hasGivenUpOnSender) {
      return { kind: 'failed' }
    }

    if (awaited.length > 0) {
      return { kind: 'running' }
    }

    switch (this.#stepNumber) {
      case PARTS_STEP:
        this.#averageParts()
        return this.advance()

      case COLUMN_STEP:
        this.#averageColumn()
        return this.advance()

      case RESULTS_STEP:
        return this.#joinResults()
    }
  }

  #isWorthAwaiting(peer: string): boolean {
    const { nowMs, peers } = this.#context
    if (nowMs >= this.wakeAtMs || !peers.has(peer)) {
      return false
    }

    if (this.#stepNumber !== RESULTS_STEP) {
      return true
    }

    // We expect no result from a peer that has already failed to send us its part.
    const owesUsItsPart = this.#steps[PARTS_STEP].missingSenders.includes(peer)
    return !owesUsItsPart
  }

  #sendParts(): void {
    const contributorMask = this.#setup.contributes ? ONLY_SENDER : NOBODY

    for (const [segmentIndex, owner] of this.#layout.owners.entries()) {
      const data = this.#segments.takePart(segmentIndex)
      this.#send(owner, { step: PARTS_STEP, contributorMask, data })
    }
  }

  #averageParts(): void {
    const parts: WeightedSegment[] = []

    for (const [position, peer] of this.#layout.row.entries()) {
      const part = this.#steps[PARTS_STEP].get(peer)
      if (part !== undefined && part.contributorMask !== NOBODY) {
        parts.push({ values: part.values, weight: shareOf(this.#setup.group, peer) })
        this.#contributorMask |= 1 << position
      }
    }

    this.#sendMean(parts, this.#layout.hasSeveralRows ? COLUMN_STEP : RESULTS_STEP)
  }

  /** Each row's mean weighs as much as the members that it includes. */
  #averageColumn(): void {
    const { rows, column } = this.#layout
    const rowMeans = column.flatMap((peer, rowIndex) => {
      const mean = this.#steps[COLUMN_STEP].get(peer)
      const weight = this.#weightOf(rows[rowIndex]!, mean?.contributorMask ?? NOBODY)
      return mean !== undefined && weight > 0 ? [{ values: mean.values, weight }] : []
    })

    this.#sendMean(rowMeans, RESULTS_STEP)
  }

  #weightOf(row: readonly string[], contributorMask: number): number {
    return row
      .filter((_, position) => hasBit(contributorMask, position))
      .reduce((sum, peer) => sum + shareOf(this.#setup.group, peer), 0)
  }

  /** Averages these versions of our segment, and begins the next step by sending their mean. */
  #sendMean(versions: readonly WeightedSegment[], nextStep: StepNumber): void {
    const { row, column, ownIndex } = this.#layout
    const contributorMask = this.#contributorMask
    const ownShare = shareOf(this.#setup.group, this.#context.self)
    const ownShareOfRow = ownShare / this.#weightOf(row, contributorMask)
    const data = this.#segments.averageAndEncode(ownIndex, versions, ownShareOfRow)

    this.#stepNumber = nextStep
    for (const peer of nextStep === COLUMN_STEP ? column : row) {
      this.#send(peer, { step: nextStep, contributorMask, data })
    }
  }

  #joinResults(): ExchangeStatus {
    const { owners, ownIndex } = this.#layout
    const results = owners.map((owner) => this.#steps[RESULTS_STEP].get(owner))
    const mean = this.#segments.join(results.map((result) => result?.values))
    if (this.#isExact) {
      return { kind: 'done', mean }
    }

    // Whatever has not reached the mean is our *residual*, which we contribute in the next round.
    for (const [segmentIndex, result] of results.entries()) {
      const includesOurPart = result !== undefined && hasBit(result.contributorMask, ownIndex)
      if (!includesOurPart) {
        this.#segments.putPartBack(segmentIndex)
      }
    }

    return { kind: 'done', mean, residual: this.#segments.residual }
  }

  #send(to: string, values: StepValues): void {
    if (to === this.#context.self) {
      this.receive(to, values)
    } else {
      this.#setup.send(to, values)
    }
  }
}

function hasBit(bits: number, index: number): boolean {
  return (bits & (1 << index)) !== 0
}
