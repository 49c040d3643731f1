// Executes a single request on a leaf shard and writes the resulting rows. By this point, the view
// already holds everything that is needed from the parent.

import { equalBytes } from '../../core/base/bytes.ts'
import { NO_BYTES, SECOND_MS } from '../../core/base/units.ts'
import { isSource, regionOfSource } from '../client-source.ts'
import { compareBytes, hasPrefix, keyText, rootOf } from '../key-space.ts'
import { DHT_CLOSEST_MAX, DHT_TTL_MS_MAX } from '../limits.ts'
import type { ProviderSelection } from '../provider-selection.ts'
import { SIGNATURE_BYTES } from '../records/layout.ts'
import type {
  ClosestEntry,
  ProvidedHead,
  ProvidedKey,
  ShardAnswer,
  ShardRequest,
  StoredRecord,
} from '../types.ts'
import { expiryOf, refusal } from '../types.ts'
import { bytesOfProvider, bytesOfRecord, type Quota } from './quota.ts'
import type { View } from './record-view.ts'
import type { ProviderRow, RecordRow, ShardStore } from './types.ts'

// ---- replacing and refreshing records
//
// Writing a row costs a thousand times as much as reading one, and peers refresh their records
// constantly. A refresh is therefore skipped while the stored record still has enough lifetime
// left.

// The byte range of the creation time and TTL in a signed record (see records/signed-record.ts).
const TIMES_AT = 16
const TIMES_END = 28

/** Returns the row of a new record. The caller may set a later `endsAtMs`. */
function rowOf(record: StoredRecord, owner: Uint8Array | undefined, nowMs: number): RecordRow {
  const expiresAtMs = endOf(record, nowMs)
  const isValue = record.kind === 'value'
  return {
    slot: record.kind,
    key: record.key,
    owner: owner ?? NO_BYTES,
    sequence: isValue ? 0n : record.sequence,
    digest: isValue ? NO_BYTES : record.digest,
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
      return Math.min(expiryOf(record), nowMs + DHT_TTL_MS_MAX[record.kind])
  }
}

/**
 * `leave` means that the stored record has the same content and enough lifetime left, so nothing
 * needs to be written.
 */
type WriteVerdict = 'write' | 'leave' | 'stale'

/** Compares a new row with the stored one. The stored row must not have expired. */
function compare(next: RecordRow, existing: RecordRow, nowMs: number): WriteVerdict {
  if (next.sequence !== existing.sequence) {
    return next.sequence > existing.sequence ? 'write' : 'stale'
  }

  const order = compareBytes(next.digest, existing.digest)
  if (
    next.slot === 'value' ||
    (next.slot !== 'ipns' && hasSameContent(next.bytes, existing.bytes))
  ) {
    return isWorthWriting(next.expiresAtMs, existing.expiresAtMs, nowMs) ? 'write' : 'leave'
  }

  if (order === 0) {
    return 'leave'
  }

  // IPNS republishes a record with the same sequence number and a later expiry.
  if (next.slot === 'ipns' && next.expiresAtMs > existing.expiresAtMs) {
    return isWorthWriting(next.expiresAtMs, existing.expiresAtMs, nowMs) ? 'write' : 'leave'
  }

  if (next.slot === 'ipns' && next.expiresAtMs < existing.expiresAtMs) {
    return 'stale'
  }

  return order > 0 ? 'write' : 'stale'
}

/**
 * Returns true if a refresh extends the record, and the stored record has at most a quarter of the
 * new lifetime left.
 */
function isWorthWriting(nextEndMs: number, existingEndMs: number, nowMs: number): boolean {
  return nextEndMs > existingEndMs && (existingEndMs - nowMs) * 4 <= nextEndMs - nowMs
}

/** Returns true if two records differ at most in their creation time, TTL and signature. */
function hasSameContent(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) {
    return false
  }

  const end = a.length - SIGNATURE_BYTES
  for (let at = 0; at < end; at = at === TIMES_AT - 1 ? TIMES_END : at + 1) {
    if (a[at] !== b[at]) {
      return false
    }
  }

  return true
}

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
  readonly view: View
  readonly selection: ProviderSelection
  readonly prefix: string
  /** The shard is too large, and cannot split further. */
  readonly isFull: boolean
  readonly nowMs: number
}

