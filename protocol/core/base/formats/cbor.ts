// Serializes application values as CBOR (RFC 8949). A value either arrives exactly as it was sent,
// or is rejected when it is encoded.

import { unlessMalformed } from './basic-codecs.ts'
import { Reader, WireError } from './bytes.ts'
import { fromHex, toHex } from './encoding.ts'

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

/** Like `decodeCbor`, but returns no values if the bytes are malformed. */
export function tryDecodeCbor(bytes: Uint8Array): readonly unknown[] {
  return unlessMalformed(() => decodeCbor(bytes)) ?? []
}

/** Returns the value as its receiver would get it. Throws as `encodeCbor` does. */
export function copyValue<Value>(value: Value, name: string): Value {
  return decodeCbor(encodeCbor([value], name))[0] as Value
}

// ---- the format ---------------------------------------------------------------------------------
//
// Each item begins with a *head*: three bits of major type and five bits of additional information.
// Those five bits hold either a small count, or the width of the count that follows. Depending on
// the type, the count is a number's value, a length, the number of a tag, or the code of a simple
// value such as `true`. The RFC calls it the argument.

/**
 * Maximum nesting depth of arrays and objects. It is enough for any real document, and far too
 * shallow to overflow the stack.
 */
export const DEPTH_MAX = 200

// The major types.
const INTEGER = 0
const NEGATIVE = 1
const BYTES = 2
const TEXT = 3
const ARRAY = 4
const OBJECT = 5
const TAG = 6
const SIMPLE_OR_FLOAT = 7

// A count below this limit is part of the head. Larger ones follow it in 16 or 64 bits. CBOR also
// has widths of 8 and 32 bits, which we neither write nor accept.
const INLINE_COUNT_LIMIT = 24
const COUNT_16_BITS = 25
const COUNT_64_BITS = 27

/** The simple values of major type 7, which are numbered from `FIRST_SIMPLE`. */
const SIMPLE_VALUES = [false, true, null, undefined]
const FIRST_SIMPLE = 20
/** The head of a floating-point number. */
const FLOAT64 = 0xfb

// The tags.
const DATE_TAG = 1
const BIGINT_TAG = 2
const NEGATIVE_BIGINT_TAG = 3
const SET_TAG = 258
const MAP_TAG = 259

/**
 * The tags of little-endian typed arrays (RFC 8746). A Uint8Array is encoded as an untagged byte
 * string, which leaves its tag (64) free for ArrayBuffer.
 */
