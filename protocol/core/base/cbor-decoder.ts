// Reads CBOR from an untrusted peer, for `decodeCbor` in cbor.ts. Each item begins with a *head*,
// which holds its type in the top three bits, and a count, such as its length. See cbor-format.ts.

import type { Reader } from './bytes.ts'
import {
  ARRAY,
  BIGINT_TAG,
  BINARY_TAGS,
  BYTES,
  COUNT_16_BITS,
  COUNT_64_BITS,
  DATE_TAG,
  DEPTH_MAX,
  FIRST_SIMPLE,
  FLOAT64,
  INLINE_COUNT_LIMIT,
  INTEGER,
  MAP_TAG,
  NEGATIVE,
  NEGATIVE_BIGINT_TAG,
  OBJECT,
  SET_TAG,
  SHORT_TEXT_LENGTH_MAX,
  SIMPLE_OR_FLOAT,
  SIMPLE_VALUES,
  TAG,
  TEXT,
} from './cbor-format.ts'
import { toHex } from './encoding.ts'

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/**
 * Malformed input may throw any error, which `decodeCbor` converts to a WireError. `head` is the
 * first byte of the value.
 */
export function readValue(from: Reader, depth: number, head = from.u8()): unknown {
  if (head === FLOAT64) {
    return from.f64()
  }

  const count = readCount(from, head)
  const type = head >> 5
  if (type === INTEGER) {
    return count
  }

  if (type === NEGATIVE) {
    return -1 - count
  }

  if (type === TEXT) {
    return readText(from, count)
  }

  if (type === BYTES) {
    return from.bytes(count).slice()
  }

  if (type === SIMPLE_OR_FLOAT && count >= FIRST_SIMPLE && count < INLINE_COUNT_LIMIT) {
    return SIMPLE_VALUES[count - FIRST_SIMPLE]
  }

  // A tag is not a level of nesting, because the encoder allows a bigint at any depth.
  if (type === TAG) {
    return readTagged(from, count, depth)
  }

  // Only arrays and objects remain, apart from the simple values and floats that we do not support.
  if (depth === DEPTH_MAX || type === SIMPLE_OR_FLOAT) {
    throw new RangeError()
  }

  return type === ARRAY ? readItems(from, count, depth) : readFields(from, count, depth)
}

function readCount(from: Reader, head: number): number {
  // The low five bits are either the count itself, or say how wide the count after them is.
  const info = head & 31
  if (info < INLINE_COUNT_LIMIT) {
    return info
  }

  if (info === COUNT_16_BITS) {
    return from.u16()
  }

  const count = from.u64()
  if (info !== COUNT_64_BITS || !Number.isSafeInteger(count)) {
    throw new RangeError()
  }

  return count
}

/** A forged item count cannot exhaust memory, because reading fails at the end of the input. */
function readItems(from: Reader, count: number, depth: number): unknown[] {
  const items: unknown[] = []
  for (let i = 0; i < count; i++) {
    items.push(readValue(from, depth + 1))
  }

  return items
}

function readFields(from: Reader, count: number, depth: number): object {
  const fields: Record<string, unknown> = {}
  for (let i = 0; i < count; i++) {
    // Reading at the maximum depth rejects a key that is an array or an object.
    const key = readValue(from, DEPTH_MAX)
    if (typeof key !== 'string' || key === '__proto__') {
      throw new RangeError()
    }

    fields[key] = readValue(from, depth + 1)
  }

  return fields
}

function readMap(from: Reader, size: number, depth: number): Map<unknown, unknown> {
  const keysAndValues = readItems(from, size * 2, depth)
  const map = new Map<unknown, unknown>()

  for (let i = 0; i < keysAndValues.length; i += 2) {
    map.set(keysAndValues[i], keysAndValues[i + 1])
  }

  return map
}

/** Reads the value after a tag, and converts it to the class that the tag stands for. */
function readTagged(from: Reader, tag: number, depth: number): unknown {
  const head = from.u8()

  // A Map has the layout of an object, but its keys may be of any type.
  if (tag === MAP_TAG && head >> 5 === OBJECT && depth < DEPTH_MAX) {
    return readMap(from, readCount(from, head), depth)
  }

  // Tags do not count towards the depth, so a chain of them could overflow the stack.
  if (head >> 5 === TAG) {
    throw new RangeError()
  }

  const value = readValue(from, depth, head)
  if (tag === DATE_TAG && typeof value === 'number') {
    // Rounding the fraction separately restores the exact millisecond.
    const seconds = Math.floor(value)
    return new Date(seconds * 1_000 + Math.round((value - seconds) * 1_000))
  }

  if (tag === SET_TAG && Array.isArray(value)) {
    return new Set(value)
  }

  // All remaining tags wrap a byte string: bigints and typed arrays.
  if (!(value instanceof Uint8Array)) {
    throw new RangeError()
  }

  if (tag === BIGINT_TAG || tag === NEGATIVE_BIGINT_TAG) {
    const magnitude = BigInt(`0x0${toHex(value)}`)
    return tag === BIGINT_TAG ? magnitude : ~magnitude
  }

  const BinaryClass = BINARY_TAGS.find((binary) => binary.tag === tag)?.type
  if (BinaryClass === undefined) {
    throw new RangeError()
  }

  return BinaryClass === ArrayBuffer ? value.buffer : new BinaryClass(value.buffer as ArrayBuffer)
}

function readText(from: Reader, count: number): string {
  const bytes = from.bytes(count)
  const ascii = count <= SHORT_TEXT_LENGTH_MAX ? readAscii(bytes) : undefined
  return ascii ?? decoder.decode(bytes)
}

function readAscii(bytes: Uint8Array): string | undefined {
  let text = ''
  for (const code of bytes) {
    if (code > 127) {
      return undefined
    }

    text += String.fromCharCode(code)
  }

  return text
}
