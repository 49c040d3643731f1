// Gives the code that reports metrics to the edge access to the client. It is separate from
// `FeatureHost`, because every client with a room sends reports, and a page without features should
// not download that host.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { BaseWaypost, On } from '../core/api.ts'
import type { LinkVia, PeerId } from '../core/base/endpoint.ts'
import type { EdgeInfo } from '../core/edge/edge-info.ts'
import type { EdgeEvents } from '../core/edge/edges.ts'
import type { Extensions, LinkSample, Tracer } from '../core/extensions.ts'
import type { DeliveryCounts, PeerLink } from '../core/link/peer-link.ts'
import { getClient } from '../runtime/client.ts'
import { getPeering, type Peering } from '../runtime/peering.ts'
import { ensureMeter, listLinksByRoom, type RoomLinks, toRoomLinks } from './link-measurements.ts'

export interface ReportSource {
  /** The bytes of this client's peer id. */
  readonly self: Uint8Array
  readonly suite: Suite
  /** Aborts when the client has closed. */
  readonly signal: AbortSignal

  /** Totals of messages and bytes over all links. */
  readonly counts: Readonly<DeliveryCounts>
  /** The rooms that we are in, each with its links and a function that sends a report to it. */
  readonly rooms: readonly RoomLinks[]
  /** All links, by connection id. */
  readonly links: ReadonlyMap<string, Pick<PeerLink, 'queueDepth'>>
  /** Our links to the neighbours in all open topics. */
  readonly topicLinks: readonly TopicLink[]
  /** The hooks through which optional features add their metrics. Undefined without features. */
  readonly extensions: Extensions | undefined

  /** Adds a listener for the events of the client's edges, such as going online. */
  readonly onEdge: On<EdgeEvents>
  /** Resolves to the edge's description, which says how often to report, or else to undefined. */
  edgeInfo(): Promise<EdgeInfo | undefined>

  /** Makes the client trace the messages in its rooms, and the work of its features. */
  setTracer(tracer: Tracer): void
  /** Starts to measure all present and future links, and to report on them to this one watcher. */
  setWatcher(watcher: ReportWatcher): void
}

interface TopicLink {
  readonly peer: PeerId
  readonly direct: boolean
  readonly roundTripMs: number | undefined
}

export interface ReportWatcher {
  /** `path` is undefined while the link cannot carry messages. */
  pathChanged(connectionId: string, path: LinkVia | undefined): void
  /** Asks for a sample of the link's delay and queue, whenever it sends or changes its path. */
  sampleLink(link: LinkSample, hasFailed?: boolean): void
  roomEntered(name: string): void
  /** The last moment to send something to this room, or to any if the page is ending. */
  beforeLeaving(room: RoomLinks | undefined): void
}

/** `edgeHandler` names the code in a room's Durable Object that receives the reports. */
export function createReportSource(waypost: BaseWaypost, edgeHandler: string): ReportSource {
  const client = getClient(waypost)
  const { identity, suite, edges } = client.parts
  const peering = getPeering(client)

  // The edges always create this signal, to cancel their requests when the client closes.
  const closedSignal = edges.client.closed as AbortSignal

  return {
    self: identity.bytes,
    suite,
    signal: closedSignal,
    get counts() {
      return { ...peering.links.counts }
    },
    get rooms() {
      return listLinksByRoom(peering, edgeHandler)
    },
    links: peering.links.all,
    get topicLinks() {
      const neighbours = client.features?.extensions.topicNeighbours?.() ?? []
      return neighbours.flatMap((neighbour) => toTopicLink(peering.links.findByEndpoint(neighbour)))
    },
    get extensions() {
      return client.features?.extensions
    },
    onEdge: (event, listener) => edges.events.add(event, listener),
    // `fetchInfo` has recorded the error as the edge's `infoError`.
    edgeInfo: () => edges.current.fetchInfo().catch(() => undefined),
    setTracer(tracer) {
      peering.tracer = tracer
    },
    setWatcher: (watcher) => installMonitor(peering, watcher, edgeHandler),
  }
}

function installMonitor(peering: Peering, watcher: ReportWatcher, edgeHandler: string): void {
  const pathChanged = (link: PeerLink) => {
    ensureMeter(link, () => peering.monitor)
    watcher.pathChanged(link.connectionId, getPath(link))
    watcher.sampleLink(link)
  }

  peering.monitor = {
    ...watcher,
    pathChanged,
    beforeLeaving: (room) => watcher.beforeLeaving(room && toRoomLinks(peering, room, edgeHandler)),
  }
  peering.links.all.forEach(pathChanged)
}

function toTopicLink(link: PeerLink | undefined): TopicLink | [] {
  return link?.isReachable
    ? { peer: link.id, direct: getPath(link) === 'direct', roundTripMs: link.roundTripMs }
    : []
}

function getPath(link: PeerLink): LinkVia | undefined {
  if (!link.isReachable || link.isClosed) {
    return undefined
  }

  // Only an open direct connection has this timestamp.
  const isDirectOpen = link.directAliveAtMs !== undefined
  return isDirectOpen ? 'direct' : 'relay'
}
