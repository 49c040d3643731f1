// Makes mail react to its surroundings. The *leader*, the one tab of a device that runs the outbox
// and the inbox, retries when the clock, the edge or the network changes. It also sends its pending
// acknowledgements when the page is hidden. mail.ts starts this in every tab, since any may lead.

import type { FeatureHost } from '../core/index.ts'
import { getEdges, watchNetwork } from '../core/internals.ts'
import type { Leadership } from './leadership.ts'

/** Calls `rejoin` when the network changes while this tab is not the leader. */
export function watchEnvironment(
  host: FeatureHost,
  leadership: Leadership,
  rejoin: () => void,
): void {
  const { signal } = host
  const { clock } = host.edge
  const edges = getEdges(host)

  clock.onSet(() => leadership.leader?.retryNow())
  edges.on('moved', () => {
    leadership.leader?.mailboxes.switchEdge()
    leadership.leader?.retryNow()
  })

  const stopWatching = watchNetwork(() => {
    leadership.leader?.retryNow()
    if (leadership.isFollower) {
      rejoin()
    }
  })

  signal.addEventListener('abort', stopWatching)

  // A hidden page may be closed without another event.
  const sendAcksIfHidden = () => {
    if (document.hidden) {
      leadership.leader?.inbox.sendAcksNow()
    }
  }

  globalThis.document?.addEventListener('visibilitychange', sendAcksIfHidden, { signal })
}
