// Serializes application values as CBOR (RFC 8949). A value either arrives exactly as it was sent,
// or is rejected when it is encoded. cbor-format.ts describes the bytes.

import { unlessMalformed } from './basic-codecs.ts'
import { Reader, WireError } from './bytes.ts'
import { readValue } from './cbor-decoder.ts'
import { Encoder } from './cbor-encoder.ts'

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
