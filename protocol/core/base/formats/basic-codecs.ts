// The most common building blocks for binary formats. A codec writes and reads one value, and small
// codecs combine into larger ones. Start with codec.ts, which has an example and exports all of
// these too. They have their own file so that `waypost/server` does not load the others.

import { lookUpName, Reader, WireError, Writer } from './bytes.ts'

/** Writes and reads one value. Implement it by hand for a hot path or an irregular format. */
export interface Codec<Value> {
  write(value: Value, to: Writer): unknown
  read(from: Reader): Value
}

/** The type of the values that a codec reads and writes. */
export type Infer<Shape> = Shape extends { read(from: Reader): infer Value } ? Value : never

export type Fields = Readonly<Record<string, Codec<unknown>>>
export type RecordOf<Shape> = { readonly [Name in keyof Shape]: Infer<Shape[Name]> }

export function encode<Value>(
  codec: Codec<Value>,
  value: NoInfer<Value>,
  expectedBytes?: number,
): Uint8Array<ArrayBuffer> {
  const to = new Writer(expectedBytes)
  codec.write(value, to)
  return to.done()
}

/** @throws {WireError} if the bytes are malformed, or if some are left over. */
export function decode<Value>(codec: Codec<Value>, input: Uint8Array): Value {
  const from = new Reader(input)
  const value = codec.read(from)
  from.end()

  return value
}

/** Like `decode`, but returns undefined for malformed input. */
export function tryDecode<Value>(codec: Codec<Value>, input: Uint8Array): Value | undefined {
  return unlessMalformed(() => decode(codec, input))
}

/**
 * Runs a parser, and returns undefined if it throws a WireError. Other errors are bugs, and
 * propagate.
 */
export function unlessMalformed<Value>(parse: () => Value): Value | undefined {
  try {
    return parse()
  } catch (error) {
    if (error instanceof WireError) {
      return undefined
    }

    throw error
  }
}

/** Rejects the input that is being decoded. */
export function badValue(): never {
  throw new WireError('bad-value')
}

// Single values

export interface Unsigned extends Codec<number> {
  /** The largest number that fits. */
  readonly max: number
}

export const u8: Unsigned = {
  max: 0xff,
  write: (value, to) => to.u8(value),
  read: (from) => from.u8(),
}
export const u16: Unsigned = {
  max: 0xffff,
  write: (value, to) => to.u16(value),
  read: (from) => from.u16(),
}
export const u32: Unsigned = {
  max: 0xffff_ffff,
  write: (value, to) => to.u32(value),
  read: (from) => from.u32(),
}
export const u48: Codec<number> = {
  write: (value, to) => to.u16(Math.floor(value / 2 ** 32)).u32(value % 2 ** 32),
  read: (from) => from.u16() * 2 ** 32 + from.u32(),
}

/** All remaining bytes. Wrap this codec in `sized` unless it is the last field. */
export const rest: Codec<Uint8Array> = {
  write: (value, to) => to.bytes(value),
  read: (from) => from.rest(),
}

/** All remaining bytes, as UTF-8. Wrap this codec in `sized` unless it is the last field. */
export const text: Codec<string> = {
  write: (value, to) => to.text(value),
  read: (from) => from.text(from.remaining),
}

/** One byte that must be 0 or 1. */
export const flag = /* @__PURE__ */ oneOf<boolean>(false, true)

/** A fixed number of bytes. */
export function bytes(length: number): Codec<Uint8Array> {
  return { write: rest.write, read: (from) => from.bytes(length) }
}

/** Encodes one of the given values as a single byte, which is the value's index in the list. */
export function oneOf<const Value>(...values: readonly Value[]): Codec<Value> {
  return {
    write: (value, to) => to.u8(values.indexOf(value)),
    read: (from) => values[from.u8()] ?? badValue(),
  }
}

/** Encodes a name as a single byte, using the number that the table assigns to it. */
export function code<Name extends string>(table: Readonly<Record<Name, number>>): Codec<Name> {
  return {
    write: (name, to) => to.u8(table[name]),
    read: (from) => lookUpName(table, from.u8()) ?? badValue(),
  }
}

// Codecs that modify another codec

/**
 * Prefixes a value with its length in bytes. When decoding, the value must fill that length
 * exactly.
 */
export function sized<Value>(codec: Codec<Value>, length: Unsigned = u16): Codec<Value> {
  // Raw bytes need no intermediate buffer or reader.
  const isRaw = codec === (rest as Codec<unknown>)
  return {
    write: (value, to) => {
      const body = isRaw ? (value as Uint8Array) : encode(codec, value)
      writeLength(length, body.length, to)
      to.bytes(body)
    },
    read: (from) => {
      const body = from.bytes(length.read(from))
      return isRaw ? (body as Value) : decode(codec, body)
    },
  }
}

