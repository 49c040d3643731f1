// Encodes vectors in one of three ways: exactly, quantized to 8 bits, or as only their largest
// values. A quantized value is a signed byte, its *level*, which the decoder multiplies by a scale.
//
//   none   float32, little-endian
//   int8   for each 1,024 values: a float32 scale, and one level per value
//   top    a float32 scale, then for each value: its distance from the previous index in one byte,
//          and its level. A longer distance is bridged by entries whose level is 0

import { VALUE_MAX } from '../limits.ts'
import { findLargest } from './largest-values.ts'
import type { Compression, Vector } from './types.ts'

/** The number of values that share one scale in `int8`. */
const BLOCK_VALUES = 1_024
/** The size of a scale, which is a float32. */
const SCALE_BYTES = 4
/** The largest magnitude of a quantized value. */
const LEVEL_MAX = 127
/** In `top`, the size of one value with its distance, and the largest such distance. */
const ENTRY_BYTES = 2
const DISTANCE_MAX = 255

/** Returns the uncompressed encoding, which is a view of the vector's own memory. */
export function viewAsBytes(values: Vector): Uint8Array {
  return new Uint8Array(values.buffer, values.byteOffset, values.byteLength)
}

/**
 * Compresses the values, and overwrites them with the *residual*, which is what the compression has
 * lost. `top` keeps the given fraction of the values. `none` loses nothing, and is `viewAsBytes`.
 */
export function encodeLeavingResidual(
  values: Vector,
  compression: Compression,
  topFraction: number,
): Uint8Array {
  switch (compression) {
    case 'none':
      return viewAsBytes(values)

    case 'int8':
      return encodeInt8(values)

    case 'top':
      return encodeTop(values, Math.ceil(values.length * topFraction))
  }
}

/**
 * Decodes a vector. Returns undefined unless the bytes are a valid encoding of exactly `length`
 * finite values.
 */
export function decodeValues(
  bytes: Uint8Array,
  length: number,
  compression: Compression,
): Vector | undefined {
  if (compression === 'none') {
    return decodeExact(bytes, length)
  }

  return compression === 'int8' ? decodeInt8(bytes, length) : decodeTop(bytes, length)
}

function decodeExact(bytes: Uint8Array, length: number): Vector | undefined {
  if (bytes.length !== length * Float32Array.BYTES_PER_ELEMENT) {
    return undefined
  }

  // The bytes are copied, because a Float32Array must be aligned.
  const values = new Float32Array(new Uint8Array(bytes).buffer)
  for (let i = 0; i < length; i++) {
    if (!Number.isFinite(values[i])) {
      return undefined
    }
  }

  return values
}

const toDataView = ({ buffer, byteOffset, length }: Uint8Array) =>
  new DataView(buffer, byteOffset, length)

const int8Bytes = (length: number) => length + SCALE_BYTES * Math.ceil(length / BLOCK_VALUES)

/** Checks that a scale is in range. NaN fails the check too. */
const isScale = (scale: number) => scale >= 0 && scale <= VALUE_MAX

/** Rounds to the nearest level. */
const quantize = (value: number, scale: number) => Math.floor(value / scale + 0.5)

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
      const level = quantize(block[i]!, scale)
      view.setInt8(offset++, level)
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
  const bridgeEntriesMax = Math.ceil(values.length / DISTANCE_MAX)
  const bytes = new Uint8Array(SCALE_BYTES + ENTRY_BYTES * (count + bridgeEntriesMax))
  const view = toDataView(bytes)
  const scale = chooseScale(values)
  view.setFloat32(0, scale, true)

  let offset = SCALE_BYTES
  const writeEntry = (distance: number, level: number) => {
    view.setUint8(offset, distance)
    view.setInt8(offset + 1, level)
    offset += ENTRY_BYTES
  }

  // Values below half of the scale would be rounded to zero, so they are never worth sending.
  const indexes = findLargest(values, count, scale / 2)
  let previous = 0

  for (const index of indexes) {
    while (index - previous > DISTANCE_MAX) {
      writeEntry(DISTANCE_MAX, 0)
      previous += DISTANCE_MAX
    }

    const level = quantize(values[index]!, scale)
    writeEntry(index - previous, level)
    values[index]! -= level * scale
    previous = index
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
