// Implements `hold()`, with which the application keeps a direct link to one peer open. The
// connection pool (pool.ts) opens the link, but stops holding it once it fails, so this file
// requests it again after each failure.

import { type Endpoint, type FeatureHost, nowMs, setAlarm } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { Pool } from './pool.ts'
import type { Traffic } from './traffic.ts'
import type { HeldLink } from './types.ts'

/**
 * Keeps one link open until the application releases it, and reconnects whenever the link fails.
 */
export function holdLink(
  { id, connectionId }: Endpoint,
  host: FeatureHost,
  pool: Pool,
  traffic: Traffic,
): HeldLink {
  const peer = { id, connectionId }
  let state: HeldLink['state'] = 'connecting'
  const release = () => {
    state = 'released'
    holder.close()
  }
  const holder = pool.createHolder({
    changed: (_, linkState) => {
      state = linkState === 'failed' ? 'connecting' : linkState

      if (linkState !== 'failed') {
        return
      }

      // The pool applies a backoff before the next attempt. If the client has forgotten the
      // endpoint, we release the link instead of retrying.
      if (getLinks(host).find(peer) === undefined) {
        release()
      } else {
        // The retry is deferred, so that other events are handled first.
        setAlarm(nowMs(), () => holder.hold(peer))
      }
    },
    // The pool must not evict this link.
    leastUseful: () => undefined,
  })

  holder.hold(peer)
  return {
    peer,
    get state() {
      return host.signal.aborted ? 'released' : state
    },
    get roundTripMs() {
      return getLinks(host).find(peer)?.roundTripMs
    },
    get rateKbps() {
      return traffic.measuredKbps(peer)
    },
    release,
    [Symbol.dispose]: release,
  }
}
