// The edges that a client lists in its announcement, and recommends to its peers.

import { OWN_EDGES_MAX } from '../../protocol/core/failover/limits.ts'
import { edgeUrl, type FeatureHost } from '../core/index.ts'

/**
 * Returns the edges at which other peers can reach this client. An edge whose URL has a path is
 * omitted, because peers exchange only origins.
 */
export function ownEdges({ edge, edges }: Pick<FeatureHost, 'edge' | 'edges'>): readonly string[] {
  return [...new Set([edge, ...edges.configured].map(({ url }) => url.href))]
    .filter((url) => edgeUrl(url, false) === url)
    .slice(0, OWN_EDGES_MAX)
}
