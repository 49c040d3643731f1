// The arithmetic with which peers average their vectors, which are typically the weights of a
// model. Vectors can be large, so the functions whose names end in `InPlace` overwrite their
// arguments instead of copying them.

import type { Frame } from '../frames.ts'
import type { Vector } from './types.ts'

/** Returns the median. For an even count, it returns the upper of the two middle values. */
export function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? 0
}

/** Returns the Euclidean norm. */
export function normOf(values: Vector): number {
  let sum = 0
  for (let i = 0; i < values.length; i++) {
    sum += values[i]! * values[i]!
  }

  return Math.sqrt(sum)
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

/** Returns the fraction of the group's examples that a member has, which is its weight. */
export function shareOf({ members }: Frame<'group'>, member: string): number {
  const total = members.reduce((sum, { examples }) => sum + examples, 0)
  return members.find(({ peer }) => peer === member)!.examples / total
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
