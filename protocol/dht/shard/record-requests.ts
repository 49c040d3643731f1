// Executes the requests that read and write a DHT shard's records. A key holds one record of each
// kind, each in its own *slot*.
//
// A shard is created when its *parent* splits, and the parent still holds the rows from before
// that. The *view* shows both sets of rows, and a row of ours hides the parent's.

import { equalBytes } from '../../core/base/bytes.ts'
import { isAddressTag, regionOfAddressTag } from '../address-tag.ts'
import { DHT_CLOSEST_MAX } from '../limits.ts'
import { type ClosestEntry, refusal, type ShardAnswer, type ShardRequest } from '../types.ts'
import { ANONYMOUS_OWNER, chargedRecordBytes, type Quota } from './quota.ts'
import { compareRows, toRecordRow } from './replacement.ts'
import { SHARD_FULL_RETRY_MS, type ShardContext } from './request-context.ts'
import type { RecordRow } from './types.ts'

export function findClosest(
  { view, prefix }: ShardContext,
  request: ShardRequest & { readonly kind: 'closest' },
): ShardAnswer {
  const { records } = view.find({ kind: 'nearest', target: request.target, prefix })
  const limit = Math.min(request.limit, DHT_CLOSEST_MAX)

  return { kind: 'closest', records: records.slice(0, limit).map(toClosestEntry) }
}

/** If the row is charged to a client's address, that also tells us its region. */
function toClosestEntry({ key, bytes, owner }: RecordRow): ClosestEntry {
  return isAddressTag(owner) ? { key, bytes, region: regionOfAddressTag(owner) } : { key, bytes }
}

export function getRecord(
  { view }: ShardContext,
  request: ShardRequest & { readonly kind: 'get' },
): ShardAnswer {
  const row = view.firstLiveRecord(request)
  return row === undefined
    ? { kind: 'nothing' }
    : { kind: 'record', bytes: row.bytes, expiresAtMs: row.expiresAtMs }
}

export function putRecord(
  context: ShardContext,
  { record, owner: sender, addressTag }: ShardRequest & { readonly kind: 'put' },
): ShardAnswer {
  const { quota, view, nowMs } = context

  // A row's `owner` is whoever pays for it: the sender, or for some records its IP address.
  const owner = addressTag ?? sender ?? ANONYMOUS_OWNER
  const newRow = toRecordRow(record, owner, nowMs)
  if (newRow.expiresAtMs <= nowMs) {
    return refusal('expired')
  }

  const visibleRow = view.visibleRecordForPut(newRow.slot, newRow.key)
  if (visibleRow !== undefined) {
    const verdict = compareRows(newRow, visibleRow, nowMs)
    if (verdict === 'stale') {
      return refusal('stale')
    }

    if (verdict === 'unchanged') {
      return { kind: 'stored', expiresAtMs: visibleRow.expiresAtMs, isNew: false }
    }
  }

  // The visible row may be the parent's. Only a row of our own, even an expired one, is overwritten
  // and frees its space.
  const ownRow = view.ownRecord(newRow.slot, newRow.key)
  if (ownRow === undefined && context.isFull) {
    return refusal('busy', SHARD_FULL_RETRY_MS)
  }

  if (!fitsQuota(quota, newRow, ownRow)) {
    return refusal('over-quota')
  }

  if (ownRow !== undefined) {
    quota.refundRecord(ownRow)
  }

  quota.chargeRecord(newRow)

  // Even after it has expired, the row must stay to hide any older record in the parent.
  const hidesParentUntilMs = view.hidesParentRecordUntilMs(newRow.slot, newRow.key)
  const deleteAtMs = Math.max(newRow.expiresAtMs, hidesParentUntilMs)
  view.putRecord({ ...newRow, deleteAtMs })

  return { kind: 'stored', expiresAtMs: newRow.expiresAtMs, isNew: true }
}

/** Replacing a row of the same owner costs only the difference in size. */
function fitsQuota(quota: Quota, newRow: RecordRow, replaced: RecordRow | undefined): boolean {
  const newBytes = chargedRecordBytes(newRow)
  if (replaced !== undefined && equalBytes(replaced.owner, newRow.owner)) {
    const addedBytes = newBytes - chargedRecordBytes(replaced)
    return quota.canGrow(newRow.owner, { records: 0, bytes: addedBytes })
  }

  return quota.canGrow(newRow.owner, { records: 1, bytes: newBytes })
}