export function decide(context: ShardContext, request: ShardRequest): ShardAnswer {
  const elsewhere = misplaced(context.prefix, request)
  if (elsewhere !== undefined) {
    return elsewhere
  }

  switch (request.kind) {
    case 'get':
      return get(context, request)

    case 'put':
      return put(context, request)

    case 'provide':
      return provide(context, request)

    case 'providers':
      return providers(context, request)

    case 'closest': {
      const { records } = context.view.find({
        kind: 'nearest',
        target: request.target,
        prefix: context.prefix,
      })

      const limit = Math.min(request.limit, DHT_CLOSEST_MAX)
      return { kind: 'closest', records: records.slice(0, limit).map(closestEntry) }
    }
  }
}

function closestEntry({ key, bytes, owner }: RecordRow): ClosestEntry {
  return isSource(owner) ? { key, bytes, region: regionOfSource(owner) } : { key, bytes }
}

/**
 * Returns a redirect to the key's root shard if any key in the request does not belong to this
 * shard.
 */
function misplaced(prefix: string, request: ShardRequest): ShardAnswer | undefined {
  for (const key of keysOf(request)) {
    if (hasPrefix(prefix, key)) {
      continue
    }

    const root = rootOf(key)
    return { kind: 'moved', prefix: root, version: 0, leaves: [root] }
  }

  return undefined
}

