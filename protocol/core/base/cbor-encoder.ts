// Writes JavaScript values as CBOR, for `encodeCbor` in cbor.ts. Each item begins with a *head*,
// which holds its type and a count, such as its length. See cbor-format.ts.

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
import { fromHex } from './encoding.ts'

const encoder = new TextEncoder()

const SUPPORTED_TYPES_ADVICE = 'Send text, numbers, bytes, Date, Map, Set, plain objects and arrays'
const FILE_ADVICE = 'Send a file with `sendFile`'

export class Encoder {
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
    const { written } = encoder.encodeInto(text, this.#bytes.subarray(this.#length))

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
