// The Network page: a network's status, topology and history. It polls while it is visible, and
// sends no requests while it is hidden.
//
// Every request wakes a Durable Object, so only the health is polled often. The edge caches it for
// `refreshMs` (15 s by default), and we poll at twice that interval.
// The topology is reloaded when the health shows a change, and all data is reloaded on every fourth
// poll. That adds up to at most 330 requests an hour.

import { type FC, useState } from 'hono/jsx/dom'
import { type PollingProps, usePolling, useResource } from '../edge/resource.ts'
import * as featurePanels from '../features.ts'
import type { PageProps } from '../router.ts'
import { HAS_TOUR, TourPanel } from '../tour/panel.tsx'
import { NetworkForm, parseNetwork } from '../ui/form.tsx'
import { GraphPanel } from './graph-panel.tsx'
import type { NetworkHealth } from './responses.ts'
import { NetworkHistoryPanel, QueuePanel, RefusalsPanel, StatusPanel } from './total-panels.tsx'

const POLL_MS_MIN = 1_000
/** The polling interval until the edge has told us how often its data changes. */
const INITIAL_POLL_MS = 10_000
const CACHE_LIFETIMES_PER_POLL = 2
const FULL_REFRESH_POLLS = 4

/** features.ts exports nothing but panels, so that removing a feature means deleting one line. */
const FEATURE_PANELS = Object.entries<FC<PollingProps>>(featurePanels)

/** The subpath names the network, as in `#network/shop`. */
export function Page({ subpath, isVisible }: PageProps) {
  const [tourNetwork, setTourNetwork] = useState<string | undefined>(undefined)
  const network = tourNetwork ?? parseNetwork(subpath)

  return (
    <div class="page">
      {HAS_TOUR ? (
        <TourPanel onNetwork={setTourNetwork} />
      ) : (
        <div class="page-head">
          <h2>Network</h2>
          <NetworkForm page="network" subpath={subpath} />
        </div>
      )}
      {network && <NetworkPanels key={network} network={network} isActive={isVisible} />}
    </div>
  )
}

function NetworkPanels({ network, isActive }: { network: string; isActive: boolean }) {
  const health = useResource<NetworkHealth>('network/health', { network, isActive })
  const { value: totals, failure } = health
  const everyMs = totals
    ? Math.max(POLL_MS_MIN, CACHE_LIFETIMES_PER_POLL * totals.refreshMs)
    : INITIAL_POLL_MS
  usePolling(health, everyMs)

  // The other panels wait for the first response. Otherwise it would change `revision`, and the
  // topology would load twice.
  const hasResponse = totals !== undefined || failure !== undefined
  const polling = {
    network,
    isActive: isActive && hasResponse,
    everyMs: FULL_REFRESH_POLLS * everyMs,
  }

  // The topology is loaded again whenever the totals change, or a failure begins or ends.
  const totalsRevision = totals === undefined ? undefined : fingerprint(totals)
  const revision = failure === undefined ? totalsRevision : failure.code

  return (
    <div class="network-panels">
      <StatusPanel health={health} everyMs={everyMs} />
      <GraphPanel {...polling} revision={revision} />
      {totals && <NetworkHistoryPanel {...totals} />}
      {FEATURE_PANELS.map(([name, FeaturePanel]) => (
        <FeaturePanel key={name} {...polling} />
      ))}
      <QueuePanel {...polling} backlog={totals?.backlog} />
      {totals && <RefusalsPanel {...totals} />}
    </div>
  )
}

/** Summarises a network's totals. When they change, the topology has probably changed too. */
function fingerprint({ peers, peerStatus, rooms, links, backlog }: NetworkHealth): string {
  const { degraded, unhealthy } = peerStatus
  return [
    peers,
    degraded,
    unhealthy,
    backlog.backloggedPeers,
    rooms,
    links.direct,
    links.relay,
    links.oneSided,
  ].join()
}
