// Implements `hold()`, with which the application keeps a direct link to one peer open. The
// connection pool (pool.ts) opens the link, and keeps it while a *holder* asks for it. A
// failure ends that request, so this file repeats it each time.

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
  // The caller's object may be the core's whole link, which the application must not get.
  const endpoint = { id, connectionId }
  let state: HeldLink['state'] = 'connecting'

  const release = () => {
    state = 'released'
    holder.close()
  }

  const onFailed = () => {
    const isPeerGone = getLinks(host).find(endpoint) === undefined
    if (isPeerGone) {
      return release()
    }

    // Ask again in a later task, once the pool has finished handling the failure. The pool applies
    // a backoff, and ignores the request if the link has been released by then.
    state = 'connecting'
    setAlarm(nowMs(), () => holder.hold(endpoint))
  }

  const holder = pool.createHolder({
    changed: (_, linkState) => {
      if (linkState === 'failed') {
        onFailed()
      } else {
        state = linkState
      }
    },
    // When the pool is full, we offer it no link to close.
    leastUseful: () => undefined,
  })

  holder.hold(endpoint)
  return {
    peer: endpoint,
    get state() {
      return host.signal.aborted ? 'released' : state
    },
    get roundTripMs() {
      return getLinks(host).find(endpoint)?.roundTripMs
    },
    get rateKbps() {
      return traffic.measuredKbps(endpoint)
    },
    release,
    [Symbol.dispose]: release,
  }
}
