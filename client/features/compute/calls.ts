// Argument checks and hash functions that all compute methods share.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { Vector } from '../../../protocol/features/compute/averaging/types.ts'
import { VALUE_MAX } from '../../../protocol/features/compute/limits.ts'
import type { FeatureHost } from '../../host/index.ts'

/**
 * Checks a vector's type and length, and returns a copy of it, because the application may change
 * its array during the call.
 */
export function readVector(call: string, values: unknown, bytesMax: number): Vector {
  const isNumbers = Array.isArray(values) && values.every((value) => typeof value === 'number')
  if (!(values instanceof Float32Array) && !isNumbers) {
    throw new TypeError(`${call}: the vector must be a Float32Array, or an array of numbers`)
  }

  const vector = new Float32Array(values)
  if (vector.length === 0) {
    throw new RangeError(`${call}: the vector is empty`)
  }

  if (vector.byteLength > bytesMax) {
    const valuesMax = bytesMax / Float32Array.BYTES_PER_ELEMENT
    throw new WaypostError('too-large', `${call}: the vector has more than ${valuesMax} values`, {
      hint: 'Split it into several vectors.',
    })
  }

  return vector
}

/** Describes the first value that is not finite or is too large, if there is one. */
export function describeInvalidValue(vector: Vector): string | undefined {
  for (let i = 0; i < vector.length; i++) {
    // NaN fails this comparison too.
    const isInRange = Math.abs(vector[i] as number) <= VALUE_MAX
    if (!isInRange) {
      return `vector[${i}] is ${vector[i]}; values must be finite, with a magnitude of at most ${VALUE_MAX}`
    }
  }

  return undefined
}

export function checkCount(what: string, count: number, max: number): void {
  if (!Number.isInteger(count) || count < 1 || count > max) {
    throw new RangeError(`${what} must be a whole number from 1 to ${max}`)
  }
}

export async function hashParts(
  { suite }: FeatureHost,
  ...parts: readonly Uint8Array[]
): Promise<string> {
  return toBase64url(await suite.hash.sha256(...parts))
}
