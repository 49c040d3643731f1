// Builds the result of `waypost.status()` from the current state of a client's parts.

import type { DropCounts } from '../../protocol/core/base/drops.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import type { Status } from './api.ts'
import type { ClientReport, LinkStatus } from './base/status-report.ts'
import type { ClientStreams } from './channels/client-streams.ts'
import type { ClientFeatures } from './client-features.ts'
import type { ClientParts } from './client-parts.ts'
import type { Links } from './link/links.ts'
import type { RoomRegistry } from './room/room-registry.ts'

/** The parts of a client that its status describes. */
interface StatusSource {
  readonly parts: ClientParts
  readonly links: Links
  readonly rooms: RoomRegistry
  readonly streams: ClientStreams | undefined
  readonly features: ClientFeatures | undefined
  readonly drops: DropCounts
  readonly unsent: number
}

/** Returns a few fields for applications, and in `report` the details for a bug report. */
export function buildStatus(client: StatusSource): Status {
  const report = buildReport(client)
  return {
    online: client.parts.edges.isOnline,
    error: client.parts.tokens?.loginError,
    edge: report.edge,
    transport: client.parts.edges.current.tunnel ? 'http' : 'websocket',
    nat: client.features?.extensions.probes?.nat,
    unsent: client.unsent,
    links: report.links.map(summarizeLink),
    report,
  }
}

/** Fields without a value are left out. */
function summarizeLink(link: LinkStatus): Status['links'][number] {
  const { peer, connectionId, via, direct } = link
  const roundTripMs = via && link.roundTripMs[via]

  return {
    peer,
    connectionId,
    ...(via !== undefined && { via }),
    ...(roundTripMs !== undefined && { roundTripMs }),
    ...('reason' in direct && { notDirect: direct.reason }),
  }
}

function buildReport(client: StatusSource): ClientReport {
  const { parts, links, rooms, streams, features, drops } = client
  const { identity, edges, network, suite } = parts
  return {
    version: VERSION,
    id: identity.id,
    edge: edges.current.url.href,
    edges: edges.status,
    network,
    turn: links.direct?.servers.status,
    rooms: [...rooms.byName.values()]
      .filter(({ view }) => view !== undefined)
      .map(({ status }) => status),
    links: [...links.all.values()]
      .filter(({ isVisible, isReachable }) => isVisible || isReachable)
      .map((link) => ({ ...link.status, streams: streams?.count(link) ?? 0 })),
    ...features?.status,
    crypto: suite.status,
    failures: parts.failures.counts,
    drops: drops.all(),
  }
}
