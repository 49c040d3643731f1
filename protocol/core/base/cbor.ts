// Serializes application values as CBOR (RFC 8949). A value either arrives exactly as it was sent,
// or is rejected when it is encoded.
//
// Each item begins with a *head*: three bits of major type and five bits of additional information.
// Those five bits hold either a small count, or the width of the count that follows. Depending on
// the type, the count is a number's value, a length, or the number of a tag.

import { Reader, WireError } from './bytes.ts'
import { fromHex, toHex } from './encoding.ts'

/**
 * Maximum nesting depth of arrays and objects. It is enough for any real document, and far too
 * shallow to overflow the stack.
 */
const DEPTH_MAX = 200

// The major types.
const INTEGER = 0
const NEGATIVE = 1
const BYTES = 2
const TEXT = 3
const ARRAY = 4
const OBJECT = 5
const TAG = 6
const OTHER = 7

// A count below this limit is part of the head. Larger ones follow in 16 or 64 bits.
const INLINE_COUNT_LIMIT = 24
const COUNT_16_BITS = 25
const COUNT_64_BITS = 27

/** The simple values of major type 7, which are numbered from `FIRST_SIMPLE`. */
const SIMPLE = [false, true, null, undefined]
const FIRST_SIMPLE = 20
/** The head of a floating-point number. */
const FLOAT64 = 0xfb

// The tags.
const DATE = 1
const BIGINT = 2
const NEGATIVE_BIGINT = 3
const SET = 258
const MAP = 259

/**
 * The tags of little-endian typed arrays (RFC 8746). A Uint8Array is encoded as an untagged byte
 * string, which leaves its tag (64) free for ArrayBuffer.
 */
const BINARY = [
  { tag: 64, type: ArrayBuffer },
  { tag: 68, type: Uint8ClampedArray },
  { tag: 69, type: Uint16Array },
  { tag: 70, type: Uint32Array },
  { tag: 71, type: BigUint64Array },
  { tag: 72, type: Int8Array },
  { tag: 77, type: Int16Array },
  { tag: 78, type: Int32Array },
  { tag: 79, type: BigInt64Array },
  { tag: 85, type: Float32Array },
  { tag: 86, type: Float64Array },
] as const

/** Strings up to this length are faster to read and write one character at a time. */
const SHORT_TEXT = 15
const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/**
 * Encodes a sequence of values. It supports strings, numbers, booleans, null, undefined, bigint,
 * Date, Map, Set, bytes, typed arrays, and plain objects and arrays of these. For any other value,
 * it throws a TypeError that contains the path to the offending field. The path starts with `name`.
 */
export function encodeCbor(values: readonly unknown[], name: string): Uint8Array<ArrayBuffer> {
  return new Encoder(name).encode(values)
}

/**
 * Decodes a sequence of values. Bytes and typed arrays are copied. Throws a WireError for input
 * that `encodeCbor` could not have produced.
 */
export function decodeCbor(bytes: Uint8Array): readonly unknown[] {
  const from = new Reader(bytes)
  const values: unknown[] = []

  try {
    while (from.remaining > 0) {
      values.push(readValue(from, 0))
    }

    return values
  } catch {
    throw new WireError('bad-value')
  }
}

// ---- encoding -----------------------------------------------------------------------------------

class Encoder {
  readonly #name: string
  /** The ancestors of the value that is being written, outermost first. */
  readonly #parents: object[] = []
  #bytes = new Uint8Array(128)
  #view = new DataView(this.#bytes.buffer)
  #length = 0

  constructor(name: string) {
    this.#name = name
  }

  encode(values: readonly unknown[]): Uint8Array<ArrayBuffer> {
    for (const value of values) {
      this.#write(value)
    }

    return this.#bytes.subarray(0, this.#length)
  }

