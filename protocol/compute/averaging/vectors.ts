// The vector arithmetic with which peers average their vectors. It includes means that limit the
// influence of a malicious peer, and the shuffling of values before a vector is cut into segments.

import type { Vector } from './types.ts'

/**
 * Returns the median. For an even count, it returns the upper of the two middle values, so that
 * `clip` scales down neither vector in a group of two.
 */
export function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? 0
}

/** Adds the values, multiplied by `factor`, to `to` in place. */
export function add(to: Vector, values: Vector, factor = 1): Vector {
  for (let i = 0; i < to.length; i++) {
    to[i]! += factor * values[i]!
  }

  return to
}

export function scale(values: Vector, factor: number): Vector {
  for (let i = 0; i < values.length; i++) {
    values[i]! *= factor
  }

  return values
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
export function clip(vectors: readonly Vector[], factor: number): void {
  const nonEmpty = vectors.filter(({ length }) => length > 0)
  const sizes = nonEmpty.map(rootMeanSquare)
  const limit = factor * median(sizes)

  for (const [i, vector] of nonEmpty.entries()) {
    if (sizes[i]! > limit) {
      scale(vector, limit / sizes[i]!)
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
    add(mean, vector, weights[i]! / total)
  }

  return mean
}

/**
 * Returns a trimmed mean. It clips the vectors to the median size, and then discards the highest
 * and lowest quarter of the values at each position.
 */
export function robustMean(vectors: readonly Vector[], length: number): Vector {
  const mean = new Float32Array(length)
  const count = vectors.length
  if (count === 0) {
    return mean
  }

  clip(vectors, 1)

  const trimmedPerEnd = Math.floor(count / 4)

  // At every position, each pass moves the smallest value to one end and the largest to the other.
  for (let low = 0, high = count - 1; low < trimmedPerEnd; low++, high--) {
    for (let k = low + 1; k <= high; k++) {
      sortPairs(vectors[low]!, vectors[k]!)
    }

    for (let k = low + 1; k < high; k++) {
      sortPairs(vectors[k]!, vectors[high]!)
    }
  }

  for (const vector of vectors.slice(trimmedPerEnd, count - trimmedPerEnd)) {
    add(mean, vector)
  }

  return scale(mean, 1 / (count - 2 * trimmedPerEnd))
}

/**
 * Swaps values so that `low` holds the smaller of each pair. It avoids branches, which the CPU
 * would often mispredict.
 */
function sortPairs(low: Vector, high: Vector): void {
  // Integer views of the same memory let us swap the floats with XOR.
  const lows = new Int32Array(low.buffer, low.byteOffset, low.length)
  const highs = new Int32Array(high.buffer, high.byteOffset, high.length)

  for (let i = 0; i < lows.length; i++) {
    // The mask has all bits set if the pair is out of order, and none otherwise.
    const mask = -Number(low[i]! > high[i]!)
    const swapped = (lows[i]! ^ highs[i]!) & mask

    lows[i]! ^= swapped
    highs[i]! ^= swapped
  }
}

/**
 * Spreads adjacent values across the whole vector, or gathers them back. Every segment then
 * contains values from all layers of a model. Without interleaving, `clip` would mistake a rapidly
 * changing layer for an attack.
 */
export function interleave(values: Vector, direction: 'spread' | 'gather'): Vector {
  const { length } = values
  const result = new Float32Array(length)

  // A stride near the golden ratio spreads the values evenly. It must have no common divisor with
  // the length, or it would not visit every index.
  let stride = Math.ceil(length * 0.618)
  while (gcd(stride, length) !== 1) {
    stride++
  }

  let strided = 0
  for (let i = 0; i < length; i++) {
    if (direction === 'spread') {
      result[i] = values[strided]!
    } else {
      result[strided] = values[i]!
    }

    strided += stride
    if (strided >= length) {
      strided -= length
    }
  }

  return result
}

const gcd = (a: number, b: number): number => (b === 0 ? a : gcd(b, a % b))
