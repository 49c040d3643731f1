// Executes a single request on a shard, and writes the resulting rows. The shard's machine calls
// `executeRequest` once it has fetched everything that the request needs from the parent.
//
// Writing a row costs a thousand times as much as reading one, and peers refresh their records
// constantly. A refresh is therefore skipped while the stored record still has enough lifetime
// left.

import { equalBytes } from '../../core/base/formats/bytes.ts'
import { toMapKey } from '../../core/base/formats/encoding.ts'
import { NO_BYTES, SECOND_MS } from '../../core/base/units.ts'
import { compareBytes, hasPrefix, rootPrefix } from '../key-space.ts'
import { DHT_CLOSEST_MAX, DHT_TTL_MS_MAX } from '../limits.ts'
import type { ProviderSelection } from '../provider-selection.ts'
import { SIGNATURE_BYTES } from '../records/layout.ts'
import { createRedirect } from '../shard-tree.ts'
import {
  type ClosestEntry,
  type Key,
  type ProvidedKey,
  type ProviderEntry,
  type ProviderListHead,
  recordExpiryMs,
  refusal,
  type ShardAnswer,
  type ShardRequest,
  type StoredRecord,
} from '../types.ts'
import {
  ANONYMOUS_OWNER,
  chargedProviderBytes,
  chargedRecordBytes,
  isAddressTag,
  type Quota,
  regionOfAddressTag,
} from './quota.ts'
import type { RecordView } from './record-view.ts'
import type { ProviderRow, RecordRow, ShardStore, ShardUsage } from './types.ts'

/** The retry delay for writes to a full shard that cannot split. */
export const SHARD_FULL_RETRY_MS = 60_000

interface ShardContext {
  readonly store: ShardStore
  readonly quota: Quota
  readonly view: RecordView
  readonly selection: ProviderSelection
  readonly prefix: string
  /** The shard is too large, and cannot split further. */
  readonly isFull: boolean
  readonly nowMs: number
}

export function executeRequest(context: ShardContext, request: ShardRequest): ShardAnswer {
  const redirect = redirectIfMisplaced(context.prefix, request)
  if (redirect !== undefined) {
    return redirect
  }

  switch (request.kind) {
    case 'get':
      return getRecord(context, request)

    case 'put':
      return putRecord(context, request)

    case 'provide':
      return provide(context, request)

    case 'providers':
      return findProviders(context, request)

    case 'closest':
      return findClosest(context, request)
  }
}

/**
 * If a key in the request does not belong to this shard, returns a redirect to the key's root, the
 * shard that held the key before any split.
 */
function redirectIfMisplaced(prefix: string, request: ShardRequest): ShardAnswer | undefined {
  for (const key of requestKeys(request)) {
    if (hasPrefix(prefix, key)) {
      continue
    }

    // We know of no splits under that root. If there are any, the root redirects the caller again.
    return createRedirect(rootPrefix(key), new Set())
  }

  return undefined
}

function* requestKeys(request: ShardRequest): Iterable<Uint8Array> {
  if (request.kind === 'put') {
    yield request.record.key
  } else if (request.kind === 'get' || request.kind === 'providers') {
    yield request.key
  } else if (request.kind === 'provide') {
    for (const { key } of request.keys) {
      yield key
    }
  }
}

// ---- records ------------------------------------------------------------------------------------

