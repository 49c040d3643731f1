// The edges that a client lists in its announcement, and recommends to its peers.

import { OWN_EDGES_MAX } from '../../protocol/core/failover/limits.ts'
import { type FeatureHost, getEdges, normalizeEdgeUrl } from '../host/index.ts'

/**
 * Returns the edges at which other peers can reach this client. An edge whose URL has a path is
 * omitted, because peers exchange only origins.
 */
export function ownEdges(host: FeatureHost): readonly string[] {
  const edges = [host.edge, ...getEdges(host).configured]
  const urls = new Set(edges.map(({ url }) => url.href))
  const origins = [...urls].filter((url) => normalizeEdgeUrl(url, false) === url)

  return origins.slice(0, OWN_EDGES_MAX)
}
