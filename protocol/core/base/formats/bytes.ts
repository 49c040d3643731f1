// Reads and writes big-endian binary data. A Reader never reads past the end of its input, and
// throws only WireError.

export type WireProblem =
  | 'empty' // the input has no bytes
  | 'unknown-type' // the frame type is not known
  | 'truncated' // the input ends before the layout does
  | 'trailing' // bytes are left after the layout ends
  | 'bad-value' // a field outside its allowed values
  | 'bad-text' // invalid UTF-8, or invalid JSON

export class WireError extends Error {
  override readonly name = 'WireError'
  readonly problem: WireProblem

  constructor(problem: WireProblem) {
    super(problem)
    this.problem = problem
  }
}

const encoder = new TextEncoder()
// `ignoreBOM` keeps a leading U+FEFF in the text. Without that option, a string that starts with
// this character would change when encoded and decoded.
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export class Reader {
  readonly #bytes: Uint8Array
  readonly #view: DataView
  #offset = 0

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  }

  get remaining(): number {
    return this.#bytes.length - this.#offset
  }

  u8(): number {
    return this.#view.getUint8(this.#advance(1))
  }

  u16(): number {
    return this.#view.getUint16(this.#advance(2))
  }

  u32(): number {
    return this.#view.getUint32(this.#advance(4))
  }

  /** Reads a 64-bit number. Numbers above 2^53 lose precision. */
  u64(): number {
    return this.u32() * 2 ** 32 + this.u32()
  }

  f64(): number {
    return this.#view.getFloat64(this.#advance(8))
  }

  /** Returns a view of the next bytes. Holding on to the view keeps the whole input in memory. */
  bytes(length: number): Uint8Array {
    const start = this.#advance(length)
    return this.#bytes.subarray(start, start + length)
  }

  rest(): Uint8Array {
    return this.bytes(this.remaining)
  }

  text(length: number): string {
    const bytes = this.bytes(length)
    try {
      return decoder.decode(bytes)
    } catch {
      throw new WireError('bad-text')
    }
  }

  /** Throws if there are unread bytes. */
  end(): void {
    if (this.remaining > 0) {
      throw new WireError('trailing')
    }
  }

  /** Consumes `length` bytes, and returns the offset at which they begin. */
  #advance(length: number): number {
    if (length > this.remaining) {
      throw new WireError('truncated')
    }

    const offset = this.#offset
    this.#offset += length
    return offset
  }
}

export class Writer {
  #bytes: Uint8Array<ArrayBuffer>
  #view: DataView
  #length = 0

  /**
   * Takes either an initial capacity or an existing buffer to write into. The writer grows when it
   * runs out of space.
   */
  constructor(buffer: number | Uint8Array<ArrayBuffer> = 64) {
    this.#bytes = typeof buffer === 'number' ? new Uint8Array(buffer) : buffer
    this.#view = new DataView(this.#bytes.buffer, this.#bytes.byteOffset, this.#bytes.length)
  }

  get length(): number {
    return this.#length
  }

  u8(value: number): this {
    const offset = this.#reserve(1)
    this.#view.setUint8(offset, value)
    return this
  }

  u16(value: number): this {
    const offset = this.#reserve(2)
    this.#view.setUint16(offset, value)
    return this
  }

  u32(value: number): this {
    const offset = this.#reserve(4)
    this.#view.setUint32(offset, value)
    return this
  }

  u64(value: number): this {
    return this.u32(Math.floor(value / 2 ** 32)).u32(value % 2 ** 32)
  }

  bytes(bytes: Uint8Array): this {
    const offset = this.#reserve(bytes.length)
    this.#bytes.set(bytes, offset)
    return this
  }

  text(text: string): this {
    return this.bytes(encoder.encode(text))
  }

  /** Returns a view of the written bytes. The view does not include later writes. */
  done(): Uint8Array<ArrayBuffer> {
    return this.#bytes.subarray(0, this.#length)
  }

  /**
   * Makes room for more bytes, and returns the offset at which they begin. Call it before reading
   * `#bytes` or `#view`, because it may replace them.
   */
  #reserve(length: number): number {
    const offset = this.#length
    this.#length += length

    if (this.#length > this.#bytes.length) {
      const larger = new Uint8Array(Math.max(this.#length, this.#bytes.length * 2))
      larger.set(this.#bytes)
      this.#bytes = larger
      this.#view = new DataView(larger.buffer)
    }

    return offset
  }
}

export function utf8(text: string): Uint8Array {
  return encoder.encode(text)
}

export function concat(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0))
  let offset = 0

  for (const part of parts) {
    whole.set(part, offset)
    offset += part.length
  }

  return whole
}

export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) {
    return false
  }

  for (let i = 0; i < a.length; i++) {
    if (a[i] !== b[i]) {
      return false
    }
  }

  return true
}

/** Returns the name that a table of wire constants assigns to a number. */
export function lookUpName<Name extends string>(
  table: Readonly<Record<Name, number>>,
  number: number,
): Name | undefined {
  for (const name in table) {
    if (table[name] === number) {
      return name
    }
  }

  return undefined
}
