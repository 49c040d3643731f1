// Sets up the feature `peerExchange`, in which connected peers share the other peers and edges
// that they know. The exchange starts soon after the first peer connects, or when it is needed.

import { lazy } from '../../../protocol/core/base/promises.ts'
import { extendDht, ownAnnouncement } from '../../dht/index.ts'
import { type BaseWaypost, getEdges, getFeatureHost } from '../../host/index.ts'
import { PeerExchange } from './peer-exchange.ts'
import { rankReferredEdges, readReferredEdges } from './referred-edges.ts'

/**
 * Peer exchange starts this long after the first peer connects, so that it does not delay the
 * first messages.
 */
const START_AFTER_MS = 5_000

export function open(waypost: BaseWaypost): void {
  const host = getFeatureHost(waypost, 'peer-exchange')
  host.peers.requireRight('dht')

  // If the configured edge is down from the start, the edges from earlier sessions are the only
  // ones that the client can fail over to. `readReferredEdges` reports its own failures.
  if (host.self.isPersistent) {
    void readReferredEdges(host).then((edges) => {
      getEdges(host).recommend(rankReferredEdges(edges, host.self.network))
    })
  }

  const start = lazy(async () => {
    try {
      return await PeerExchange.open(host, () => ownAnnouncement(waypost))
    } catch (error) {
      host.report.failure('starting')(error)
      throw error
    }
  })

  let startTimer: ReturnType<typeof setTimeout> | undefined
  host.peers.onChange(() => {
    if (!host.signal.aborted) {
      startTimer ??= setTimeout(() => void start().catch(ignore), START_AFTER_MS)
    }
  })
  host.signal.addEventListener('abort', () => clearTimeout(startTimer), { once: true })

  // Anything that needs peer exchange starts it early.
  host.peers.onMessage((from, bytes) => {
    void start().then((exchange) => exchange.onMessage(from.id, bytes), ignore)
  })
  getEdges(host).on('outage', () => {
    void start().then((exchange) => exchange.queryPeers(), ignore)
  })
  extendDht(waypost, {
    async findPeers(limit, signal) {
      const exchange = await start()
      return exchange.findPeers(limit, signal)
    },
  })
}

/** Discards an error that `start` has already reported. */
const ignore = () => {}
