// The peer exchange feature, in which connected peers share the other peers and edges that they
// know. The implementation is loaded a few seconds after the first peer connects, or earlier if it
// is needed.

import { lazy } from '../../protocol/core/base/promises.ts'
import { hostOf, type Waypost } from '../core/index.ts'
import { extendDht, ownAnnouncement } from '../dht/index.ts'
import { rankReferredEdges, readReferredEdges } from './referred-edges.ts'

/**
 * Peer exchange is loaded this long after the first peer connects, so that it does not delay the
 * first messages.
 */
const LOAD_AFTER_MS = 5_000

export function openPeerExchange(waypost: Waypost): void {
  const host = hostOf(waypost, 'peer-exchange')
  host.requireRight('dht')
  // If the configured edge is down from the start, the edges from earlier sessions are the only
  // ones that the client can fail over to.
  if (host.isPersistent)
    void readReferredEdges(host).then((edges) =>
      host.edges.recommend(rankReferredEdges(edges, host.network)),
    )
  const load = lazy(async () => {
    try {
      const { PeerExchange } = await import('./peer-exchange.ts')
      return await PeerExchange.open(host, () => ownAnnouncement(waypost))
    } catch (error) {
      host.reportFailure('loading')(error)
      throw error
    }
  })
  let timer: ReturnType<typeof setTimeout> | undefined
  host.onPeer(() => {
    if (!host.signal.aborted) timer ??= setTimeout(() => void load().catch(ignore), LOAD_AFTER_MS)
  })
  host.signal.addEventListener('abort', () => clearTimeout(timer), { once: true })
  host.onMessage(
    (from, bytes) => void load().then((exchange) => exchange.onMessage(from.id, bytes), ignore),
  )
  host.edges.on('outage', () => void load().then((exchange) => exchange.queryPeers(), ignore))
  extendDht(waypost, { findPeers: async (limit, signal) => (await load()).peers(limit, signal) })
}

/** Discards an error that `load` has already reported. */
const ignore = () => {}
