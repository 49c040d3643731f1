// Decides whether a new record replaces the stored one, and whether a refresh is worth a write. Writing a row costs a thousand times as
// much as reading one, and peers refresh their records all the time. So a record that still lasts long enough stays as it is.

import { DHT_TTL_MS_MAX } from '../limits.ts'
import { compareKeys } from '../shard-name.ts'
import type { StoredRecord } from '../types.ts'
import type { RecordRow, Slot } from './types.ts'

const NOTHING = new Uint8Array()
const SECOND_MS = 1_000

// Offsets in a signed record: the creation time begins at the first, and the TTL ends before the second. See README.md.
const TIMES_AT = 16
const TIMES_END = 28
const SIGNATURE_BYTES = 3_309

export function slotOfRecord(record: StoredRecord): Slot {
  return record.kind
}

/** Returns the row of a new record. The caller may set a later `endsAtMs`. */
export function rowOf(record: StoredRecord, owner: Uint8Array | undefined, nowMs: number): RecordRow {
  const expiresAtMs = endOf(record, nowMs)
  const isValue = record.kind === 'value'
  return {
    slot: slotOfRecord(record),
    key: record.key,
    owner: owner ?? NOTHING,
    sequence: isValue ? 0n : record.sequence,
    digest: isValue ? NOTHING : record.digest,
    expiresAtMs,
    endsAtMs: expiresAtMs,
    bytes: record.bytes,
  }
}

function endOf(record: StoredRecord, nowMs: number): number {
  switch (record.kind) {
    case 'value':
      return nowMs + Math.min(record.ttlSeconds * SECOND_MS, DHT_TTL_MS_MAX.value)
    case 'ipns':
      return Math.min(record.expiresAtMs, nowMs + DHT_TTL_MS_MAX.name)
    default:
      return Math.min(record.createdMs + record.ttlSeconds * SECOND_MS, nowMs + DHT_TTL_MS_MAX[record.kind])
  }
}

/** `leave`: the stored record has the same content, and lasts long enough. */
export type WriteVerdict = 'write' | 'leave' | 'stale'

/** Compares a new row with the stored one, which must not have expired. */
export function compare(next: RecordRow, there: RecordRow, nowMs: number): WriteVerdict {
  if (next.sequence !== there.sequence) return next.sequence > there.sequence ? 'write' : 'stale'
  const order = compareBytes(next.digest, there.digest)
  if (next.slot === 'value' || (next.slot !== 'ipns' && saysTheSame(next.bytes, there.bytes)))
    return isWorthWriting(next.expiresAtMs, there.expiresAtMs, nowMs) ? 'write' : 'leave'
  if (order === 0) return 'leave'
  // IPNS republishes a record with the same sequence and a later end.
  if (next.slot === 'ipns' && next.expiresAtMs > there.expiresAtMs)
    return isWorthWriting(next.expiresAtMs, there.expiresAtMs, nowMs) ? 'write' : 'leave'
  if (next.slot === 'ipns' && next.expiresAtMs < there.expiresAtMs) return 'stale'
  return order > 0 ? 'write' : 'stale'
}

/** Returns false while the stored record lasts for more than a quarter of the new lifetime. */
export function isWorthWriting(nextEndMs: number, thereEndMs: number, nowMs: number): boolean {
  return nextEndMs > thereEndMs && (thereEndMs - nowMs) * 4 <= nextEndMs - nowMs
}

/** Returns true if two records differ at most in their creation time, TTL and signature. */
function saysTheSame(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false
  const end = a.length - SIGNATURE_BYTES
  for (let at = 0; at < end; at = at === TIMES_AT - 1 ? TIMES_END : at + 1) if (a[at] !== b[at]) return false
  return true
}

function compareBytes(a: Uint8Array, b: Uint8Array): number {
  return a.length === b.length ? compareKeys(a, b) : a.length - b.length
}