const BINARY_TAGS = [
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
const SHORT_TEXT_LENGTH_MAX = 15

// ---- encoding -----------------------------------------------------------------------------------

const textEncoder = new TextEncoder()

const SUPPORTED_TYPES_ADVICE = 'Send text, numbers, bytes, Date, Map, Set, plain objects and arrays'
const FILE_ADVICE = 'Send a file with `sendFile`'

class Encoder {
  /** What error messages call the outermost value. */
  readonly #name: string
  /** The objects that are being written, outermost first. */
  readonly #path: object[] = []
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
      // What is left is a boolean, null or undefined, or else a function or a symbol.
      const simple = SIMPLE_VALUES.indexOf(value as undefined)
      if (simple < 0) {
        throw unsupported(`${this.#describePath([value])} is a ${typeof value}`)
      }

      this.#writeHead(SIMPLE_OR_FLOAT, FIRST_SIMPLE + simple)
    }
  }

  /** Makes sure that this many more bytes fit into the buffer. */
  #ensureCapacity(bytes: number): void {
    const needed = this.#length + bytes
    if (needed > this.#bytes.length) {
      const larger = new Uint8Array(needed * 2)
      larger.set(this.#bytes)
      this.#bytes = larger
      this.#view = new DataView(larger.buffer)
    }
  }

  /** Adds this many bytes to the output, and returns the offset at which they begin. */
  #reserve(bytes: number): number {
    this.#ensureCapacity(bytes)

    const offset = this.#length
    this.#length += bytes
    return offset
  }

  /**
   * Writes the head of a CBOR item, using a field that is wide enough for any count up to `max`.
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

      // The high and the low half. `setUint32` drops the fraction and any bits beyond 32.
      this.#view.setUint32(offset + 1, count / 2 ** 32)
      this.#view.setUint32(offset + 5, count)
    }
  }

  #writeText(text: string): void {
    if (this.#writeShortText(text)) {
      return
    }

    // We know the length in UTF-8 only after encoding, so we make space for the worst case.
    const bytesMax = text.length * 3
    const start = this.#length
    this.#writeHead(TEXT, 0, bytesMax)
    this.#ensureCapacity(bytesMax)
    const { written } = textEncoder.encodeInto(text, this.#bytes.subarray(this.#length))

    // Now go back to write the head again, with the real length.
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
    if (length > SHORT_TEXT_LENGTH_MAX) {
      return false
    }

    // The characters go behind the head, which has one byte and is written last.
    this.#ensureCapacity(1 + length)
    const textAt = this.#length + 1

    for (let i = 0; i < length; i++) {
      const code = text.charCodeAt(i)
      if (code > 127) {
        return false
      }

      this.#bytes[textAt + i] = code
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
    // CBOR stores a negative number n as -1 - n, which is `~n`.
    const digits = (value < 0n ? ~value : value).toString(16)
    const hex = digits.length % 2 === 0 ? digits : `0${digits}`
    this.#writeHead(TAG, value < 0n ? NEGATIVE_BIGINT_TAG : BIGINT_TAG)
    this.#writeBytes(fromHex(hex))
  }

  #writeObject(value: object): void {
    const path = this.#path
    if (path.includes(value)) {
      throw unsupported(`${this.#describePath([value])} contains itself`)
    }

    if (path.length === DEPTH_MAX) {
      throw unsupported(`${this.#describePath([value])} is nested more than ${DEPTH_MAX} deep`)
    }

    const prototype: unknown = Object.getPrototypeOf(value)
    path.push(value)

    if (Array.isArray(value)) {
      this.#writeItems(ARRAY, value.length, value)
    } else if (isPlainPrototype(prototype)) {
      this.#writeFields(value)
    } else if (value instanceof Map) {
      this.#writeHead(TAG, MAP_TAG)
      this.#writeItems(OBJECT, value.size, [...value].flat())
    } else if (value instanceof Set) {
      this.#writeHead(TAG, SET_TAG)
      this.#writeItems(ARRAY, value.size, value)
    } else if (value instanceof Date) {
      this.#writeHead(TAG, DATE_TAG)
      this.#writeNumber(value.getTime() / 1_000)
    } else {
      this.#writeBinary(value)
    }

    path.pop()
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
      if (key === '__proto__') {
        throw unsupported(`${this.#describePath()}.__proto__ is not allowed`)
      }

      this.#writeText(key)
      this.#write((object as Record<string, unknown>)[key])
    }
  }

  /** Writes a typed array or an ArrayBuffer, and throws for an instance of any other class. */
  #writeBinary(value: object): void {
    // A Uint8Array is a plain byte string. Every other binary type has a tag that names it.
    const tag = BINARY_TAGS.find(({ type }) => value instanceof type)?.tag
    if (tag !== undefined) {
      this.#writeHead(TAG, tag)
    } else if (!(value instanceof Uint8Array)) {
      const className = value.constructor.name
      const advice = className === 'Blob' || className === 'File' ? FILE_ADVICE : undefined
      throw unsupported(`${this.#describePath()} is an instance of ${className}`, advice)
    }

    const bytes = ArrayBuffer.isView(value)
      ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
      : new Uint8Array(value as ArrayBuffer)
    this.#writeBytes(bytes)
  }

  /** Names the object that is being written, or a descendant of it, as in `message.list[0]`. */
  #describePath(descendants: readonly unknown[] = []): string {
    const path = [...this.#path, ...descendants]
    const segments = path.slice(1).map((child, i) => describePathSegment(path[i] as object, child))
    return this.#name + segments.join('')
  }
}

function unsupported(problem: string, advice = SUPPORTED_TYPES_ADVICE): TypeError {
  return new TypeError(`${problem}. ${advice}.`)
}

/** Also accepts the prototype of object literals from another realm, such as an iframe. */
function isPlainPrototype(prototype: unknown): boolean {
  return prototype === null || Object.getPrototypeOf(prototype) === null
}

/** Returns the path segment that leads to the child, such as `.name` or `[0]`. */
function describePathSegment(parent: object, child: unknown): string {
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
//
// The input comes from an untrusted peer, and we accept only the subset that our encoder writes.
// `decodeCbor` turns every error into the same WireError, so the errors here have no messages.

const textDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/** `head` is the first byte of the value. */
function readValue(from: Reader, depth: number, head = from.u8()): unknown {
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
  return ascii ?? textDecoder.decode(bytes)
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