function findClosest(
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

function getRecord(
  { view }: ShardContext,
  request: ShardRequest & { readonly kind: 'get' },
): ShardAnswer {
  const row = view.firstLiveRecord(request)
  return row === undefined
    ? { kind: 'nothing' }
    : { kind: 'record', bytes: row.bytes, expiresAtMs: row.expiresAtMs }
}

function putRecord(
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

// ---- whether a record replaces the stored one ---------------------------------------------------

// The byte range of the creation time and TTL in a signed record (see records/signed-record.ts).
const TIMES_START = 16
const TIMES_END = 28

/**
 * Returns the row of a new record, which may be deleted as soon as it expires. The caller postpones
 * `deleteAtMs` if the row has to hide an older record in the parent shard.
 */
function toRecordRow(record: StoredRecord, owner: Uint8Array, nowMs: number): RecordRow {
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
function compareRows(incoming: RecordRow, existing: RecordRow, nowMs: number): WriteVerdict {
  if (incoming.sequence !== existing.sequence) {
    return incoming.sequence > existing.sequence ? 'write' : 'stale'
  }

  if (incoming.slot === 'ipns') {
    return compareIpnsRows(incoming, existing, nowMs)
  }

  if (incoming.slot === 'value') {
    return compareValueRows(incoming, existing, nowMs)
  }

  return hasSameContent(incoming.bytes, existing.bytes)
    ? judgeRefresh(incoming, existing, nowMs)
    : preferGreaterDigest(incoming, existing)
}

/** A put that would add less than this share of its lifetime, such as a retry, writes nothing. */
const VALUE_EXTENSION_SHARE_MIN = 0.01

/**
 * A value's key is its hash, so only its expiry can differ. No client renews a value by itself, so
 * we cannot count on a later refresh, as we do for other records.
 */
function compareValueRows(incoming: RecordRow, existing: RecordRow, nowMs: number): WriteVerdict {
  const extensionMs = incoming.expiresAtMs - existing.expiresAtMs
  const lifetimeMs = incoming.expiresAtMs - nowMs
  return extensionMs >= lifetimeMs * VALUE_EXTENSION_SHARE_MIN ? 'write' : 'unchanged'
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
function isWorthWriting(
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

// ---- providers ----------------------------------------------------------------------------------

/**
 * Maximum number of providers stored per key. No client tries to contact that many. When the list
 * is full, adding a provider evicts an existing one.
 */
export const SHARD_PROVIDERS_MAX = 64

function findProviders(
  { view, selection }: ShardContext,
  request: ShardRequest & { readonly kind: 'providers' },
): ShardAnswer {
  const found = view.find({ kind: 'providers', key: request.key })
  const limit = Math.min(request.limit, SHARD_PROVIDERS_MAX)
  const chosen = selection.sample(found.providers, limit, request.near)

  // Each head is sent only once, and the entries refer to it by its position in `encodedHeads`.
  const encodedHeads: Uint8Array[] = []
  const headIndexes = new Map<string, number>()
  const entries: ProviderEntry[] = []

  for (const provider of chosen) {
    const headId = toMapKey(provider.head)
    let headIndex = headIndexes.get(headId)

    if (headIndex === undefined) {
      const headRow = found.heads.find(({ id }) => toMapKey(id) === headId)
      if (headRow === undefined) {
        continue
      }

      headIndex = encodedHeads.length
      encodedHeads.push(headRow.bytes)
      headIndexes.set(headId, headIndex)
    }

    // `index` and `path` are the Merkle proof that the key is in the provider's signed list.
    const { peer, index, path, expiresAtMs } = provider
    entries.push({ peer, headIndex, index, path, expiresAtMs })
  }

  return { kind: 'providers', heads: encodedHeads, providers: entries }
}

interface PlannedWrite {
  readonly row: ProviderRow
  /** The shard's existing row for the same peer, even if it has expired. */
  readonly replaced: ProviderRow | undefined
  /** The provider to evict in order to make room. */
  readonly evicted: ProviderRow | undefined
}

/** Records that a peer provides the given keys. */
function provide(
  context: ShardContext,
  request: ShardRequest & { readonly kind: 'provide' },
): ShardAnswer {
  const { head } = request
  const expiresAtMs = Math.min(recordExpiryMs(head), context.nowMs + DHT_TTL_MS_MAX.provided)
  if (expiresAtMs <= context.nowMs) {
    return refusal('expired')
  }

  const { writes, accepted, earliestExpiryMs } = planProvide(context, request, expiresAtMs)
  if (accepted === 0) {
    return refusal('stale')
  }

  if (writes.length === 0) {
    return { kind: 'stored', expiresAtMs: earliestExpiryMs, isNew: false, accepted }
  }

  const growth = measureGrowth(context.quota, head, writes)
  if (context.isFull && growth.records > 0) {
    return refusal('busy', SHARD_FULL_RETRY_MS)
  }

  if (!context.quota.canGrow(head.peer, growth)) {
    return refusal('over-quota')
  }

  writeProviders(context, head, writes)
  return { kind: 'stored', expiresAtMs: earliestExpiryMs, isNew: true, accepted }
}

interface ProvidePlan {
  readonly writes: readonly PlannedWrite[]
  /** How many keys are accepted, including those that need no write. */
  readonly accepted: number
  /** When the first of the accepted keys will expire. */
  readonly earliestExpiryMs: number
}

/** Decides for each key whether to ignore it, keep its existing row, or write a new one. */
function planProvide(
  context: ShardContext,
  { head, keys }: ShardRequest & { readonly kind: 'provide' },
  expiresAtMs: number,
): ProvidePlan {
  const writes: PlannedWrite[] = []
  let accepted = 0
  let earliestExpiryMs = Number.POSITIVE_INFINITY

  for (const provided of distinctKeys(keys)) {
    const existing = context.view.visibleProvider(provided.key, head.peer)
    const hasNewerList = existing !== undefined && existing.createdMs > head.createdMs
    if (hasNewerList) {
      continue
    }

    accepted++

    // An early refresh is accepted without being written, because writes are expensive.
    const hasEnoughLifetime =
      existing !== undefined && !isWorthWriting(expiresAtMs, existing.expiresAtMs, context.nowMs)
    if (hasEnoughLifetime) {
      earliestExpiryMs = Math.min(earliestExpiryMs, existing.expiresAtMs)
    } else {
      earliestExpiryMs = Math.min(earliestExpiryMs, expiresAtMs)
      writes.push(planWrite(context, head, provided, expiresAtMs))
    }
  }

  return { writes, accepted, earliestExpiryMs }
}

/** Works out the row for one key and what it displaces, without writing anything yet. */
function planWrite(
  context: ShardContext,
  head: ProviderListHead,
  { key, index, path }: ProvidedKey,
  expiresAtMs: number,
): PlannedWrite {
  const { view } = context
  const replaced = view.ownProvider(key, head.peer)
  const evicted = replaced === undefined ? chooseEvictionIfFull(context, key) : undefined

  const { peer, id, region, createdMs } = head
  const deleteAtMs = Math.max(expiresAtMs, view.hidesParentProviderUntilMs(key, peer))
  return {
    row: { key, peer, head: id, index, path, region, createdMs, expiresAtMs, deleteAtMs },
    replaced,
    evicted,
  }
}

/** If the key has no room for another provider, returns the one that has to go. */
function chooseEvictionIfFull(
  { store, selection, nowMs }: ShardContext,
  key: Key,
): ProviderRow | undefined {
  const providers = store.providers(key)
  if (providers.length < SHARD_PROVIDERS_MAX) {
    return undefined
  }

  const byPeer = new Map(providers.map((row) => [toMapKey(row.peer), row]))
  return byPeer.get(selection.chooseEviction(byPeer, nowMs))
}

/** Returns how many rows and bytes the planned writes would add to the provider's usage. */
function measureGrowth(
  quota: Quota,
  head: ProviderListHead,
  writes: readonly PlannedWrite[],
): ShardUsage {
  let rows = 0
  let bytes = quota.hasHead(head.id) ? 0 : chargedRecordBytes(head)

  for (const { row, replaced } of writes) {
    if (replaced === undefined) {
      rows++
      bytes += chargedProviderBytes(row)
    } else {
      bytes += chargedProviderBytes(row) - chargedProviderBytes(replaced)
    }
  }

  return { records: rows, bytes }
}

function writeProviders(
  { view, quota }: ShardContext,
  head: ProviderListHead,
  writes: readonly PlannedWrite[],
): void {
  quota.addHeadReferences({ id: head.id, peer: head.peer, bytes: head.bytes }, writes.length)

  for (const { row, replaced, evicted } of writes) {
    if (replaced !== undefined) {
      quota.refundProvider(replaced)
    }

    if (evicted !== undefined) {
      quota.refundProvider(evicted)
      view.removeProvider(evicted)
    }

    quota.chargeProvider(row)
    view.putProvider(row)
  }
}

function distinctKeys(keys: readonly ProvidedKey[]): Iterable<ProvidedKey> {
  return new Map(keys.map((provided) => [toMapKey(provided.key), provided])).values()
}
