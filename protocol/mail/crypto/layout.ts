// Field sizes and helpers shared by the binary formats of mail encryption.

import { concat, type Reader } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import type { Hash } from '../../core/crypto/suite.ts'

export const ID_BYTES = 8
export const SESSION_ID_BYTES = 16
export const MAILBOX_BYTES = 32
/** Size of a timestamp in milliseconds since 1970. Six bytes last until the year 10889. */
export const CREATED_AT_BYTES = 6

export const u32 = (value: number): Uint8Array => t.encode(t.u32, value, 4)
export const u48 = (value: number): Uint8Array => t.encode(t.u48, value, 6)

/** Returns the number of whole hours since 1970. */
export function hourOf(timeMs: number): number {
  return Math.floor(timeMs / HOUR_MS)
}

/** Returns undefined if the bytes do not match the layout exactly. */
export function parsed<T>(bytes: Uint8Array, read: (reader: Reader) => T): T | undefined {
  return t.tryDecode({ read, write: () => {} }, bytes)
}

export const isZero = (bytes: Uint8Array) => bytes.every((byte) => byte === 0)

/** HKDF-Expand with a label, followed by the context. */
export function expand(
  hash: Hash,
  secret: Uint8Array,
  label: Uint8Array,
  context: readonly Uint8Array[],
  length = 32,
): Promise<Uint8Array> {
  return hash.expand(secret, concat([label, ...context]), length)
}