  #write(value: unknown): void {
    if (typeof value === 'string') {
      this.#writeText(value)
    } else if (typeof value === 'number') {
      this.#writeNumber(value)
    } else if (typeof value === 'object' && value !== null) {
      this.#writeObject(value)
    } else if (typeof value === 'bigint') {
      this.#writeBigint(value)
    } else {
      const simple = SIMPLE.indexOf(value as undefined)
      if (simple < 0) {
        throw this.#unsupported(value, `is a ${typeof value}`)
      }

      this.#writeHead(OTHER, FIRST_SIMPLE + simple)
    }
  }

  /** Reserves space, and returns the offset at which it begins. */
  #reserve(bytes: number): number {
    const offset = this.#length
    this.#length += bytes

    if (this.#length > this.#bytes.length) {
      const larger = new Uint8Array(this.#length * 2)
      larger.set(this.#bytes)
      this.#bytes = larger
      this.#view = new DataView(larger.buffer)
    }

    return offset
  }

  /**
   * Writes the header of a CBOR item, using a field that is wide enough for any count up to `max`.
   */
  #writeHead(type: number, count: number, max = count): void {
    if (max < INLINE_COUNT_LIMIT) {
      const offset = this.#reserve(1)
      this.#view.setUint8(offset, (type << 5) | count)
    } else if (max < 2 ** 16) {
      const offset = this.#reserve(3)
      this.#view.setUint8(offset, (type << 5) | COUNT_16_BITS)
      this.#view.setUint16(offset + 1, count)
    } else {
      const offset = this.#reserve(9)
      this.#view.setUint8(offset, (type << 5) | COUNT_64_BITS)
      this.#view.setUint32(offset + 1, count / 2 ** 32)
      this.#view.setUint32(offset + 5, count)
    }
  }

  #writeText(text: string): void {
    if (this.#writeShortText(text)) {
      return
    }

    // We know the length in UTF-8 only after encoding, so we reserve space for the worst case.
    const bytesMax = text.length * 3
    const start = this.#length
    this.#writeHead(TEXT, 0, bytesMax)
    const offset = this.#reserve(bytesMax)
    const { written } = encoder.encodeInto(text, this.#bytes.subarray(offset))

    // Now go back to fill in the length, and release the unused space.
    this.#length = start
    this.#writeHead(TEXT, written, bytesMax)
    this.#length += written
  }

  /**
   * A fast path for short ASCII strings, three times as fast as TextEncoder. Returns false for any
   * other string.
   */
  #writeShortText(text: string): boolean {
    const { length } = text
    if (length > SHORT_TEXT) {
      return false
    }

    // Make sure that the buffer is large enough, but claim the space only if the text is ASCII.
    const offset = this.#reserve(1 + length)
    this.#length = offset

    for (let i = 0; i < length; i++) {
      const code = text.charCodeAt(i)
      if (code > 127) {
        return false
      }

      this.#bytes[offset + 1 + i] = code
    }

    this.#writeHead(TEXT, length)
    this.#length += length
    return true
  }

  #writeNumber(value: number): void {
    if (Number.isSafeInteger(value) && !Object.is(value, -0)) {
      return value < 0 ? this.#writeHead(NEGATIVE, -1 - value) : this.#writeHead(INTEGER, value)
    }

    const offset = this.#reserve(9)
    this.#view.setUint8(offset, FLOAT64)

    // Only some engines preserve the payload of a NaN, and peers must get the same bytes for a
    // value that they hash.
    this.#view.setFloat64(offset + 1, Number.isNaN(value) ? Number.NaN : value)
  }

  #writeBytes(bytes: Uint8Array): void {
    this.#writeHead(BYTES, bytes.length)
    const offset = this.#reserve(bytes.length)
    this.#bytes.set(bytes, offset)
  }

  #writeBigint(value: bigint): void {
    const digits = (value < 0n ? ~value : value).toString(16)
    const hex = digits.length % 2 === 0 ? digits : `0${digits}`
    this.#writeHead(TAG, value < 0n ? NEGATIVE_BIGINT : BIGINT)
    this.#writeBytes(fromHex(hex))
  }

  #writeObject(value: object): void {
    const parents = this.#parents
    if (parents.includes(value)) {
      throw this.#unsupported(value, 'contains itself')
    }

    if (parents.length === DEPTH_MAX) {
      throw this.#unsupported(value, `is nested more than ${DEPTH_MAX} deep`)
    }

    const prototype: unknown = Object.getPrototypeOf(value)
    parents.push(value)

    if (Array.isArray(value)) {
      this.#writeItems(ARRAY, value.length, value)
    } else if (isPlainPrototype(prototype)) {
      this.#writeFields(value)
    } else if (value instanceof Map) {
      this.#writeHead(TAG, MAP)
      this.#writeItems(OBJECT, value.size, [...value].flat())
    } else if (value instanceof Set) {
      this.#writeHead(TAG, SET)
      this.#writeItems(ARRAY, value.size, value)
    } else if (value instanceof Date) {
      this.#writeHead(TAG, DATE)
      this.#writeNumber(value.getTime() / 1_000)
    } else {
      this.#writeBinary(value)
    }

    parents.pop()
  }

  #writeItems(type: number, count: number, items: Iterable<unknown>): void {
    this.#writeHead(type, count)
    for (const item of items) {
      this.#write(item)
    }
  }

  #writeFields(object: object): void {
    const keys = Object.keys(object)
    this.#writeHead(OBJECT, keys.length)

    for (const key of keys) {
      const value = (object as Record<string, unknown>)[key]
      if (key === '__proto__') {
        throw this.#unsupported(value, 'is not allowed')
      }

      this.#writeText(key)
      this.#write(value)
    }
  }

  #writeBinary(value: object): void {
    const tag = BINARY.find(({ type }) => value instanceof type)?.tag
    if (tag !== undefined) {
      this.#writeHead(TAG, tag)
    } else if (!(value instanceof Uint8Array)) {
      this.#parents.pop()
      throw this.#unsupported(value, `is an instance of ${value.constructor.name}`)
    }

    // An ArrayBuffer has neither a `buffer` nor an offset.
    const { buffer = value as ArrayBuffer, byteOffset, byteLength } = value as Uint8Array
    this.#writeBytes(new Uint8Array(buffer, byteOffset, byteLength))
  }

  #unsupported(value: unknown, problem: string): TypeError {
    const path = [...this.#parents, value]
    const steps = path.slice(1).map((child, i) => stepTo(path[i] as object, child))
    const advice = / (Blob|File)$/.test(problem)
      ? 'Send a file with `sendFile`'
      : 'Send text, numbers, bytes, Date, Map, Set, plain objects and arrays'

    return new TypeError(`${this.#name}${steps.join('')} ${problem}. ${advice}.`)
  }
}

