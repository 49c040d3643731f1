// Records without real signatures, for the simulated mesh. Each contains its key, its version, and
// a flag that says whether it is genuine. Verifying one takes as much simulated time as it would in
// a browser.

import { equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import type { VerifiedItem } from '../../../../protocol/dht/mesh/types.ts'

/** Time that a laptop takes to verify an ML-DSA-65 signature in JavaScript. */
export const VERIFY_MS = 3
/**
 * Size of a real name record without its value. Simulated records are shorter, so this size is
 * added when traffic is counted.
 */
export const REAL_RECORD_BYTES = 5_400

const TRUE = 0x74
const FALSE = 0x66
const BYTES = 32 + 3

export function fakeRecord(
  key: Uint8Array,
  version: number,
  isFinal: boolean,
  expiresAtMs: number,
): VerifiedItem {
  const bytes = new Uint8Array(BYTES)
  bytes.set(key)
  bytes.set([version, isFinal ? 1 : 0, TRUE], 32)

  return toVerifiedItem(bytes, expiresAtMs)
}

/** Returns a forged record with the right key, the highest version and no signature. */
export function forgedRecord(key: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(BYTES)
  bytes.set(key)
  bytes.set([0xff, 0, FALSE], 32)

  return bytes
}

export function verifyFakeRecord(
  key: Uint8Array,
  bytes: Uint8Array,
  expiresAtMs: number,
): VerifiedItem | undefined {
  const isTrue =
    bytes.length === BYTES && bytes[34] === TRUE && equalBytes(bytes.subarray(0, 32), key)
  return isTrue ? toVerifiedItem(bytes.slice(), expiresAtMs) : undefined
}

function toVerifiedItem(bytes: Uint8Array, expiresAtMs: number): VerifiedItem {
  return {
    bytes,
    expiresAtMs,
    isImmutable: bytes[33] === 1,
    sequence: BigInt(bytes[32] as number),
    digest: bytes.slice(0, 32),
    peer: undefined,
  }
}
