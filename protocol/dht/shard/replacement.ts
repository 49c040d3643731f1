// Decides whether a record that is written to a DHT shard replaces the one stored under its key.
//
// Writing a row costs a thousand times as much as reading one, and peers refresh their records
// constantly. A refresh is therefore skipped while the stored record still has enough lifetime
// left.
//
// A *value* is immutable. Every other record has a sequence number, and the higher one wins. An
// *IPNS* record is a name in the format of IPFS. Each kind of record is stored in its own *slot*.

import { NO_BYTES, SECOND_MS } from '../../core/base/units.ts'
import { compareBytes } from '../key-space.ts'
import { DHT_TTL_MS_MAX } from '../limits.ts'
import { SIGNATURE_BYTES } from '../records/layout.ts'
import type { StoredRecord } from '../types.ts'
import { recordExpiryMs } from '../types.ts'
import type { RecordRow } from './types.ts'

// The byte range of the creation time and TTL in a signed record (see records/signed-record.ts).
const TIMES_START = 16
const TIMES_END = 28

/**
 * Returns the row of a new record, which may be deleted as soon as it expires. The caller postpones
 * `deleteAtMs` if the row has to hide an older record in the parent shard.
 */
export function toRecordRow(record: StoredRecord, owner: Uint8Array, nowMs: number): RecordRow {
  const expiresAtMs = cappedExpiryMs(record, nowMs)
  const isValue = record.kind === 'value'
  return {
    slot: record.kind,
    key: record.key,
    owner,
    sequence: isValue ? 0n : record.sequence,
    digest: isValue ? NO_BYTES : record.digest,
    expiresAtMs,
    deleteAtMs: expiresAtMs,
    bytes: record.bytes,
  }
}

function cappedExpiryMs(record: StoredRecord, nowMs: number): number {
  switch (record.kind) {
    case 'value':
      return nowMs + Math.min(record.ttlSeconds * SECOND_MS, DHT_TTL_MS_MAX.value)
    case 'ipns':
      // IPNS records share the limit of our own names.
      return Math.min(record.expiresAtMs, nowMs + DHT_TTL_MS_MAX.name)
    case 'name':
    case 'announcement':
      return Math.min(recordExpiryMs(record), nowMs + DHT_TTL_MS_MAX[record.kind])
  }
}

/**
 * `unchanged` means that the stored record has the same content and enough lifetime left, so
 * nothing needs to be written.
 */
type WriteVerdict = 'write' | 'unchanged' | 'stale'

/** Compares a new row with the stored one. The stored row must not have expired. */
export function compareRows(incoming: RecordRow, existing: RecordRow, nowMs: number): WriteVerdict {
  if (incoming.sequence !== existing.sequence) {
    return incoming.sequence > existing.sequence ? 'write' : 'stale'
  }

  if (incoming.slot === 'ipns') {
    return compareIpnsRows(incoming, existing, nowMs)
  }

  // A value's key is its hash, so its content is always the same.
  const isRefresh = incoming.slot === 'value' || hasSameContent(incoming.bytes, existing.bytes)
  return isRefresh
    ? judgeRefresh(incoming, existing, nowMs)
    : preferGreaterDigest(incoming, existing)
}

/**
 * IPNS refreshes a record by signing it again with a later expiry, so the later expiry wins. The
 * very same record is no refresh, even if our cap on its lifetime would now be later.
 */
function compareIpnsRows(incoming: RecordRow, existing: RecordRow, nowMs: number): WriteVerdict {
  const isSameRecord = compareBytes(incoming.digest, existing.digest) === 0
  if (isSameRecord || incoming.expiresAtMs === existing.expiresAtMs) {
    return preferGreaterDigest(incoming, existing)
  }

  const expiresLater = incoming.expiresAtMs > existing.expiresAtMs
  return expiresLater ? judgeRefresh(incoming, existing, nowMs) : 'stale'
}

function judgeRefresh(incoming: RecordRow, existing: RecordRow, nowMs: number): WriteVerdict {
  return isWorthWriting(incoming.expiresAtMs, existing.expiresAtMs, nowMs) ? 'write' : 'unchanged'
}

/** Breaks a tie between two records in the same way as every other node does. */
function preferGreaterDigest(incoming: RecordRow, existing: RecordRow): WriteVerdict {
  const order = compareBytes(incoming.digest, existing.digest)
  if (order === 0) {
    return 'unchanged'
  }

  return order > 0 ? 'write' : 'stale'
}

/**
 * Returns true if a refresh extends the record, and the stored record has at most a quarter of the
 * new lifetime left.
 */
export function isWorthWriting(
  incomingExpiryMs: number,
  existingExpiryMs: number,
  nowMs: number,
): boolean {
  const remainingMs = existingExpiryMs - nowMs
  const newLifetimeMs = incomingExpiryMs - nowMs
  return incomingExpiryMs > existingExpiryMs && remainingMs * 4 <= newLifetimeMs
}

/** Returns true if two records differ at most in their creation time, TTL and signature. */
function hasSameContent(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) {
    return false
  }

  const end = a.length - SIGNATURE_BYTES
  for (let index = 0; index < end; index++) {
    const isTimeField = index >= TIMES_START && index < TIMES_END
    if (!isTimeField && a[index] !== b[index]) {
      return false
    }
  }

  return true
}
