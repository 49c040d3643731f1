// Measures the reliability and bandwidth of a client's links, and lists the links by room. Features
// use these measurements, and so does the code that reports metrics to the edge.

import { LinkMeter, type LinkQuality } from '../../protocol/core/link/link-meter.ts'
import { encodeFeatureMessage } from '../../protocol/core/wire/feature-message.ts'
import { GROUP_PREFIX } from '../../protocol/rooms/origin.ts'
import type { Via } from '../core/api.ts'
import { nowMs } from '../core/base/clock.ts'
import type { PeerId } from '../core/base/endpoint.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { RoomConnection } from '../rooms/room-connection.ts'
import type { Peering } from '../runtime/peering.ts'

export interface RoomLinks {
  readonly name: string
  readonly links: readonly RoomLink[]
  /** Sends bytes at once to the `edgeHandler` that was passed to `listLinksByRoom`. */
  sendToEdge(bytes: Uint8Array): void
}

export interface RoomLink extends LinkQuality {
  readonly peer: PeerId
  /** The number by which the edge identifies the peer within this room. */
  readonly address: number
  /** Undefined while the link cannot carry messages. */
  readonly via: Via | undefined
  readonly roundTripMs: number | undefined
}

/**
 * The error codes that count against a link's reliability. They do not count if the error has a
 * `cause`, which means that the link delivered the message and the peer rejected it.
 */
const LINK_FAILURE_CODES = ['timeout', 'peer-unreachable']

/** Starts measuring the link's reliability and bandwidth, unless that has already been done. */
export function ensureMeter(link: PeerLink, getMonitor: () => Peering['monitor']): void {
  if (link.meter !== undefined) {
    return
  }

  const meter = new LinkMeter()
  link.meter = {
    read: () => meter.qualityOn(link.via),
    track(bytes, sending) {
      meter.onSent(bytes, nowMs())
      getMonitor()?.sampleLink(link)

      sending.then(
        (via) => meter.onSettled(bytes, via, nowMs()),
        ({ code, cause }) => {
          const hasFailed = LINK_FAILURE_CODES.includes(code) && !cause
          meter.onSettled(bytes, hasFailed ? 'failed' : 'cancelled', nowMs())
          getMonitor()?.sampleLink(link, hasFailed)
        },
      )
    },
  }
}

/** Jitter and loss are measured only on a direct connection, by the feature `connections`. */
export function measureLinkQuality(link: PeerLink | undefined): LinkQuality {
  const { jitterMs, loss } = link?.via === 'direct' ? link.quality : {}
  const { bandwidthKbps, reliability } = link?.quality ?? {}
  return { jitterMs, loss, bandwidthKbps, reliability }
}

/**
 * Lists the rooms that we are in, with their links. `edgeHandler` names the code in a room's
 * Durable Object that receives what the caller sends with `sendToEdge`, such as its report on these
 * links.
 */
export function listLinksByRoom(peering: Peering, edgeHandler: string): RoomLinks[] {
  // Of the rooms that a feature has to itself, we list only those of a topic's subscribers.
  const connections = [...peering.connections].filter(
    ({ isCurrent, name }) => isCurrent || name.startsWith(GROUP_PREFIX),
  )

  // The edge assigns us an address when it accepts our join.
  const joined = connections.filter(({ machine }) => machine.address !== undefined)
  return joined.map((connection) => toRoomLinks(peering, connection, edgeHandler))
}

export function toRoomLinks(
  peering: Peering,
  connection: RoomConnection,
  edgeHandler: string,
): RoomLinks {
  return {
    name: connection.name,
    links: listMemberLinks(connection, peering.links.all.values()),
    sendToEdge: (bytes) => sendToEdge(connection, edgeHandler, bytes),
  }
}

/** Returns the links to those members of the room that its socket can reach. */
function listMemberLinks({ machine }: RoomConnection, links: Iterable<PeerLink>): RoomLink[] {
  const memberLinks: RoomLink[] = []
  for (const link of links) {
    const member = machine.roster.get(link.connectionId)
    if (member !== undefined && machine.canReach(link.connectionId)) {
      memberLinks.push({
        peer: link.id,
        address: member.address,
        via: link.isReachable ? link.via : undefined,
        roundTripMs: link.roundTripMs,
        ...measureLinkQuality(link),
      })
    }
  }

  return memberLinks
}

function sendToEdge(connection: RoomConnection, edgeHandler: string, bytes: Uint8Array): void {
  connection.machine.outgoing.pushUrgent(encodeFeatureMessage({ feature: edgeHandler, bytes }))
  connection.dispatch({ kind: 'endOfTurn' }) // This flushes the socket's queue.
}
