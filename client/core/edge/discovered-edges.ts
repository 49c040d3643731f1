// An edge can advertise other edges in its description. If it goes down, failover needs that list
// and can no longer ask for it, so the client stores the list whenever it gets one.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { parseJsonBody } from '../../../protocol/core/edge/error-response.ts'
import {
  ADVERTISED_EDGES_MAX,
  EDGE_URL_LENGTH_MAX,
} from '../../../protocol/core/failover/limits.ts'
import type { EdgeClient, RequestTarget } from './edge-client.ts'

/** Holds the lists of clients with an ephemeral identity, which have no storage. */
const listsInMemory = new WeakMap<RequestTarget, readonly string[]>()

const storageKey = ({ url, client }: RequestTarget) => `other edges ${url.href} ${client.network}`

/**
 * Returns false if the client may contact only edges that the application configured. This matters
 * because an edge sees the client's IP address and its token.
 */
export function mayUseDiscoveredEdges(
  client: Pick<EdgeClient, 'directDisabledReason' | 'tokens'>,
): boolean {
  const hidesAddress = client.directDisabledReason === 'relay-only'
  const sendsTokens = client.tokens !== undefined
  return !hidesAddress && !sendsTokens
}

export async function storeAdvertisedEdges(
  edge: RequestTarget,
  urls: readonly string[],
): Promise<void> {
  const { storage, failures } = edge.client
  if (storage === undefined) {
    listsInMemory.set(edge, urls)
    return
  }

  const changes = new Map([[storageKey(edge), utf8(JSON.stringify(urls))]])
  await storage.commit(changes).catch(failures.reporter('storing the list of edges'))
}

export async function loadAdvertisedEdges(edge: RequestTarget): Promise<readonly string[]> {
  const { storage, failures } = edge.client
  const bytes = await storage
    ?.get(storageKey(edge))
    .catch(failures.reporter('reading the list of edges'))
  if (bytes === undefined) {
    return listsInMemory.get(edge) ?? []
  }

  return parseAdvertisedEdges(parseJsonBody(new TextDecoder().decode(bytes)), edge.url)
}

/** Skips entries that are not the URL of another edge. */
export function parseAdvertisedEdges(list: unknown, ownUrl: URL): string[] {
  const entries: unknown[] = Array.isArray(list) ? list : []
  const requiresHttps = ownUrl.protocol === 'https:'
  const urls = new Set<string>()

  for (const entry of entries) {
    // A stored list holds strings, whereas an edge sends objects.
    const text = typeof entry === 'string' ? entry : (entry as { url?: unknown } | null)?.url
    const url = normalizeEdgeUrl(text, requiresHttps)
    if (url !== undefined && url !== `${ownUrl.origin}/`) {
      urls.add(url)
    }
  }

  return [...urls].slice(0, ADVERTISED_EDGES_MAX)
}

/**
 * Normalizes an edge's URL to its origin and a slash. Returns undefined if the text is not an HTTP
 * or HTTPS URL, or if it uses plain HTTP and `requiresHttps` is true.
 */
export function normalizeEdgeUrl(text: unknown, requiresHttps: boolean): string | undefined {
  if (typeof text !== 'string' || text.length > EDGE_URL_LENGTH_MAX || !URL.canParse(text)) {
    return undefined
  }

  const { protocol, origin } = new URL(text)
  const isAllowed = protocol === 'https:' || (protocol === 'http:' && !requiresHttps)
  return isAllowed ? `${origin}/` : undefined
}
