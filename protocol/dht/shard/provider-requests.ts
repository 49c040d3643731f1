// Executes the requests that read and write a DHT shard's lists of providers.
//
// A *provider* is a peer that has signed a list of the keys whose content it serves. The *head* is
// the signed part of that list. It is stored once, and the row of each key holds the head's id.
//
// The *view* shows this shard's rows together with those that its parent held before it split.

import { toMapKey } from '../../core/base/encoding.ts'
import { DHT_TTL_MS_MAX } from '../limits.ts'
import type {
  Key,
  ProvidedKey,
  ProviderEntry,
  ProviderListHead,
  ShardAnswer,
  ShardRequest,
} from '../types.ts'
import { recordExpiryMs, refusal } from '../types.ts'
import { chargedProviderBytes, chargedRecordBytes, type Quota } from './quota.ts'
import { isWorthWriting } from './replacement.ts'
import { SHARD_FULL_RETRY_MS, type ShardContext } from './request-context.ts'
import type { ProviderRow, ShardUsage } from './types.ts'

/**
 * Maximum number of providers stored per key. No client tries to contact that many. When the list
 * is full, adding a provider evicts an existing one.
 */
export const SHARD_PROVIDERS_MAX = 64

export function findProviders(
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
export function provide(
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
