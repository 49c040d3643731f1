// Field sizes and helpers shared by the binary formats of mail encryption.

import { concat, Reader } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { HOUR_MS, KIB } from '../../core/base/units.ts'
import type { Hash } from '../../core/crypto/suite.ts'

export const ONE_TIME_ID_BYTES = 8
export const SESSION_ID_BYTES = 16
export const MAILBOX_BYTES = 32

export const u32 = (value: number): Uint8Array => t.encode(t.u32, value, 4)
export const u48 = (value: number): Uint8Array => t.encode(t.u48, value, 6)

/** Returns the number of whole hours since 1970. */
export function toHour(timeMs: number): number {
  return Math.floor(timeMs / HOUR_MS)
}

/**
 * Like `t.bytes`, but decodes to a copy, because a view would keep the whole buffer and its old
 * secrets in memory.
 */
export function copiedBytes(length: number): t.Codec<Uint8Array> {
  return { write: t.rest.write, read: (from) => from.bytes(length).slice() }
}

/** Returns the encoded size of a record whose fields all have a fixed length, up to 16 KiB. */
export function encodedSize<Value>(codec: t.Codec<Value>): number {
  const sample = codec.read(new Reader(new Uint8Array(16 * KIB)))
  return t.encode(codec, sample).length
}

export const shortList = <Item>(item: t.Codec<Item>) => t.list(item, { count: t.u16 })

export const isZero = (bytes: Uint8Array) => bytes.every((byte) => byte === 0)

/** Runs HKDF-Expand with the label and context concatenated as `info`. */
export function expand(
  hash: Hash,
  secret: Uint8Array,
  label: Uint8Array,
  context: readonly Uint8Array[],
  length = 32,
): Promise<Uint8Array> {
  return hash.expand(secret, concat([label, ...context]), length)
}
