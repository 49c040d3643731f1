// Stores the edges that peers have recommended, and offers them to the client's failover as a last
// resort. Such an edge is "referred", and the peers that recommended it are its "referrers".

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import {
  EDGE_REFERRERS_MAX,
  REFERRED_EDGE_RETENTION_MS,
  REFERRED_EDGES_STORED_MAX,
} from '../../../protocol/core/failover/limits.ts'
import type { ReferredEdge } from '../../../protocol/experimental/peer-exchange/edge-table.ts'
import { type FeatureHost, getEdges, normalizeEdgeUrl, wallClockMs } from '../../host/index.ts'

const STORAGE_KEY = 'referred edges'

/**
 * Normalizes the URL of a recommended edge. Returns undefined if it is invalid, or if it uses HTTP
 * while the current edge uses HTTPS.
 */
export function normalizeReferredUrl({ edge }: FeatureHost, text: unknown): string | undefined {
  const requiresHttps = edge.url.protocol === 'https:'
  return normalizeEdgeUrl(text, requiresHttps)
}

/** Resolves to the stored edges, except for entries that are damaged or too old. */
export async function readReferredEdges(
  host: FeatureHost,
  dateMs = wallClockMs(),
): Promise<readonly ReferredEdge[]> {
  const stored: unknown = await host.storage
    .get(STORAGE_KEY)
    .then((bytes) => bytes && JSON.parse(new TextDecoder().decode(bytes)))
    .catch(host.report.failure('reading recommended edges'))

  if (!Array.isArray(stored)) {
    return []
  }

  return stored
    .slice(0, REFERRED_EDGES_STORED_MAX)
    .map((entry) => parseReferredEdge(host, entry))
    .filter((edge) => edge !== undefined)
    .filter((edge) => dateMs - edge.referredAtMs < REFERRED_EDGE_RETENTION_MS)
}

function parseReferredEdge(host: FeatureHost, entry: unknown): ReferredEdge | undefined {
  const fields = (entry ?? {}) as Record<string, unknown>
  const { referrers, referredAtMs } = fields
  const url = normalizeReferredUrl(host, fields.url)
  const hasReferrers =
    Array.isArray(referrers) && referrers.every((referrer) => typeof referrer === 'string')
  if (url === undefined || !hasReferrers || typeof referredAtMs !== 'number') {
    return undefined
  }

  return { url, referrers: referrers.slice(0, EDGE_REFERRERS_MAX), referredAtMs }
}

/**
 * Offers the edges to failover and stores them, unless this client must not use the edges of third
 * parties.
 */
export function offerAndSaveReferredEdges(host: FeatureHost, edges: readonly ReferredEdge[]): void {
  const isAllowed = getEdges(host).recommend(rankReferredEdges(edges, host.self.network))
  if (!isAllowed) {
    return
  }

  host.storage
    .commit(new Map([[STORAGE_KEY, utf8(JSON.stringify(edges))]]))
    .catch(host.report.failure('storing recommended edges'))
}

/**
 * Ranks edges that several peers recommended above those that only one peer recommended. Otherwise
 * an attacker could invent a URL that sorts first.
 */
export function rankReferredEdges(
  edges: readonly ReferredEdge[],
  network: string,
): readonly string[] {
  // Within a group, all clients of a network get the same order, so they fail over to the same
  // edge.
  const rank = (group: readonly ReferredEdge[]) => {
    const urls = group.map(({ url }) => url)
    return rendezvousOrder(urls, network)
  }

  const confirmed = edges.filter(({ referrers }) => referrers.length > 1)
  const unconfirmed = edges.filter(({ referrers }) => referrers.length <= 1)
  return [...rank(confirmed), ...rank(unconfirmed)]
}
