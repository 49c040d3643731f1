// Runs one member's side of a butterfly all-reduce, which is the default way for a group of peers
// to average a vector. round.ts creates a `Butterfly` for each round.
//
// Each member owns a segment of the vector. The owner receives that segment of every other member's
// vector (their "parts"), averages the parts, and sends the result back. A large group forms a
// grid, in which members exchange parts only within their row. In that case, the owners in each
// column also average their results before sending them back.
//
// `compress` is false for an exact mean, `int8` for 8 bits per value, or `top` for only the largest
// values. With compression, whatever was not delivered stays in `setup.values` for the next round.

import { decodeValues, encodeValues, SEGMENT_ONE_IN, UNCOMPRESSED } from './compression.ts'
import { arrangeGrid, segmentBounds, stallsAtMs } from './plan.ts'
import type { Context, Exchange, ExchangeSetup, StepValues, Vector } from './types.ts'
import { add, clip, robustMean, weightedMean } from './vectors.ts'

/**
 * A segment's owner waits twice the estimated round time for the other members' parts, but at least
 * this long.
 */
const PARTS_WAIT_MS_MIN = 1_000
/** A returned segment is scaled down to at most this many times the size of the median segment. */
const SEGMENT_CLIP_FACTOR = 2

/** The step in which members send their parts to the owners in their row. */
const PARTS_STEP = 0
/** The step in which the owners in a column exchange their means. Only a grid has it. */
const COLUMN_STEP = 1
/** The step in which the owners send the averaged segments back to their row. */
const SEGMENTS_STEP = 2

/** A peer that has just joined sends its parts too, but asks the owners to skip them. */
const SKIP_PART = 0
const COUNT_PART = 1

type StepNumber = typeof PARTS_STEP | typeof COLUMN_STEP | typeof SEGMENTS_STEP

interface Received {
  readonly values: Vector
  /**
   * For a part, `COUNT_PART` or `SKIP_PART`. For a mean, the members whose parts it includes, as a
   * bit mask over the sender's row.
   */
  readonly counted: number
}

interface Step {
  /** The peers that send in this step, including this peer. */
  readonly senders: readonly string[]
  readonly received: Map<string, Received>
  /** The time at which half of the other senders had delivered their values. */
  halfDeliveredAtMs?: number
}

export class Butterfly implements Exchange {
  readonly #context: Context
  readonly #setup: ExchangeSetup
  readonly #beganAtMs: number
  readonly #row: readonly string[]
  /** Our index in the row. */
  readonly #position: number
  /** A row may have one extra member, which owns no segment and only waits for the results. */
  readonly #isOwner: boolean
  /** The segment of the owner at index `i` runs from `bounds[i]` to `bounds[i + 1]`. */
  readonly #bounds: readonly number[]
  readonly #steps: Readonly<Record<StepNumber, Step>>
  /**
   * The parts that we sent, by owner. Any part that its owner did not count is carried over to the
   * next round.
   */
  readonly #sentParts: Uint8Array[] = []
  #step: StepNumber
  /** A bit mask of the row's members whose parts are included in our segment. */
  #countedMask = 0

