// Stores and ranks the edges that peers referred this client to. See protocol/peer-exchange/.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import type { ReferredEdge } from '../../../protocol/core/edge/bootstrap.ts'
import {
  EDGE_REFERRERS_MAX,
  REFERRED_EDGE_KEPT_MS,
  REFERRED_EDGES_KEPT_MAX,
} from '../../../protocol/core/failover/limits.ts'
import type { Storage } from '../identity/storage.ts'
import type { EdgeClient } from './edge.ts'
import { edgeUrl } from './edge-info.ts'

const storageKey = (network: string) => `told edges ${network}`

/** Returns false if the client may contact only edges that the application named. An edge sees the client's IP address and its token. */
export function mayUseLearntEdges(client: EdgeClient): boolean {
  return client.notDirect !== 'relay-only' && client.tokens === undefined
}

/** Skips entries that are damaged or too old. */
export async function readReferredEdges(
  store: Pick<Storage, 'get'>,
  network: string,
  isSecure: boolean,
  nowMs: number,
): Promise<readonly ReferredEdge[]> {
  // A cache that cannot be read is an empty one.
  const bytes = await store.get(storageKey(network)).catch(() => undefined)
  const kept = bytes === undefined ? undefined : listIn(bytes)
  return (kept ?? []).slice(0, REFERRED_EDGES_KEPT_MAX).flatMap((one) => {
    const { url, tellers: referrers, toldAtMs: referredAtMs } = (one ?? {}) as Record<string, unknown>
    const read = edgeUrl(url, isSecure)
    if (read === undefined || !isTexts(referrers) || typeof referredAtMs !== 'number') return []
    if (nowMs - referredAtMs >= REFERRED_EDGE_KEPT_MS) return []
    return [{ url: read, referrers: referrers.slice(0, EDGE_REFERRERS_MAX), referredAtMs }]
  })
}

/** Does nothing if the device cannot store them: they are a cache, and peers name them again. */
export async function storeReferredEdges(
  store: Pick<Storage, 'commit'>,
  network: string,
  edges: readonly ReferredEdge[],
): Promise<void> {
  // Devices already hold entries with these field names.
  const stored = edges.map((edge) => ({
    url: edge.url,
    tellers: edge.referrers,
    toldAtMs: edge.referredAtMs,
  }))
  await store.commit(new Map([[storageKey(network), utf8(JSON.stringify(stored))]])).catch(() => {})
}

/**
 * Returns edges that several peers named before those that one peer named. Otherwise an attacker could invent an address that comes first.
 */
export function rankReferredEdges(edges: readonly ReferredEdge[], network: string): readonly string[] {
  const ranked = (some: readonly ReferredEdge[]) =>
    rendezvousOrder(
      some.map(({ url }) => url),
      network,
    )
  const isOfSeveral = ({ referrers }: ReferredEdge) => referrers.length > 1
  return [...ranked(edges.filter(isOfSeveral)), ...ranked(edges.filter((edge) => !isOfSeveral(edge)))]
}

function listIn(bytes: Uint8Array): readonly unknown[] | undefined {
  try {
    const list: unknown = JSON.parse(new TextDecoder().decode(bytes))
    return Array.isArray(list) ? list : undefined
  } catch {
    return undefined // The next list that peers name replaces a damaged one.
  }
}

function isTexts(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((each) => typeof each === 'string')
}
