// The arithmetic of one member in a butterfly all-reduce (butterfly.ts). The vector is cut into
// segments. The member sends each segment of its contribution, a *part*, to the peer that averages
// that segment. It averages one segment itself, and finally joins the *results*, which are the
// final means of all segments.
//
// Compression loses some of each part: `int8` rounds the values to 8 bits, and `top` keeps only the
// largest. A part can also arrive too late. What has not reached the mean is the *residual*, which
// the member contributes in the next round.

import { decodeValues, encodeLeavingResidual } from './compression.ts'
import type { Compression, Vector } from './types.ts'
import { addInPlace, weightedMean } from './vectors.ts'

/**
 * The fraction of its values that a part or a mean keeps with `top` compression. A mean keeps more,
 * because each peer's largest values are at different positions.
 */
const PART_TOP_FRACTION = 1 / 64
const MEAN_TOP_FRACTION = 1 / 16

export interface WeightedSegment {
  readonly values: Vector
  readonly weight: number
}

export class Segments {
  /** At first our whole contribution. With compression, what we send is subtracted from it. */
  readonly residual: Vector
  readonly #bounds: readonly number[]
  readonly #compression: Compression
  readonly #sentParts = new Map<number, Uint8Array>()

  /** Segment `i` runs from `bounds[i]` to `bounds[i + 1]`. */
  constructor(contribution: Vector, bounds: readonly number[], compression: Compression) {
    this.residual = contribution
    this.#bounds = bounds
    this.#compression = compression
  }

  /** Takes a part out of the residual, and returns its encoding. */
  takePart(index: number): Uint8Array {
    const data = encodeLeavingResidual(
      this.#segmentResidual(index),
      this.#compression,
      PART_TOP_FRACTION,
    )
    this.#sentParts.set(index, data)
    return data
  }

  /** Undoes `takePart` for a compressed part that has not been included in the mean. */
  putPartBack(index: number): void {
    const part = this.decode(index, this.#sentParts.get(index)!)
    if (part !== undefined) {
      addInPlace(this.#segmentResidual(index), part)
    }
  }

  /** Returns undefined unless the data is a valid encoding of this segment. */
  decode(index: number, data: Uint8Array): Vector | undefined {
    return decodeValues(data, this.#segmentLength(index), this.#compression)
  }

  /** Averages the versions of one segment that peers have sent us, and encodes their mean. */
  averageAndEncode(
    index: number,
    versions: readonly WeightedSegment[],
    ownShareOfRow: number,
  ): Uint8Array {
    const vectors = versions.map(({ values }) => values)
    const weights = versions.map(({ weight }) => weight)
    const mean = weightedMean(vectors, weights, this.#segmentLength(index))
    const data = encodeLeavingResidual(mean, this.#compression, MEAN_TOP_FRACTION)

    // Encoding has overwritten `mean` with what the compression lost, which for `top` is most of
    // it. We contribute that in the next round. That round will multiply it by our share, so we
    // divide it by that share now.
    if (this.#compression === 'top') {
      addInPlace(this.#segmentResidual(index), mean, 1 / ownShareOfRow)
    }

    return data
  }

  /**
   * Joins the results into one vector. Compressed rounds average the changes since the previous
   * round, so the zeros that we leave for a missing segment mean that it does not change.
   */
  join(results: readonly (Vector | undefined)[]): Vector {
    const mean = new Float32Array(this.residual.length)
    for (const [index, result] of results.entries()) {
      if (result !== undefined) {
        mean.set(result, this.#bounds[index])
      }
    }

    return mean
  }

  #segmentLength(index: number): number {
    return this.#bounds[index + 1]! - this.#bounds[index]!
  }

  /** Returns a view, through which the residual can be changed. */
  #segmentResidual(index: number): Vector {
    return this.residual.subarray(this.#bounds[index], this.#bounds[index + 1])
  }
}