/** Also accepts the prototype of object literals from another realm, such as an iframe. */
function isPlainPrototype(prototype: unknown): boolean {
  return prototype === null || Object.getPrototypeOf(prototype) === null
}

/** Returns the path segment that leads to the child, such as `.name` or `[0]`. */
function stepTo(parent: object, child: unknown): string {
  for (const [key, value] of listEntries(parent)) {
    if (value !== child && key !== child) {
      continue
    }

    const isIdentifier = /^[a-z_$][\w$]*$/i.test(String(key))
    if (isIdentifier) {
      return `.${key}`
    }

    const needsQuotes = typeof key === 'string' && !Array.isArray(parent)
    return `[${needsQuotes ? JSON.stringify(key) : String(key)}]`
  }

  return ''
}

function listEntries(parent: object): Iterable<[unknown, unknown]> {
  if (parent instanceof Set) {
    return [...parent].entries()
  }

  return parent instanceof Map ? parent : Object.entries(parent)
}

// ---- decoding -----------------------------------------------------------------------------------

/**
 * Malformed input may throw any error, which `decodeCbor` converts to a WireError. `head` is the
 * first byte of the value.
 */
function readValue(from: Reader, depth: number, head = from.u8()): unknown {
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

  if (type === OTHER && count >= FIRST_SIMPLE && count < INLINE_COUNT_LIMIT) {
    return SIMPLE[count - FIRST_SIMPLE]
  }

  // A tag is not a level of nesting, because the encoder allows a bigint at any depth.
  if (type === TAG) {
    return readTagged(from, count, depth)
  }

  if (depth === DEPTH_MAX || type === OTHER) {
    throw new RangeError()
  }

  return type === ARRAY ? readItems(from, count, depth) : readFields(from, count, depth)
}

function readCount(from: Reader, head: number): number {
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

function readTagged(from: Reader, tag: number, depth: number): unknown {
  const head = from.u8()
  if (tag === MAP && head >> 5 === OBJECT && depth < DEPTH_MAX) {
    return readMap(from, readCount(from, head), depth)
  }

  // Tags do not count towards the depth, so a chain of them could overflow the stack.
  if (head >> 5 === TAG) {
    throw new RangeError()
  }

  const value = readValue(from, depth, head)
  if (tag === DATE && typeof value === 'number') {
    const seconds = Math.floor(value)
    return new Date(seconds * 1_000 + Math.round((value - seconds) * 1_000))
  }

  if (tag === SET && Array.isArray(value)) {
    return new Set(value)
  }

  if (!(value instanceof Uint8Array)) {
    throw new RangeError()
  }

  if (tag === BIGINT || tag === NEGATIVE_BIGINT) {
    const magnitude = BigInt(`0x0${toHex(value)}`)
    return tag === BIGINT ? magnitude : ~magnitude
  }

  const type = BINARY.find((binary) => binary.tag === tag)?.type
  if (type === undefined) {
    throw new RangeError()
  }

  return type === ArrayBuffer ? value.buffer : new type(value.buffer as ArrayBuffer)
}

function readText(from: Reader, count: number): string {
  const bytes = from.bytes(count)
  const ascii = count <= SHORT_TEXT ? readAscii(bytes) : undefined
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
