// Peer exchange as a feature: connected peers tell each other of further peers and edges. Its code loads some seconds after the first
// peer connected, or when it is first needed.

import { LOAD_AFTER_MS } from '../../protocol/peer-exchange/limits.ts'
import { hostOf, type Waypost } from '../core/index.ts'
import { extendDht, ownAnnouncement } from '../dht/index.ts'
import type { PeerExchange } from './peer-exchange.ts'

export function openPeerExchange(waypost: Waypost): void {
  const host = hostOf(waypost, 'peer-exchange')
  host.requireRight('dht')
  let loading: Promise<PeerExchange> | undefined
  const load = () => {
    loading ??= import('./peer-exchange.ts').then(({ PeerExchange }) =>
      PeerExchange.open(host, () => ownAnnouncement(waypost)),
    )
    loading.catch((error) => {
      host.reportFailure('loading')(error)
      loading = undefined // The next reason to load tries again.
    })
    return loading
  }
  let timer: ReturnType<typeof setTimeout> | undefined
  host.onPeer(() => {
    if (!host.signal.aborted) timer ??= setTimeout(() => void load().catch(ignore), LOAD_AFTER_MS)
  })
  host.signal.addEventListener('abort', () => clearTimeout(timer), { once: true })
  host.onMessage((from, bytes) => void load().then((exchange) => exchange.hear(from.id, bytes), ignore))
  host.edges.on('trouble', () => void load().then((exchange) => exchange.askPeers(), ignore))
  extendDht(waypost, { findPeers: async (limit, signal) => (await load()).peers(limit, signal) })
}

/** `load` has reported the error. */
const ignore = () => {}
