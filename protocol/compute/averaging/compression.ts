// Encodes vectors in one of three ways: exactly, quantized to 8 bits, or as only their largest
// values.
//
//   false   float32, little-endian
//   int8    for each 1,024 values: a float32 scale, and one signed byte per value
//   top     a float32 scale, then for each value: its distance from the previous index,
//           and a signed byte

import { VALUE_MAX } from '../limits.ts'
import type { Compress, Vector } from './types.ts'

const BLOCK = 1_024
const DISTANCE_MAX = 255

/**
 * With `top` compression, a member sends 1 in 64 values to a segment's owner, and the owner sends
 * back 1 in 16 values of the average. Owners send back a larger share because each peer's largest
 * values are at different positions.
 */
export const TOP_OF_PART = 64
export const TOP_OF_SEGMENT = 16

/**
 * Encodes the values. With compression, it also subtracts the encoded values from `values`, so that
 * the array afterwards holds the compression error. That error is sent in the next round.
 */
export function encodeValues(values: Vector, compress: Compress, oneIn = TOP_OF_PART): Uint8Array {
  if (compress === false) {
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
  if (compress === false) {
    return bytes.length === 4 * length ? new Float32Array(new Uint8Array(bytes).buffer) : undefined
  }

  return compress === 'int8' ? decodeInt8(bytes, length) : decodeTop(bytes, length)
}

const viewOf = ({ buffer, byteOffset, length }: Uint8Array) =>
  new DataView(buffer, byteOffset, length)
const int8Bytes = (length: number) => length + 4 * Math.ceil(length / BLOCK)
/** Checks that a scale is in range. NaN fails the check too. */
const isScale = (scale: number) => scale >= 0 && scale <= VALUE_MAX

function scaleOf(values: Vector): number {
  let largest = 0
  for (let i = 0; i < values.length; i++) {
    largest = Math.max(largest, Math.abs(values[i]!))
  }

  // The lower bound keeps the scale a normal float32, so that no value rounds to more than 127.
  return Math.fround(Math.max(largest / 127, 1e-37))
}

function encodeInt8(values: Vector): Uint8Array {
  const bytes = new Uint8Array(int8Bytes(values.length))
  const view = viewOf(bytes)

  for (let from = 0, at = 0; from < values.length; from += BLOCK) {
    const block = values.subarray(from, from + BLOCK)
    const scale = scaleOf(block)
    view.setFloat32(at, scale, true)
    at += 4

    for (let i = 0; i < block.length; i++) {
      const level = Math.floor(block[i]! / scale + 0.5)
      bytes[at++] = level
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
  const view = viewOf(bytes)

  for (let i = 0, at = 0; i < length; ) {
    const scale = view.getFloat32(at, true)
    if (!isScale(scale)) {
      return undefined
    }

    at += 4

    for (const end = Math.min(length, i + BLOCK); i < end; i++) {
      values[i] = view.getInt8(at++) * scale
    }
  }

  return values
}

function encodeTop(values: Vector, count: number): Uint8Array {
  const bytes = new Uint8Array(4 + 2 * (count + Math.ceil(values.length / DISTANCE_MAX)))
  const scale = scaleOf(values)
  const threshold = Math.max(scale / 2, magnitudeAt(values, values.length - count))
  viewOf(bytes).setFloat32(0, scale, true)

  let at = 4
  for (let i = 0, last = 0, left = count; i < values.length && left > 0; i++) {
    if (Math.abs(values[i]!) < threshold) {
      continue
    }

    // If the distance to the next value does not fit into one byte, insert zero entries to bridge
    // the gap.
    for (; i - last > DISTANCE_MAX; last += DISTANCE_MAX, at += 2) {
      bytes[at] = DISTANCE_MAX
    }

    const level = Math.round(values[i]! / scale)
    bytes[at++] = i - last
    bytes[at++] = level
    values[i]! -= level * scale
    last = i
    left--
  }

  return bytes.subarray(0, at)
}

function decodeTop(bytes: Uint8Array, length: number): Vector | undefined {
  if (bytes.length < 4 || bytes.length % 2 !== 0) {
    return undefined
  }

  const view = viewOf(bytes)
  const scale = view.getFloat32(0, true)
  if (!isScale(scale)) {
    return undefined
  }

  const values = new Float32Array(length)
  for (let at = 4, i = 0; at < bytes.length; at += 2) {
    i += bytes[at]!

    if (i >= length) {
      return undefined
    }

    values[i] = view.getInt8(at + 1) * scale
  }

  return values
}

/**
 * Uses quickselect to find the absolute value that would be at this index if all absolute values
 * were sorted.
 */
function magnitudeAt(values: Vector, index: number): number {
  const all = new Float32Array(values.length)
  for (let i = 0; i < all.length; i++) {
    all[i] = Math.abs(values[i]!)
  }

  for (let low = 0, high = all.length - 1; low < high; ) {
    const pivot = all[(low + high) >> 1]!
    let i = low
    let j = high
    while (i <= j) {
      while (all[i]! < pivot) {
        i++
      }

      while (all[j]! > pivot) {
        j--
      }

      if (i > j) {
        break
      }

      const larger = all[i]!
      all[i++] = all[j]!
      all[j--] = larger
    }

    if (j < index) {
      low = i
    }

    if (index < i) {
      high = j
    }
  }

  return all[index] ?? 0
}
