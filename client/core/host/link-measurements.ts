// Measures the reliability and bandwidth of a client's links, and lists the links by room. Features
// use these measurements, and so does the code that reports metrics to the edge. A *link* is the
// encrypted connection to one running client of a peer.

import { LinkMeter, type LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import { GROUP_PREFIX } from '../../../protocol/core/room/origin.ts'
import { encodeFeatureMessage } from '../../../protocol/core/wire/feature-message.ts'
import type { Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import type { PeerId } from '../base/endpoint.ts'
import type { WaypostClient } from '../client.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { RoomConnection } from '../room/room-connection.ts'

export interface RoomLinks {
  readonly name: string
  readonly links: readonly RoomLink[]
  /**
   * Sends bytes to this feature's handler in the room's Durable Object, batched with the other
   * frames of this event loop turn.
   */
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
export function attachMeter(link: PeerLink, client: WaypostClient): void {
  const meter = new LinkMeter()
  link.measureWith({
    read: () => meter.qualityOn(link.via),
    track(bytes, sending) {
      meter.onSent(bytes, nowMs())
      client.monitor?.linkUsed(link)

      sending.then(
        (via) => meter.onSettled(bytes, via, nowMs()),
        ({ code, cause }) => {
          const hasFailed = LINK_FAILURE_CODES.includes(code) && !cause
          meter.onSettled(bytes, hasFailed ? 'failed' : 'cancelled', nowMs())
          client.monitor?.linkUsed(link, hasFailed)
        },
      )
    },
  })
}

/** Jitter and loss come from pings, so they are known only for a direct connection. */
export function measureLinkQuality(link: PeerLink | undefined): LinkQuality {
  const { jitterMs, loss } = link?.via === 'direct' ? link.status : {}
  return { jitterMs, loss, ...link?.quality }
}

/**
 * Lists the rooms that we are in, with their links. That includes *groups*, the hidden rooms in
 * which the subscribers of a topic meet.
 */
export function listJoinedRooms(client: WaypostClient, feature: string): RoomLinks[] {
  const groups = [...client.allRooms].filter(({ name }) => name.startsWith(GROUP_PREFIX))
  const connections = [...client.rooms.values(), ...groups].map(({ connection }) => connection)
  // The edge assigns us an address when it accepts our join.
  const joined = connections.filter(({ machine }) => machine.address !== undefined)

  return joined.map((connection) => toRoomLinks(connection, client, feature))
}

function toRoomLinks(
  connection: RoomConnection,
  { links }: WaypostClient,
  feature: string,
): RoomLinks {
  const { name, machine } = connection
  return {
    name,
    links: [...links.all.values()].flatMap((link) => {
      const { connectionId } = link
      const member = machine.canReach(connectionId) ? machine.roster.get(connectionId) : undefined
      if (member === undefined) {
        return []
      }

      const { id: peer, roundTripMs } = link
      const via = link.isReachable ? link.via : undefined
      return [{ peer, address: member.address, via, roundTripMs, ...measureLinkQuality(link) }]
    }),
    sendToEdge: (bytes) => {
      machine.outgoing.pushUrgent(encodeFeatureMessage({ feature, bytes }))
      connection.dispatch({ kind: 'endOfTurn' })
    },
  }
}
