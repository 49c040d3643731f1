// Clients report metrics about their links to the edge. This file gives the code that sends those
// reports access to the client. It is separate from `FeatureHost`, because every client sends
// reports, and a page without features should not have to download the code of that host.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { On, Waypost } from '../api.ts'
import { getClient } from '../client.ts'
import type { EdgeInfo } from '../edge/edge-info.ts'
import type { EdgeEvents } from '../edge/edges.ts'
import type { Extensions, Monitor } from '../extensions.ts'
import type { DeliveryCounts } from '../link/deliveries.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { Tracer } from '../tracer.ts'
import { attachMeter, listJoinedRooms, type RoomLinks } from './link-measurements.ts'

export interface ReportSource {
  /** The bytes of this client's id. */
  readonly self: Uint8Array
  readonly suite: Suite
  /** Aborts when the client has closed. */
  readonly signal: AbortSignal
  /** Totals of messages and bytes over all links. */
  readonly counts: Readonly<DeliveryCounts>
  readonly rooms: readonly RoomLinks[]
  /** Undefined until a feature is open. */
  readonly extensions: Extensions | undefined
  /** Keyed by connection id. */
  readonly links: ReadonlyMap<string, Pick<PeerLink, 'queueDepth'>>
  setTracer(tracer: Tracer): void
  readonly onEdge: On<EdgeEvents>
  /** Resolves to undefined if the request fails. */
  edgeInfo(): Promise<EdgeInfo | undefined>
  /** Starts calling the watcher, at once for the links that exist already. */
  watch(watcher: ReportWatcher): void
}

export interface ReportWatcher extends Pick<Monitor, 'linkUsed'> {
  /** `path` is undefined while the endpoint is unreachable. */
  pathChanged(connectionId: string, path: 'direct' | 'relay' | undefined): void
}

/** `feature` names the handler in the room's Durable Object that receives the reports. */
export function createReportSource(waypost: Waypost, feature: string): ReportSource {
  const client = getClient(waypost)
  const { links } = client
  const { identity, suite, edges } = client.parts

  function watch({ pathChanged, linkUsed }: ReportWatcher): void {
    const linkChanged = (link: PeerLink) => {
      attachMeter(link, client)

      const isReachable = link.isReachable && !link.isClosed
      const isDirectOpen = links.direct?.receivedAtMs(link) !== undefined
      const path = isDirectOpen ? 'direct' : 'relay'
      pathChanged(link.connectionId, isReachable ? path : undefined)
      linkUsed(link)
    }

    client.monitor = { linkChanged, linkUsed }
    links.all.forEach(linkChanged)
  }

  return {
    self: identity.bytes,
    suite,
    signal: edges.client.closed as AbortSignal,
    get counts() {
      return { ...links.counts }
    },
    get rooms() {
      return listJoinedRooms(client, feature)
    },
    get extensions() {
      return client.features?.extensions
    },
    links: links.all,
    setTracer(tracer) {
      client.roomTracer = tracer
    },
    onEdge: (event, listener) => edges.events.add(event, listener),
    edgeInfo: () => edges.current.fetchInfo().catch(() => undefined),
    watch,
  }
}
