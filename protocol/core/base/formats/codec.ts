// Describes binary formats. One description gives a format its encoder, its decoder and its
// TypeScript type, so the three cannot drift apart:
//
//   import * as t from './codec.ts'
//
//   const FRAME = t.union({
//     ping: { token: t.u32 },
//     chat: { from: t.sized(t.text, t.u8), body: t.rest },
//   })
//   type Frame = t.Infer<typeof FRAME>
//
//   const bytes = t.encode(FRAME, { kind: 'ping', token: 7 })
//   const frame = t.tryDecode(FRAME, bytes)
//
// Numbers are big-endian, and fields are written in the order in which they are listed. Decoders
// treat their input as hostile: they never read past its end, and they throw nothing but WireError.
// Encoders do not validate their input. Decoded byte fields are views of the input, so copy any
// that you hold on to for long.

import { badValue, bytes, type Codec, type Infer, type Unsigned } from './basic-codecs.ts'
import type { Reader } from './bytes.ts'
import { fromBase64url, fromHex, toBase64url, toHex } from './encoding.ts'

export {
  badValue,
  bytes,
  type Codec,
  code,
  decode,
  encode,
  extensible,
  flag,
  type Infer,
  list,
  oneOf,
  type RecordOf,
  record,
  rest,
  sized,
  text,
  tryDecode,
  type UnionOf,
  u8,
  u16,
  u32,
  u48,
  union,
  unlessMalformed,
} from './basic-codecs.ts'

/** An eight-byte unsigned integer. Numbers above 2^53 lose precision. */
export const u64: Codec<number> = {
  write: (value, to) => to.u64(value),
  read: (from) => from.u64(),
}

/** A fixed number of bytes that the program handles as hexadecimal text. */
export function hex(length: number): Codec<string> {
  return mapped(bytes(length), toHex, fromHex)
}

/** A fixed number of bytes that the program handles as base64url text. */
export function base64url(length: number): Codec<string> {
  return mapped(bytes(length), toBase64url, (value) => fromBase64url(value) as Uint8Array)
}

/** Converts between the value on the wire and the value that the program uses. */
export function mapped<Raw, Value>(
  codec: Codec<Raw>,
  fromRaw: (raw: Raw) => Value,
  toRaw: (value: Value) => Raw,
): Codec<Value> {
  return {
    write: (value, to) => codec.write(toRaw(value), to),
    read: (from) => fromRaw(codec.read(from)),
  }
}

/** Rejects decoded values that fail the test. Encoding does not run the test. */
export function checked<Inner extends Codec<unknown>>(
  codec: Inner,
  isValid: (value: Infer<Inner>) => boolean,
): Inner {
  const read = (from: Reader) => {
    const value = codec.read(from) as Infer<Inner>
    return isValid(value) ? value : badValue()
  }

  return { ...codec, read }
}

/** Rejects decoded numbers above `max`. */
export function atMost(codec: Unsigned, max: number): Unsigned {
  return checked(codec, (value) => value <= max)
}

/**
 * Makes a field optional. It must be the last field, because its absence is detected by the end of
 * the input.
 */
export function optional<Value>(codec: Codec<Value>): Codec<Value | undefined> {
  return {
    write: (value, to) => {
      if (value !== undefined) {
        codec.write(value, to)
      }
    },
    read: (from) => (from.remaining > 0 ? codec.read(from) : undefined),
  }
}

/** Prefixes a value with one constant byte, such as a version or a frame type. */
export function prefixed<Value>(byte: number, codec: Codec<Value>): Codec<Value> {
  return {
    write: (value, to) => codec.write(value, to.u8(byte)),
    read: (from) => (from.u8() === byte ? codec.read(from) : badValue()),
  }
}
