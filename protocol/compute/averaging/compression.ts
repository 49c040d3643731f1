// Encodes vectors in one of three ways: exactly, quantized to 8 bits, or as only their largest
// values.
//
//   false   float32, little-endian
//   int8    for each 1,024 values: a float32 scale, and one signed byte per value
//   top     a float32 scale, then for each value: its distance from the previous index,
//           and a signed byte

import { VALUE_MAX } from '../limits.ts'
import type { Compress, Vector } from './types.ts'

/** The mode that sends exact values. Applications write it as `compress: false`. */
export const UNCOMPRESSED = false

/** The number of values that share one scale in `int8`. */
const BLOCK_VALUES = 1_024
/** The size of a scale, which is a float32. */
const SCALE_BYTES = 4
/** The largest magnitude of a quantized value. */
const LEVEL_MAX = 127
/** In `top`, the size of one value with its distance, and the largest such distance. */
const ENTRY_BYTES = 2
const DISTANCE_MAX = 255

/**
 * A vector is cut into *segments*, each of which is averaged by one peer, its owner. With `top`
 * compression, the others send 1 in 64 values of their *part* to that owner, and the owner sends
 * back 1 in 16 values of the average. It sends back a larger share because each peer's largest
 * values are at different positions.
 */
export const PART_ONE_IN = 64
export const SEGMENT_ONE_IN = 16

/**
 * Encodes the values. With compression, it also subtracts the encoded values from `values`, so that
 * the array afterwards holds the compression error. That error is sent in the next round.
 */
export function encodeValues(values: Vector, compress: Compress, oneIn = PART_ONE_IN): Uint8Array {
  if (compress === UNCOMPRESSED) {
    return new Uint8Array(values.buffer, values.byteOffset, values.byteLength)
  }

  return compress === 'int8'
    ? encodeInt8(values)
    : encodeTop(values, Math.ceil(values.length / oneIn))
}

/**
 * Decodes a vector. Returns undefined unless the bytes are a valid encoding of exactly `length`
 * values.
 */
export function decodeValues(
  bytes: Uint8Array,
  length: number,
  compress: Compress,
): Vector | undefined {
  if (compress === UNCOMPRESSED) {
    const isComplete = bytes.length === length * Float32Array.BYTES_PER_ELEMENT

    // The bytes are copied, because a Float32Array must be aligned.
    return isComplete ? new Float32Array(new Uint8Array(bytes).buffer) : undefined
  }

  return compress === 'int8' ? decodeInt8(bytes, length) : decodeTop(bytes, length)
}

const toDataView = ({ buffer, byteOffset, length }: Uint8Array) =>
  new DataView(buffer, byteOffset, length)

const int8Bytes = (length: number) => length + SCALE_BYTES * Math.ceil(length / BLOCK_VALUES)

/** Checks that a scale is in range. NaN fails the check too. */
const isScale = (scale: number) => scale >= 0 && scale <= VALUE_MAX

function chooseScale(values: Vector): number {
  let largest = 0
  for (let i = 0; i < values.length; i++) {
    largest = Math.max(largest, Math.abs(values[i]!))
  }

  // The lower bound keeps the scale a normal float32, so that no value rounds to more than 127.
  return Math.fround(Math.max(largest / LEVEL_MAX, 1e-37))
}

function encodeInt8(values: Vector): Uint8Array {
  const bytes = new Uint8Array(int8Bytes(values.length))
  const view = toDataView(bytes)
  let offset = 0

  for (let start = 0; start < values.length; start += BLOCK_VALUES) {
    const block = values.subarray(start, start + BLOCK_VALUES)
    const scale = chooseScale(block)
    view.setFloat32(offset, scale, true)
    offset += SCALE_BYTES

    for (let i = 0; i < block.length; i++) {
      const level = Math.floor(block[i]! / scale + 0.5)
      bytes[offset++] = level
      block[i]! -= level * scale
    }
  }

  return bytes
}

function decodeInt8(bytes: Uint8Array, length: number): Vector | undefined {
  if (bytes.length !== int8Bytes(length)) {
    return undefined
  }

  const values = new Float32Array(length)
  const view = toDataView(bytes)
  let offset = 0

  for (let start = 0; start < length; start += BLOCK_VALUES) {
    const scale = view.getFloat32(offset, true)
    if (!isScale(scale)) {
      return undefined
    }

    offset += SCALE_BYTES

    const end = Math.min(length, start + BLOCK_VALUES)
    for (let i = start; i < end; i++) {
      values[i] = view.getInt8(offset++) * scale
    }
  }

  return values
}

/** Encodes the `count` values with the largest magnitudes, and subtracts them from `values`. */
function encodeTop(values: Vector, count: number): Uint8Array {
  const entriesMax = count + Math.ceil(values.length / DISTANCE_MAX)
  const bytes = new Uint8Array(SCALE_BYTES + ENTRY_BYTES * entriesMax)
  const scale = chooseScale(values)
  // Values below half of the scale would be rounded to zero, so they are never worth sending.
  const threshold = Math.max(scale / 2, selectMagnitude(values, values.length - count))
  toDataView(bytes).setFloat32(0, scale, true)

  let offset = SCALE_BYTES
  let previous = 0
  let remaining = count

  for (let i = 0; i < values.length && remaining > 0; i++) {
    if (Math.abs(values[i]!) < threshold) {
      continue
    }

    // If the distance to the next value does not fit into one byte, insert zero entries to bridge
    // the gap.
    while (i - previous > DISTANCE_MAX) {
      bytes[offset] = DISTANCE_MAX
      offset += ENTRY_BYTES
      previous += DISTANCE_MAX
    }

    const level = Math.round(values[i]! / scale)
    bytes[offset++] = i - previous
    bytes[offset++] = level

    values[i]! -= level * scale
    previous = i
    remaining--
  }

  return bytes.subarray(0, offset)
}

function decodeTop(bytes: Uint8Array, length: number): Vector | undefined {
  if (bytes.length < SCALE_BYTES || bytes.length % ENTRY_BYTES !== 0) {
    return undefined
  }

  const view = toDataView(bytes)
  const scale = view.getFloat32(0, true)
  if (!isScale(scale)) {
    return undefined
  }

  const values = new Float32Array(length)
  let index = 0

  for (let offset = SCALE_BYTES; offset < bytes.length; offset += ENTRY_BYTES) {
    index += bytes[offset]!
    if (index >= length) {
      return undefined
    }

    values[index] = view.getInt8(offset + 1) * scale
  }

  return values
}

/**
 * Uses quickselect to find the absolute value that would be at this index if all absolute values
 * were sorted.
 */
function selectMagnitude(values: Vector, index: number): number {
  const magnitudes = new Float32Array(values.length)
  for (let i = 0; i < magnitudes.length; i++) {
    magnitudes[i] = Math.abs(values[i]!)
  }

  let low = 0
  let high = magnitudes.length - 1

  while (low < high) {
    const pivot = magnitudes[(low + high) >> 1]!
    let i = low
    let j = high

    // Move smaller values to the left of the pivot, and larger ones to its right.
    while (i <= j) {
      while (magnitudes[i]! < pivot) {
        i++
      }

      while (magnitudes[j]! > pivot) {
        j--
      }

      if (i > j) {
        break
      }

      const larger = magnitudes[i]!
      magnitudes[i++] = magnitudes[j]!
      magnitudes[j--] = larger
    }

    // Continue on the side that holds the index.
    if (j < index) {
      low = i
    }

    if (index < i) {
      high = j
    }
  }

  return magnitudes[index] ?? 0
}
