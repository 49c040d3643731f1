// Computes the digests of values, using either the platform's SHA-256 or BLAKE3, which is loaded on
// first use.

import type { Hash } from '../../core/crypto/suite.ts'
import { encodeValue } from '../records/record.ts'
import { type HashCode, SHA2_256, type ValueRecord, type Verified } from '../types.ts'

export async function computeDigest(
  hash: Hash,
  code: HashCode,
  value: Uint8Array,
): Promise<Uint8Array> {
  if (code === SHA2_256) {
    return hash.sha256(value)
  }

  const { blake3Of } = await import('./blake3.ts')
  return blake3Of(value)
}

export interface NewValue {
  readonly value: Uint8Array
  readonly ttlSeconds: number
  readonly code?: HashCode
}

/** Builds a value record, whose key is the digest of the value. */
export async function makeValue(
  hash: Hash,
  { value, ttlSeconds, code = SHA2_256 }: NewValue,
): Promise<Verified<ValueRecord>> {
  const bytes = encodeValue({ code, ttlSeconds, value })
  const key = await computeDigest(hash, code, value)
  return { kind: 'value', key, ttlSeconds, bytes } as Verified<ValueRecord>
}