function* keysOf(request: ShardRequest): Iterable<Uint8Array> {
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

function get(
  { view }: ShardContext,
  request: ShardRequest & { readonly kind: 'get' },
): ShardAnswer {
  const row = view.first(request)
  return row === undefined
    ? { kind: 'nothing' }
    : { kind: 'record', bytes: row.bytes, expiresAtMs: row.expiresAtMs }
}

function put(
  context: ShardContext,
  { record, owner, source }: ShardRequest & { readonly kind: 'put' },
): ShardAnswer {
  const { quota, view, nowMs } = context
  const next = rowOf(record, source ?? owner, nowMs)
  if (next.expiresAtMs <= nowMs) {
    return refusal('expired')
  }

  const existing = view.recordToReplace(next.slot, next.key)
  const verdict = existing === undefined ? 'write' : compare(next, existing, nowMs)
  if (verdict === 'stale') {
    return refusal('stale')
  }

  if (verdict === 'leave' && existing !== undefined) {
    return { kind: 'stored', expiresAtMs: existing.expiresAtMs, isNew: false }
  }

  const before = view.ownRecord(next.slot, next.key)
  if (before === undefined && context.isFull) {
    return refusal('busy', SHARD_FULL_RETRY_MS)
  }

  const isSameOwner = before !== undefined && equalBytes(before.owner, next.owner)
  const more =
    bytesOfRecord(next) - (isSameOwner && before !== undefined ? bytesOfRecord(before) : 0)
  if (!quota.canStore(next.owner, isSameOwner ? 0 : 1, more)) {
    return refusal('over-quota')
  }

  if (before !== undefined) {
    quota.note(before.owner, -1, -bytesOfRecord(before))
  }

  quota.note(next.owner, 1, bytesOfRecord(next))
  const endsAtMs = Math.max(next.expiresAtMs, view.recordHidesUntilMs(next.slot, next.key))
  view.putRecord({ ...next, endsAtMs })

  return { kind: 'stored', expiresAtMs: next.expiresAtMs, isNew: true }
}

function providers(
  { view, selection }: ShardContext,
  request: ShardRequest & { readonly kind: 'providers' },
): ShardAnswer {
  const found = view.find({ kind: 'providers', key: request.key })
  const chosen = selection.sample(
    found.providers,
    Math.min(request.limit, SHARD_PROVIDERS_MAX),
    request.near,
  )

  const heads: Uint8Array[] = []
  const headIndexes = new Map<string, number>()
  const entries = chosen.flatMap((row) => {
    const id = keyText(row.head)
    let head = headIndexes.get(id)
    if (head === undefined) {
      const bytes = found.heads.find((each) => keyText(each.id) === id)?.bytes
      if (bytes === undefined) {
        return []
      }

      head = heads.push(bytes) - 1
      headIndexes.set(id, head)
    }

    const { peer, index, path, expiresAtMs } = row
    return [{ peer, head, index, path, expiresAtMs }]
  })

  return { kind: 'providers', heads, providers: entries }
}

interface Planned {
  readonly row: ProviderRow
  /** The shard's existing row for the same peer, even if it has expired. */
  readonly before: ProviderRow | undefined
  /** The provider to evict in order to make room. */
  readonly out: ProviderRow | undefined
}

/**
 * Records that a peer provides the given keys. Each key gets its own row, and the signed head is
 * stored only once.
 */
function provide(
  context: ShardContext,
  request: ShardRequest & { readonly kind: 'provide' },
): ShardAnswer {
  const { head } = request
  const expiresAtMs = Math.min(expiryOf(head), context.nowMs + DHT_TTL_MS_MAX.provided)
  if (expiresAtMs <= context.nowMs) {
    return refusal('expired')
  }

  const planned: Planned[] = []
  let [accepted, firstEndMs] = [0, Number.POSITIVE_INFINITY]

  for (const each of unique(request.keys)) {
    const existing = context.view.provider(each.key, head.peer)
    if (existing !== undefined && existing.createdMs > head.createdMs) {
      continue
    }

    const isFresh =
      existing !== undefined && !isWorthWriting(expiresAtMs, existing.expiresAtMs, context.nowMs)
    if (!isFresh) {
      planned.push(planFor(context, head, each, expiresAtMs))
    }

    accepted++
    firstEndMs = Math.min(firstEndMs, isFresh ? existing.expiresAtMs : expiresAtMs)
  }

  if (accepted === 0) {
    return refusal('stale')
  }

  const rejected = planned.length === 0 ? undefined : write(context, head, planned)
  return (
    rejected ?? { kind: 'stored', expiresAtMs: firstEndMs, isNew: planned.length > 0, accepted }
  )
}

function planFor(
  { store, view, selection, nowMs }: ShardContext,
  head: ProvidedHead,
  { key, index, path }: ProvidedKey,
  expiresAtMs: number,
): Planned {
  const before = view.ownProvider(key, head.peer)
  let out: ProviderRow | undefined

  if (before === undefined) {
    const others = store.providers(key)
    if (others.length >= SHARD_PROVIDERS_MAX) {
      // An expired row is evicted even though it may still be hiding an older row in the parent.
      const byPeer = new Map(others.map((row) => [keyText(row.peer), row]))
      out = byPeer.get(selection.toEvict(byPeer, nowMs))
    }
  }

  const { peer, id, region, createdMs } = head
  const endsAtMs = Math.max(expiresAtMs, view.providerHidesUntilMs(key, peer))
  return {
    row: { key, peer, head: id, index, path, region, createdMs, expiresAtMs, endsAtMs },
    before,
    out,
  }
}

/**
 * Writes all planned rows. If they would exceed a limit, it writes nothing and returns a refusal.
 */
function write(
  { view, quota, isFull }: ShardContext,
  head: ProvidedHead,
  planned: readonly Planned[],
): ShardAnswer | undefined {
  let [records, bytes] = [0, quota.hasHead(head.id) ? 0 : bytesOfRecord(head)]
  for (const { row, before } of planned) {
    if (before === undefined) {
      records++
    }

    bytes += bytesOfProvider(row) - (before === undefined ? 0 : bytesOfProvider(before))
  }

  if (isFull && records > 0) {
    return refusal('busy', SHARD_FULL_RETRY_MS)
  }

  if (!quota.canStore(head.peer, records, bytes)) {
    return refusal('over-quota')
  }

  quota.chargeHead({ id: head.id, peer: head.peer, bytes: head.bytes }, planned.length)

  for (const { row, before, out } of planned) {
    for (const gone of [before, out]) {
      if (gone === undefined) {
        continue
      }

      quota.note(gone.peer, -1, -bytesOfProvider(gone))
      quota.releaseHead(gone.head, 1)
    }

    if (out !== undefined) {
      view.removeProvider(out)
    }

    quota.note(row.peer, 1, bytesOfProvider(row))
    view.putProvider(row)
  }

  return undefined
}

function unique(keys: readonly ProvidedKey[]): Iterable<ProvidedKey> {
  return new Map(keys.map((each) => [keyText(each.key), each])).values()
}
