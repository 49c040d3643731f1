// Executes a single request on a DHT shard, the Durable Object that stores one range of keys, and
// writes the resulting rows. The shard's machine (machine.ts) calls `executeRequest` once it has
// fetched everything that the request needs from the shard's parent.
//
// A shard is created when its *parent* splits, and the parent still holds the rows from before
// that. The *view* shows both sets of rows, and a row of ours hides the parent's.
//
// `get`, `put` and `closest` work on records. A key holds one record of each kind, each in its own
// *slot*. `provide` and `providers` work on the lists of peers that serve a key's content.

import { equalBytes } from '../../core/base/bytes.ts'
import { isAddressTag, regionOfAddressTag } from '../address-tag.ts'
import { hasPrefix, keyText, rootPrefix } from '../key-space.ts'
import { DHT_CLOSEST_MAX, DHT_TTL_MS_MAX } from '../limits.ts'
import type { ProviderSelection } from '../provider-selection.ts'
import { createRedirect } from '../shard-tree.ts'
import type {
  ClosestEntry,
  ProvidedKey,
  ProviderEntry,
  ProviderListHead,
  ShardAnswer,
  ShardRequest,
} from '../types.ts'
import { recordExpiryMs, refusal } from '../types.ts'
import { chargedProviderBytes, chargedRecordBytes, type Quota } from './quota.ts'
import type { RecordView } from './record-view.ts'
import { compareRows, isWorthWriting, toRecordRow } from './replacement.ts'
import type { ProviderRow, RecordRow, ShardStore } from './types.ts'

/** The retry delay for writes to a full shard that cannot split. */
export const SHARD_FULL_RETRY_MS = 60_000
/**
 * Maximum number of providers stored per key. No client tries to contact that many. When the list
 * is full, adding a provider evicts an existing one.
 */
export const SHARD_PROVIDERS_MAX = 64

export interface ShardContext {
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
      return get(context, request)

    case 'put':
      return put(context, request)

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

function get(
  { view }: ShardContext,
  request: ShardRequest & { readonly kind: 'get' },
): ShardAnswer {
  const row = view.firstLiveRecord(request)
  return row === undefined
    ? { kind: 'nothing' }
    : { kind: 'record', bytes: row.bytes, expiresAtMs: row.expiresAtMs }
}

function put(
  context: ShardContext,
  { record, owner, addressTag }: ShardRequest & { readonly kind: 'put' },
): ShardAnswer {
  const { quota, view, nowMs } = context

  // A row's `owner` is whoever pays for it: the sender, or for some records its IP address.
  const chargedTo = addressTag ?? owner
  const newRow = toRecordRow(record, chargedTo, nowMs)
  if (newRow.expiresAtMs <= nowMs) {
    return refusal('expired')
  }

  const visibleRow = view.recordForPut(newRow.slot, newRow.key)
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
  const ownRow = view.localRecord(newRow.slot, newRow.key)
  if (ownRow === undefined && context.isFull) {
    return refusal('busy', SHARD_FULL_RETRY_MS)
  }

  if (!fitsQuota(quota, newRow, ownRow)) {
    return refusal('over-quota')
  }

  if (ownRow !== undefined) {
    quota.addUsage(ownRow.owner, -1, -chargedRecordBytes(ownRow))
  }

  quota.addUsage(newRow.owner, 1, chargedRecordBytes(newRow))

  // Even after it has expired, the row must stay to hide any older record in the parent.
  const hidesParentUntilMs = view.minRecordDeleteAtMs(newRow.slot, newRow.key)
  const deleteAtMs = Math.max(newRow.expiresAtMs, hidesParentUntilMs)
  view.putRecord({ ...newRow, deleteAtMs })

  return { kind: 'stored', expiresAtMs: newRow.expiresAtMs, isNew: true }
}

/** Replacing a row of the same owner costs only the difference in size. */
function fitsQuota(
  quota: Quota,
  newRow: ReturnType<typeof toRecordRow>,
  replaced: RecordRow | undefined,
): boolean {
  const newBytes = chargedRecordBytes(newRow)
  if (replaced !== undefined && equalBytes(replaced.owner, newRow.owner)) {
    return quota.canStore(newRow.owner, 0, newBytes - chargedRecordBytes(replaced))
  }

  return quota.canStore(newRow.owner, 1, newBytes)
}

// ---- providers ----------------------------------------------------------------------------------
//
// A *provider* is a peer that has signed a list of the keys whose content it serves. The *head* is
// the signed part of that list. It is stored once, and the row of each key holds the head's id.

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
    const headId = keyText(provider.head)
    let headIndex = headIndexes.get(headId)

