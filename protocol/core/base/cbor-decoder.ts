// Reads CBOR from an untrusted peer, for `decodeCbor` in cbor.ts. It accepts only the subset that
// our encoder writes (cbor-format.ts). `decodeCbor` turns every error into the same WireError, so
// the errors here have no messages.
//
// Each item begins with a *head*, which holds its type in the top three bits, and an *argument*:
// an integer's value, a length, the number of a tag, or the code of a simple value such as `true`.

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

/** `head` is the first byte of the value. */
export function readValue(from: Reader, depth: number, head = from.u8()): unknown {
  if (head === FLOAT64) {
    return from.f64()
  }

  const argument = readArgument(from, head)
  const type = head >> 5
  if (type === INTEGER) {
    return argument
  }

  if (type === NEGATIVE) {
    return -1 - argument
  }

  if (type === TEXT) {
    return readText(from, argument)
  }

  if (type === BYTES) {
    // The copy has a buffer of its own, which `readTagged` can turn into a typed array.
    return from.bytes(argument).slice()
  }

  if (type === SIMPLE_OR_FLOAT && argument >= FIRST_SIMPLE && argument < INLINE_COUNT_LIMIT) {
    return SIMPLE_VALUES[argument - FIRST_SIMPLE]
  }

  // A tag is not a level of nesting, because the encoder allows a bigint at any depth.
  if (type === TAG) {
    return readTagged(from, argument, depth)
  }

  const isUnsupported = type === SIMPLE_OR_FLOAT
  const isTooDeep = depth === DEPTH_MAX
  if (isUnsupported || isTooDeep) {
    throw new RangeError()
  }

  return type === ARRAY ? readItems(from, argument, depth) : readFields(from, argument, depth)
}

function readArgument(from: Reader, head: number): number {
  // The low five bits are either the argument itself, or say how wide the argument after them is.
  const info = head & 31
  if (info < INLINE_COUNT_LIMIT) {
    return info
  }

  if (info === COUNT_16_BITS) {
    return from.u16()
  }

  // CBOR also has widths of 8 and 32 bits, which our encoder never writes.
  const argument = info === COUNT_64_BITS ? from.u64() : undefined
  if (argument === undefined || !Number.isSafeInteger(argument)) {
    throw new RangeError()
  }

  return argument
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
    return readMap(from, readArgument(from, head), depth)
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
    // The leading zero makes an empty byte string a valid number.
    const magnitude = BigInt(`0x0${toHex(value)}`)
    return tag === BIGINT_TAG ? magnitude : -1n - magnitude
  }

  const BinaryClass = BINARY_TAGS.find((binary) => binary.tag === tag)?.type
  if (BinaryClass === undefined) {
    throw new RangeError()
  }

  // `readValue` has copied the bytes, so they fill their buffer exactly.
  return BinaryClass === ArrayBuffer ? value.buffer : new BinaryClass(value.buffer as ArrayBuffer)
}

function readText(from: Reader, count: number): string {
  const bytes = from.bytes(count)
  const ascii = count <= SHORT_TEXT_LENGTH_MAX ? readAscii(bytes) : undefined
  return ascii ?? decoder.decode(bytes)
}

/** A fast path for short strings. Returns undefined unless the bytes are ASCII. */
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
