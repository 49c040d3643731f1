// Builds the result of `waypost.status()`: a few fields for applications, and a report with the details for a bug report.

import type { DropCounts } from '../../protocol/core/base/drops.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import type { Status } from './api.ts'
import type { ClientReport } from './base/types.ts'
import type { Streams } from './channels/stream-router.ts'
import type { ClientParts } from './client-parts.ts'
import type { ClientFeatures } from './extensions.ts'
import type { Links } from './link/links.ts'
import type { ActiveRoom } from './room/active-room.ts'

export interface StatusSource {
  readonly parts: ClientParts
  readonly links: Links
  readonly rooms: ReadonlyMap<string, ActiveRoom>
  readonly streams: Streams | undefined
  readonly features: ClientFeatures | undefined
  readonly drops: DropCounts
  readonly unsent: number
}

export function statusOf(client: StatusSource): Status {
  const report = reportOf(client)
  return {
    online: client.parts.edges.isOnline,
    edge: report.edge,
    transport: client.parts.edges.current.tunnel ? 'http' : 'websocket',
    nat: client.links.direct?.nat,
    unsent: client.unsent,
    links: report.links.map(({ peer, via, roundTripMs, direct }) => {
      const ms = via && roundTripMs[via]
      return {
        peer,
        ...(via === undefined ? {} : { via }),
        ...(ms === undefined ? {} : { roundTripMs: ms }),
        ...('reason' in direct ? { notDirect: direct.reason } : {}),
      }
    }),
    report,
  }
}

function reportOf({ parts, links, rooms, streams, features, drops }: StatusSource): ClientReport {
  const { identity, edges, network, suite } = parts
  return {
    version: VERSION,
    id: identity.id,
    edge: edges.current.url.href,
    edges: edges.status,
    network,
    turn: links.direct?.turn,
    rooms: [...rooms.values()].filter(({ isHidden }) => !isHidden).map(({ status }) => status),
    links: [...links.all.values()]
      .filter(({ isVisible, isReachable }) => isVisible || isReachable)
      .map((link) => ({ ...link.status, streams: streams?.count(link) ?? 0 })),
    ...features?.status,
    crypto: suite.status,
    failures: parts.failures.counts,
    drops: drops.all(),
  }
}