    if (headIndex === undefined) {
      const headRow = found.heads.find(({ id }) => keyText(id) === headId)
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

  const { planned, accepted, earliestExpiryMs } = planProvide(context, request, expiresAtMs)
  if (accepted === 0) {
    return refusal('stale')
  }

  if (planned.length === 0) {
    return { kind: 'stored', expiresAtMs: earliestExpiryMs, isNew: false, accepted }
  }

  const { rows, bytes } = measureGrowth(context.quota, head, planned)
  if (context.isFull && rows > 0) {
    return refusal('busy', SHARD_FULL_RETRY_MS)
  }

  if (!context.quota.canStore(head.peer, rows, bytes)) {
    return refusal('over-quota')
  }

  writeProviders(context, head, planned)
  return { kind: 'stored', expiresAtMs: earliestExpiryMs, isNew: true, accepted }
}

interface ProvidePlan {
  readonly planned: readonly PlannedWrite[]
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
  const planned: PlannedWrite[] = []
  let accepted = 0
  let earliestExpiryMs = Number.POSITIVE_INFINITY

  for (const provided of distinctKeys(keys)) {
    const existing = context.view.provider(provided.key, head.peer)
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
      planned.push(planWrite(context, head, provided, expiresAtMs))
    }
  }

  return { planned, accepted, earliestExpiryMs }
}

/** Works out the row for one key and what it displaces, without writing anything yet. */
function planWrite(
  { store, view, selection, nowMs }: ShardContext,
  head: ProviderListHead,
  { key, index, path }: ProvidedKey,
  expiresAtMs: number,
): PlannedWrite {
  const replaced = view.localProvider(key, head.peer)
  let evicted: ProviderRow | undefined

  if (replaced === undefined) {
    const others = store.providers(key)
    if (others.length >= SHARD_PROVIDERS_MAX) {
      // The key has no room for another provider. We evict one, preferably one that has expired.
      const byPeer = new Map(others.map((row) => [keyText(row.peer), row]))
      evicted = byPeer.get(selection.chooseEviction(byPeer, nowMs))
    }
  }

  const { peer, id, region, createdMs } = head
  const deleteAtMs = Math.max(expiresAtMs, view.minProviderDeleteAtMs(key, peer))
  return {
    row: { key, peer, head: id, index, path, region, createdMs, expiresAtMs, deleteAtMs },
    replaced,
    evicted,
  }
}

/** Returns how many rows and bytes the planned writes would add to the provider's usage. */
function measureGrowth(quota: Quota, head: ProviderListHead, planned: readonly PlannedWrite[]) {
  let rows = 0
  let bytes = quota.hasHead(head.id) ? 0 : chargedRecordBytes(head)

  for (const { row, replaced } of planned) {
    if (replaced === undefined) {
      rows++
      bytes += chargedProviderBytes(row)
    } else {
      bytes += chargedProviderBytes(row) - chargedProviderBytes(replaced)
    }
  }

  return { rows, bytes }
}

function writeProviders(
  { view, quota }: ShardContext,
  head: ProviderListHead,
  planned: readonly PlannedWrite[],
): void {
  quota.chargeHead({ id: head.id, peer: head.peer, bytes: head.bytes }, planned.length)

  for (const { row, replaced, evicted } of planned) {
    for (const removed of [replaced, evicted]) {
      if (removed === undefined) {
        continue
      }

      quota.addUsage(removed.peer, -1, -chargedProviderBytes(removed))
      quota.releaseHead(removed.head, 1)
    }

    if (evicted !== undefined) {
      view.removeProvider(evicted)
    }

    quota.addUsage(row.peer, 1, chargedProviderBytes(row))
    view.putProvider(row)
  }
}

function distinctKeys(keys: readonly ProvidedKey[]): Iterable<ProvidedKey> {
  return new Map(keys.map((provided) => [keyText(provided.key), provided])).values()
}