  constructor(context: Context, setup: ExchangeSetup) {
    this.#context = context
    this.#setup = setup
    this.#beganAtMs = context.nowMs

    const { rows, columns } = arrangeGrid(setup.group.members)
    const grid = rows.map((row) => row.map(({ peer }) => peer))
    this.#row = grid.find((row) => row.includes(context.self))!
    this.#position = this.#row.indexOf(context.self)

    // In a single row, an owner with a faster uplink gets a larger segment. In a grid, all rows
    // must split the vector identically, so we report no rates, which gives segments of equal size.
    const owners =
      rows.length === 1 ? rows[0]! : Array.from({ length: columns }, () => ({ uplinkKbps: 0 }))
    this.#bounds = segmentBounds(owners, setup.values.length)

    const isOwner = this.#position < columns
    this.#isOwner = isOwner

    const column = isOwner && rows.length > 1 ? grid.map((row) => row[this.#position]!) : []
    this.#steps = {
      [PARTS_STEP]: { senders: isOwner ? this.#row : [], received: new Map() },
      [COLUMN_STEP]: { senders: column, received: new Map() },
      [SEGMENTS_STEP]: { senders: this.#row.slice(0, columns), received: new Map() },
    }
    this.#step = isOwner ? PARTS_STEP : SEGMENTS_STEP

    this.#sendParts()
  }

  #sendParts(): void {
    const { values, compress, contributes } = this.#setup
    const owners = this.#steps[SEGMENTS_STEP].senders
    const counted = contributes ? COUNT_PART : SKIP_PART

    for (const [position, owner] of owners.entries()) {
      const data = encodeValues(this.#segment(values, position), compress)
      this.#sentParts.push(data)
      this.#send([owner], { step: PARTS_STEP, counted, data })
    }
  }

  /**
   * The deadline of the current step. With compression, it depends on how long the faster half of
   * the senders took.
   */
  get wakeAtMs(): number {
    const { halfDeliveredAtMs } = this.#steps[this.#step]
    const { group, compress } = this.#setup
    const waitFactor = this.#waitFactor

    if (halfDeliveredAtMs === undefined || compress === UNCOMPRESSED) {
      return stallsAtMs(this.#context, this.#beganAtMs, group.timeMs, waitFactor)
    }

    const waitMs = waitFactor * Math.max(PARTS_WAIT_MS_MIN, 2 * group.timeMs)
    return this.#beganAtMs + Math.max(waitMs, 2 * (halfDeliveredAtMs - this.#beganAtMs))
  }

  /**
   * Each step waits longer than the previous one, because its senders may themselves have waited
   * until the previous step's deadline. So the factor is the number of steps that have begun.
   */
  get #waitFactor(): number {
    if (this.#step === SEGMENTS_STEP) {
      return this.#hasColumn ? 3 : 2
    }

    return this.#step === COLUMN_STEP ? 2 : 1
  }

  /** True if we own a segment in a grid. */
  get #hasColumn(): boolean {
    return this.#steps[COLUMN_STEP].senders.length > 0
  }

  receive(from: string, frame: StepValues): boolean {
    const { counted, data } = frame
    if (frame.step > SEGMENTS_STEP) {
      return false
    }

    const step = this.#steps[frame.step as StepNumber]
    if (!step.senders.includes(from) || step.received.has(from)) {
      return false
    }

    // In the last step each owner sends its own segment. Before that, everyone sends ours.
    const owner = frame.step === SEGMENTS_STEP ? this.#row.indexOf(from) : this.#position
    const length = this.#bounds[owner + 1]! - this.#bounds[owner]!
    const values = decodeValues(data, length, this.#setup.compress)
    if (values === undefined) {
      return false
    }

    step.received.set(from, { values, counted })

    const hasOwn = step.received.has(this.#context.self)
    const otherCount = hasOwn ? step.received.size - 1 : step.received.size
    const hasHalfOfOthers = otherCount > 0 && 2 * otherCount >= step.senders.length - 1
    if (hasHalfOfOthers) {
      step.halfDeliveredAtMs ??= this.#context.nowMs
    }

    return true
  }

  advance(): Vector | 'running' | 'failed' {
    for (;;) {
      const { senders, received } = this.#steps[this.#step]
      const missing = senders.filter((peer) => !received.has(peer))
      const isInTime = this.#context.nowMs < this.wakeAtMs
      const awaited = isInTime ? missing.filter((peer) => this.#isAwaited(peer)) : []

      // Without compression the mean must be exact, so the round fails if we give up on any sender.
      const hasGivenUpOnSender = awaited.length < missing.length
      if (this.#setup.compress === UNCOMPRESSED && hasGivenUpOnSender) {
        return 'failed'
      }

      if (awaited.length > 0) {
        return 'running'
      }

      if (this.#step === SEGMENTS_STEP) {
        return this.#joinSegments()
      }

      if (this.#step === PARTS_STEP) {
        this.#averageParts()
      } else {
        this.#averageColumn()
      }
    }
  }

  /**
   * Returns true if the peer's values are still worth waiting for. They are not if it has left, or
   * if we need its segment and it has already failed to send us its part.
   */
  #isAwaited(peer: string): boolean {
    const hasSentPart = this.#steps[PARTS_STEP].received.has(peer)
    const isSilent = this.#step === SEGMENTS_STEP && this.#isOwner && !hasSentPart
    return this.#context.peers.has(peer) && !isSilent
  }

  /** Averages our segment over our row, and passes the result to the next step. */
  #averageParts(): void {
    const { senders, received } = this.#steps[PARTS_STEP]
    const parts: Vector[] = []

    for (const [position, peer] of senders.entries()) {
      const part = received.get(peer)
      if (part !== undefined && part.counted !== SKIP_PART) {
        parts.push(part.values)
        this.#countedMask |= 1 << position
      }
    }

    const equalWeights = parts.map(() => 1)
    const mean = this.#encodeMean(parts, equalWeights)

    if (this.#hasColumn) {
      this.#beginStep(COLUMN_STEP, this.#steps[COLUMN_STEP].senders, mean)
    } else {
      this.#beginStep(SEGMENTS_STEP, this.#row, mean)
    }
  }

  /** Averages the means of all rows. Each weighs as much as the number of members it includes. */
  #averageColumn(): void {
    const { senders, received } = this.#steps[COLUMN_STEP]
    const rowMeans = senders
      .filter((peer) => received.get(peer)?.counted)
      .map((peer) => received.get(peer)!)

    const vectors = rowMeans.map(({ values }) => values)
    const weights = rowMeans.map(({ counted }) => bitCount(counted))
    this.#beginStep(SEGMENTS_STEP, this.#row, this.#encodeMean(vectors, weights))
  }

  #beginStep(step: StepNumber, recipients: readonly string[], data: Uint8Array): void {
    this.#step = step
    this.#send(recipients, { step, counted: this.#countedMask, data })
  }

  /** Averages versions of our segment. With `int8`, it trims outliers and ignores the weights. */
  #encodeMean(vectors: readonly Vector[], weights: readonly number[]): Uint8Array {
    const { compress, values } = this.#setup
    const unsent = this.#segment(values, this.#position)
    const mean =
      compress === 'int8'
        ? robustMean(vectors, unsent.length)
        : weightedMean(vectors, weights, unsent.length)
    const data = encodeValues(mean, compress, SEGMENT_ONE_IN)

    // With `top` compression, `encodeValues` has left in `mean` the values that it did not send. We
    // add them to our next contribution, multiplied by the number of contributors, because the next
    // average will divide them by that number again.
    if (compress === 'top') {
      add(unsent, mean, bitCount(this.#countedMask))
    }

    return data
  }

  /**
   * Joins the segments into one vector. A missing segment counts as no change from the previous
   * average.
   */
  #joinSegments(): Vector {
    const { compress, values } = this.#setup
    const { senders, received } = this.#steps[SEGMENTS_STEP]

    if (compress === 'int8') {
      const segments = [...received.values()].map((segment) => segment.values)
      clip(segments, SEGMENT_CLIP_FACTOR)
    }

    const mean = new Float32Array(values.length)
    for (const [owner, peer] of senders.entries()) {
      const segment = received.get(peer)
      if (segment !== undefined) {
        mean.set(segment.values, this.#bounds[owner])
      }

      const includesOurPart = segment !== undefined && hasBit(segment.counted, this.#position)
      if (compress !== UNCOMPRESSED && !includesOurPart) {
        this.#carryOverPart(owner)
      }
    }

    return mean
  }

  /** Adds a part that its owner did not count to our values for the next round. */
  #carryOverPart(owner: number): void {
    const { compress, values } = this.#setup
    const unsent = this.#segment(values, owner)
    const sent = decodeValues(this.#sentParts[owner]!, unsent.length, compress)
    if (sent !== undefined) {
      add(unsent, sent)
    }
  }

  #send(to: readonly string[], values: StepValues): void {
    for (const peer of to) {
      if (peer === this.#context.self) {
        this.receive(peer, values)
      } else {
        this.#setup.send(peer, values)
      }
    }
  }

  #segment(values: Vector, owner: number): Vector {
    return values.subarray(this.#bounds[owner], this.#bounds[owner + 1])
  }
}

function hasBit(bits: number, index: number): boolean {
  return (bits & (1 << index)) !== 0
}

function bitCount(bits: number): number {
  return bits.toString(2).replaceAll('0', '').length
}
