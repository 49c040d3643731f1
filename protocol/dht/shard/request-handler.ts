// Decides one request to a leaf and writes its rows. The view already has the answers of the parent.

import { equalBytes } from '../../core/base/bytes.ts'
import { isSource, regionOfSource } from '../client-source.ts'
import { DHT_TTL_MS_MAX } from '../limits.ts'
import type { ProviderSelection } from '../provider-selection.ts'
import { isBelow, keyText, rootOf } from '../shard-name.ts'
import type {
  ClosestEntry,
  DhtRefusal,
  ProvidedHead,
  ProvidedKey,
  ShardAnswer,
  ShardRequest,
} from '../types.ts'
import { SHARD_CLOSEST_MAX, SHARD_FULL_RETRY_MS, SHARD_PROVIDERS_MAX } from './limits.ts'
import { bytesOfHead, bytesOfProvider, bytesOfRecord, type Quota } from './quota.ts'
import type { View } from './record-view.ts'
import { compare, isWorthWriting, rowOf } from './row-precedence.ts'
import type { ProviderRow, RecordRow, ShardStore } from './types.ts'

export interface ShardContext {
  readonly store: ShardStore
  readonly books: Quota
  readonly view: View
  readonly selection: ProviderSelection
  readonly prefix: string
  /** The shard is too large, and cannot split further. */
  readonly isFull: boolean
  readonly nowMs: number
}

export function refused(reason: DhtRefusal, retryAfterMs = 0): ShardAnswer {
  return { kind: 'refused', reason, retryAfterMs }
}

export function decide(context: ShardContext, request: ShardRequest): ShardAnswer {
  const elsewhere = misplaced(context.prefix, request)
  if (elsewhere !== undefined) return elsewhere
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
      const limit = Math.min(request.limit, SHARD_CLOSEST_MAX)
      return { kind: 'closest', records: records.slice(0, limit).map(closestEntry) }
    }
  }
}

function closestEntry({ key, bytes, owner }: RecordRow): ClosestEntry {
  return isSource(owner) ? { key, bytes, region: regionOfSource(owner) } : { key, bytes }
}

/** Returns `moved` to the root shard if a key does not belong to this shard. */
function misplaced(prefix: string, request: ShardRequest): ShardAnswer | undefined {
  for (const key of keysOf(request)) {
    if (isBelow(prefix, key)) continue
    const root = rootOf(key)
    return { kind: 'moved', prefix: root, version: 0, leaves: [root] }
  }
  return undefined
}

function* keysOf(request: ShardRequest): Iterable<Uint8Array> {
  if (request.kind === 'put') yield request.record.key
  else if (request.kind === 'get' || request.kind === 'providers') yield request.key
  else if (request.kind === 'provide') for (const { key } of request.keys) yield key
}

function get({ view }: ShardContext, request: ShardRequest & { readonly kind: 'get' }): ShardAnswer {
  const row = view.first(request)
  return row === undefined
    ? { kind: 'nothing' }
    : { kind: 'record', bytes: row.bytes, expiresAtMs: row.expiresAtMs }
}

function put(
  context: ShardContext,
  { record, owner, source }: ShardRequest & { readonly kind: 'put' },
): ShardAnswer {
  const { books, view, nowMs } = context
  const next = rowOf(record, source ?? owner, nowMs)
  if (next.expiresAtMs <= nowMs) return refused('expired')
  const there = view.recordToReplace(next.slot, next.key)
  const verdict = there === undefined ? 'write' : compare(next, there, nowMs)
  if (verdict === 'stale') return refused('stale')
  if (verdict === 'leave' && there !== undefined)
    return { kind: 'stored', expiresAtMs: there.expiresAtMs, isNew: false }
  const before = view.ownRecord(next.slot, next.key)
  if (before === undefined && context.isFull) return refused('busy', SHARD_FULL_RETRY_MS)
  const isSameOwner = before !== undefined && equalBytes(before.owner, next.owner)
  const more = bytesOfRecord(next) - (isSameOwner && before !== undefined ? bytesOfRecord(before) : 0)
  if (!books.canKeep(next.owner, isSameOwner ? 0 : 1, more)) return refused('over-quota')
  if (before !== undefined) books.note(before.owner, -1, -bytesOfRecord(before))
  books.note(next.owner, 1, bytesOfRecord(next))
  const endsAtMs = Math.max(next.expiresAtMs, view.recordHidesUntilMs(next.slot, next.key))
  view.putRecord({ ...next, endsAtMs })
  return { kind: 'stored', expiresAtMs: next.expiresAtMs, isNew: true }
}