/** Ignores any bytes after the value, so that a later version can append fields. */
export function extensible<Value>(codec: Codec<Value>): Codec<Value> {
  const read = (from: Reader) => {
    const value = codec.read(from)
    from.rest()
    return value
  }

  return { write: codec.write, read }
}

// Compound values

interface ListOptions {
  readonly max?: number
  /** The codec for the number of items. */
  readonly count?: Unsigned
}

/**
 * A list of up to `max` items. With `count`, the number of items is written first. Without `count`,
 * the items extend to the end of the input.
 */
export function list<Item>(
  itemCodec: Codec<Item>,
  { max = Number.POSITIVE_INFINITY, count }: ListOptions = {},
): Codec<readonly Item[]> {
  return {
    write: (items, to) => {
      if (count !== undefined) {
        writeLength(count, items.length, to)
      }

      for (const item of items) {
        itemCodec.write(item, to)
      }
    },
    read: (from) => {
      const length = count?.read(from)
      const items: Item[] = []

      // A list without a count ends where the input does.
      while (length === undefined ? from.remaining > 0 : items.length < length) {
        if (items.length >= max) {
          badValue()
        }
        items.push(itemCodec.read(from))
      }

      return items
    },
  }
}

/** Encodes an object as its fields, in the order in which they are listed. */
export function record<Shape extends Fields>(fields: Shape): Codec<RecordOf<Shape>> {
  const entries = Object.entries(fields)
  return {
    write: (value, to) => {
      for (const [name, codec] of entries) {
        codec.write(value[name], to)
      }
    },
    read: (from) => {
      const value: Record<string, unknown> = {}
      for (const [name, codec] of entries) {
        value[name] = codec.read(from)
      }

      return value as RecordOf<Shape>
    },
  }
}

type Variants = Readonly<Record<string, Fields | Codec<object>>>
type VariantOf<Shape> = Shape extends Codec<infer Value> ? Value : RecordOf<Shape>
export type UnionOf<Shape> = {
  [Kind in keyof Shape]: { readonly kind: Kind } & VariantOf<Shape[Kind]>
}[keyof Shape]

interface NumberedVariant {
  readonly kind: string
  readonly number: number
  readonly body: Codec<object>
}

export interface UnionOptions<Kind extends PropertyKey> {
  /**
   * The type byte of each kind. Without it, kinds are numbered in the order listed, starting at
   * `first`.
   */
  readonly numbers?: Readonly<Record<Kind, number>>
  readonly first?: number
  /** Puts the length of the fields between the type byte and the fields. */
  readonly length?: Unsigned
}

/**
 * Encodes a tagged union as a type byte followed by the fields of that type. Decoded values have
 * the name of their type in `kind`. A variant is either a set of fields or a codec. Such a codec
 * must return a new object, because `kind` is added to its result.
 */
export function union<Shape extends Variants>(
  variants: Shape,
  { numbers, first = 0, length }: UnionOptions<NoInfer<keyof Shape>> = {},
): Codec<UnionOf<Shape>> {
  const byKind = new Map<unknown, NumberedVariant>()
  const byNumber = new Map<number, NumberedVariant>()

  for (const [index, [kind, description]] of Object.entries(variants).entries()) {
    const isCodec = typeof description.read === 'function'
    const codec = (isCodec ? description : record(description as Fields)) as Codec<object>
    const number = numbers?.[kind as keyof Shape] ?? first + index

    const variant = { kind, number, body: length ? sized(codec, length) : codec }
    byKind.set(kind, variant)
    byNumber.set(number, variant)
  }

  return {
    write: (value, to) => {
      const { number, body } = byKind.get(value.kind) as NumberedVariant
      to.u8(number)
      body.write(value, to)
    },
    read: (from) => {
      const variant = byNumber.get(from.u8())
      if (variant === undefined) {
        throw new WireError('unknown-type')
      }

      const value = variant.body.read(from) as { kind: unknown }
      value.kind = variant.kind
      return value as UnionOf<Shape>
    },
  }
}

/**
 * Throws if the length does not fit its field, because a wrapped length would make the receiver
 * misread every later field.
 */
function writeLength(codec: Unsigned, length: number, to: Writer): void {
  if (length > codec.max) {
    throw new RangeError(`a length of ${length} exceeds the field's maximum of ${codec.max}`)
  }

  codec.write(length, to)
}
