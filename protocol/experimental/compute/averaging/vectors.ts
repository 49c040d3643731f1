// The arithmetic with which peers average their vectors, which are typically the weights of a
// model. It includes means that limit the influence of a malicious peer. Vectors can be large, so
// the functions whose names end in `InPlace` overwrite their arguments instead of copying them.

import type { Vector } from './types.ts'

/**
 * Returns the median. For an even count, it returns the upper of the two middle values, so that
 * `clipInPlace` scales down neither vector in a group of two.
 */
export function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? 0
}

/** Adds the values, multiplied by `factor`, to `to`. */
export function addInPlace(to: Vector, values: Vector, factor = 1): void {
  for (let i = 0; i < to.length; i++) {
    to[i]! += factor * values[i]!
  }
}

export function subtractInPlace(from: Vector, values: Vector): void {
  addInPlace(from, values, -1)
}

export function scaleInPlace(values: Vector, factor: number): void {
  for (let i = 0; i < values.length; i++) {
    values[i]! *= factor
  }
}

function rootMeanSquare(values: Vector): number {
  let sum = 0
  for (let i = 0; i < values.length; i++) {
    sum += values[i]! * values[i]!
  }

  return Math.sqrt(sum / values.length)
}

/**
 * Scales each vector down so that its size (root mean square) is at most `factor` times the median
 * size.
 */
export function clipInPlace(vectors: readonly Vector[], factor: number): void {
  const nonEmpty = vectors.filter(({ length }) => length > 0)
  const sizes = nonEmpty.map(rootMeanSquare)
  const limit = factor * median(sizes)

  for (const [i, vector] of nonEmpty.entries()) {
    if (sizes[i]! > limit) {
      scaleInPlace(vector, limit / sizes[i]!)
    }
  }
}

export function weightedMean(
  vectors: readonly Vector[],
  weights: readonly number[],
  length: number,
): Vector {
  const total = weights.reduce((sum, weight) => sum + weight, 0)
  const mean = new Float32Array(length)

  for (const [i, vector] of vectors.entries()) {
    addInPlace(mean, vector, weights[i]! / total)
  }

  return mean
}

/**
 * Returns a trimmed mean. It clips the vectors to the median size, and then discards the highest
 * and lowest quarter of the values at each position. The vectors are of no use afterwards.
 */
export function robustMeanInPlace(vectors: readonly Vector[], length: number): Vector {
  const mean = new Float32Array(length)
  const count = vectors.length
  if (count === 0) {
    return mean
  }

  clipInPlace(vectors, 1)

  const trimmedPerEnd = Math.floor(count / 4)
  let remaining = vectors
  for (let pass = 0; pass < trimmedPerEnd; pass++) {
    moveExtremesToEnds(remaining)
    remaining = remaining.slice(1, -1)
  }

  for (const vector of remaining) {
    addInPlace(mean, vector)
  }

  scaleInPlace(mean, 1 / remaining.length)
  return mean
}

/** At every position, moves the smallest value to the first vector, and the largest to the last. */
function moveExtremesToEnds(vectors: readonly Vector[]): void {
  const first = vectors[0]!
  const last = vectors.at(-1)!

  for (const vector of vectors.slice(1)) {
    sortPairs(first, vector)
  }

  for (const vector of vectors.slice(1, -1)) {
    sortPairs(vector, last)
  }
}

/**
 * Swaps values so that `low` holds the smaller of each pair. It avoids branches, which the CPU
 * would often mispredict.
 */
function sortPairs(low: Vector, high: Vector): void {
  // Integer views of the same memory let us swap the floats with XOR.
  const lowBits = new Int32Array(low.buffer, low.byteOffset, low.length)
  const highBits = new Int32Array(high.buffer, high.byteOffset, high.length)

  for (let i = 0; i < lowBits.length; i++) {
    // The mask has all bits set if the pair is out of order, and none otherwise.
    const mask = -Number(low[i]! > high[i]!)
    const bitsToFlip = (lowBits[i]! ^ highBits[i]!) & mask

    lowBits[i]! ^= bitsToFlip
    highBits[i]! ^= bitsToFlip
  }
}
