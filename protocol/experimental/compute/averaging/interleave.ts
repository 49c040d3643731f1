// Reorders a vector so that adjacent values end up far apart, and restores the original order.
//
// The vector is typically a model, whose layers change at different rates. Peers average it in
// segments, and scale down any segment that has changed much more than the others, as a defence
// against attacks. Interleaving gives every segment values from all layers, so that a rapidly
// changing layer is not mistaken for an attack.

import type { Vector } from './types.ts'

export function interleave(values: Vector): Vector {
  const { length } = values
  const stride = chooseStride(length)
  const interleaved = new Float32Array(length)

  let originalIndex = 0
  for (let i = 0; i < length; i++) {
    interleaved[i] = values[originalIndex]!
    originalIndex = addWrapping(originalIndex, stride, length)
  }

  return interleaved
}

export function deinterleave(interleaved: Vector): Vector {
  const { length } = interleaved
  const stride = chooseStride(length)
  const values = new Float32Array(length)

  let originalIndex = 0
  for (let i = 0; i < length; i++) {
    values[originalIndex] = interleaved[i]!
    originalIndex = addWrapping(originalIndex, stride, length)
  }

  return values
}

/**
 * A stride near the golden ratio spreads the values evenly. It must have no common divisor with the
 * length, or it would not visit every index.
 */
function chooseStride(length: number): number {
  let stride = Math.ceil(length * 0.618)
  while (greatestCommonDivisor(stride, length) !== 1) {
    stride++
  }

  return stride
}

/** Returns `(index + stride) % length`, without the cost of a division. */
function addWrapping(index: number, stride: number, length: number): number {
  const sum = index + stride
  return sum >= length ? sum - length : sum
}

function greatestCommonDivisor(a: number, b: number): number {
  return b === 0 ? a : greatestCommonDivisor(b, a % b)
}
