// One link that an application or a feature holds until it releases it.

import { type Endpoint, type FeatureHost, nowMs, setAlarm } from '../core/index.ts'
import type { Pool } from './pool.ts'
import type { Traffic } from './traffic.ts'
import type { HeldLink } from './types.ts'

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
  const holder = pool.holder({
    changed: (_, next) => {
      state = next === 'failed' ? 'connecting' : next
      if (next !== 'failed') return
      // The pool waits before the next attempt. A tab that the client has forgotten never comes back.
      if (host.links.of(peer) === undefined) release()
      else setAlarm(nowMs(), () => holder.hold(peer)) // Not at once, so that other events get their turn.
    },
    leastUseful: () => undefined,
  })
  holder.hold(peer)
  return {
    peer,
    get state() {
      return host.signal.aborted ? 'released' : state
    },
    get roundTripMs() {
      return host.links.of(peer)?.roundTripMs
    },
    get rateKbps() {
      return traffic.measuredKbps(peer)
    },
    release,
    [Symbol.dispose]: release,
  }
}