function providers(
  { view, selection }: ShardContext,
  request: ShardRequest & { readonly kind: 'providers' },
): ShardAnswer {
  const found = view.find({ kind: 'providers', key: request.key })
  const chosen = selection.sample(found.providers, Math.min(request.limit, SHARD_PROVIDERS_MAX), request.near)
  const heads: Uint8Array[] = []
  const places = new Map<string, number>()
  const entries = chosen.flatMap((row) => {
    const id = keyText(row.head)
    let head = places.get(id)
    if (head === undefined) {
      const bytes = found.heads.find((each) => keyText(each.id) === id)?.bytes
      if (bytes === undefined) return []
      head = heads.push(bytes) - 1
      places.set(id, head)
    }
    const { peer, index, path, expiresAtMs } = row
    return [{ peer, head, index, path, expiresAtMs }]
  })
  return { kind: 'providers', heads, providers: entries }
}

interface Planned {
  readonly row: ProviderRow
  /** The shard's row of the same peer, even if it has expired. */
  readonly before: ProviderRow | undefined
  /** The provider to remove for the new one. */
  readonly out: ProviderRow | undefined
}

/** Stores that a peer provides some keys. Each key gets a row. The signed head is stored once. */
function provide(context: ShardContext, request: ShardRequest & { readonly kind: 'provide' }): ShardAnswer {
  const { head } = request
  const expiresAtMs = Math.min(
    head.createdMs + head.ttlSeconds * 1_000,
    context.nowMs + DHT_TTL_MS_MAX.provided,
  )
  if (expiresAtMs <= context.nowMs) return refused('expired')
  const planned: Planned[] = []
  let [kept, firstEndMs] = [0, Number.POSITIVE_INFINITY]
  for (const each of unique(request.keys)) {
    const there = context.view.provider(each.key, head.peer)
    if (there !== undefined && there.createdMs > head.createdMs) continue
    if (there !== undefined && !isWorthWriting(expiresAtMs, there.expiresAtMs, context.nowMs)) {
      kept++
      firstEndMs = Math.min(firstEndMs, there.expiresAtMs)
    } else {
      planned.push(planFor(context, head, each, expiresAtMs))
      kept++
      firstEndMs = Math.min(firstEndMs, expiresAtMs)
    }
  }
  if (kept === 0) return refused('stale')
  const refusal = planned.length === 0 ? undefined : write(context, head, planned)
  return refusal ?? { kind: 'stored', expiresAtMs: firstEndMs, isNew: planned.length > 0, kept }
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
      // An expired row may still hide an older one of the parent. It is removed all the same.
      const byPeer = new Map(others.map((row) => [keyText(row.peer), row]))
      out = byPeer.get(selection.toEvict(byPeer, nowMs))
    }
  }
  const { peer, id, region, createdMs } = head
  const endsAtMs = Math.max(expiresAtMs, view.providerHidesUntilMs(key, peer))
  return { row: { key, peer, head: id, index, path, region, createdMs, expiresAtMs, endsAtMs }, before, out }
}

/** Writes all rows. If one limit is exceeded, writes none and returns a refusal. */
function write(
  { view, books, isFull }: ShardContext,
  head: ProvidedHead,
  planned: readonly Planned[],
): ShardAnswer | undefined {
  let [records, bytes] = [0, books.hasHead(head.id) ? 0 : bytesOfHead(head)]
  for (const { row, before } of planned) {
    if (before === undefined) records++
    bytes += bytesOfProvider(row) - (before === undefined ? 0 : bytesOfProvider(before))
  }
  if (isFull && records > 0) return refused('busy', SHARD_FULL_RETRY_MS)
  if (!books.canKeep(head.peer, records, bytes)) return refused('over-quota')
  books.chargeHead({ id: head.id, peer: head.peer, bytes: head.bytes }, planned.length)
  for (const { row, before, out } of planned) {
    for (const gone of [before, out]) {
      if (gone === undefined) continue
      books.note(gone.peer, -1, -bytesOfProvider(gone))
      books.releaseHead(gone.head, 1)
    }
    if (out !== undefined) view.removeProvider(out)
    books.note(row.peer, 1, bytesOfProvider(row))
    view.putProvider(row)
  }
  return undefined
}

function unique(keys: readonly ProvidedKey[]): Iterable<ProvidedKey> {
  return new Map(keys.map((each) => [keyText(each.key), each])).values()
}
