// Implements `LinkControl`, through which features inspect and manage a client's links.

import { LinkMeter, type LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import { GROUP_PREFIX } from '../../../protocol/core/room/origin.ts'
import { encodeFeatureMessage } from '../../../protocol/core/wire/feature-message.ts'
import { nowMs } from '../base/clock.ts'
import type { WaypostClient } from '../client.ts'
import { Circuit } from '../link/circuit.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { ActiveRoom } from '../room/active-room.ts'
import type { RoomConnection } from '../room/room-connection.ts'
import type { LinkControl, LinkView, RoomLinks } from './feature-host.ts'

/** The rooms in which being a member does not make a link count as used. */
export const roomsWithoutHold = new WeakSet<ActiveRoom>()

export function linkControl(
  client: WaypostClient,
  feature: string,
  onChange: LinkControl['onChange'],
): LinkControl {
  const { parts, links } = client
  return {
    get canConnect() {
      return parts.notDirect === undefined
    },
    get isReachable() {
      return links.direct?.nat !== 'symmetric' && links.direct?.nat !== 'udp-blocked'
    },
    get isEdgeClosed() {
      return links.hasSeenRights || parts.edges.client.tokens !== undefined
    },
    get all() {
      return [...links.all.values()].map((link) => viewOf(link, client))
    },
    of: (endpoint) => {
      const link = typeof endpoint === 'string' ? links.of(endpoint) : links.to(endpoint)
      return link && viewOf(link, client)
    },
    qualityOf: (endpoint) => qualityOf(links.to(endpoint)),
    onChange,
    configure: (settings) => {
      Object.assign(links.settings, settings)
      for (const link of links.all.values()) link.wake()
    },
    connect: (endpoint) => links.to(endpoint)?.connect(),
    reveal: (endpoint) => links.to(endpoint) && links.reveal(endpoint),
    holdWhile: (needs) => {
      links.holders.add(needs)
      return () => links.holders.delete(needs)
    },
    close: (endpoint) => {
      const link = links.to(endpoint)
      if (link !== undefined && !viewOf(link, client).isUsed) links.end(link)
    },
    openCircuit: (endpoint, forward, isCutOff = false) => {
      // A relay peer can forge signals and drop records, so we open no circuit to a peer that is
      // already reachable.
      const known = links.all.get(endpoint.connectionId)
      const isTaken =
        known !== undefined && (known.id !== endpoint.id || (!!known.via && !isCutOff))
      if (
        isTaken ||
        links.blocked.has(endpoint.id) ||
        endpoint.connectionId === parts.identity.connectionId
      )
        return undefined
      return new Circuit(endpoint, forward, parts, links, (link) => client.directChanged(link))
    },
    get activity() {
      return activityOf(client)
    },
    // If the WebRTC code fails to load, allow only relayed candidates, so that a call cannot reveal
    // the address of a `relayOnly` client.
    rtcConfiguration: async () =>
      (await links.loadDirect())?.rtcConfiguration() ?? { iceTransportPolicy: 'relay' },
    get rooms() {
      const groups = [...client.allRooms].filter(({ name }) => name.startsWith(GROUP_PREFIX))
      const all = [...client.rooms.values(), ...groups].map(({ connection }) => connection)
      const joined = all.filter(({ machine }) => machine.address !== undefined)
      return joined.map((room) => roomLinks(room, client, feature))
    },
  }
}

/**
 * The errors that count against a link's reliability. One with a `cause` is a rejection by the
 * peer, which the link did deliver.
 */
const LINK_FAILURES = ['timeout', 'peer-unreachable']

/** Starts measuring the link's reliability and bandwidth, unless that has already been done. */
export function attachMeter(link: PeerLink): void {
  if (link.meter !== undefined) return
  const meter = new LinkMeter()
  link.meter = {
    read: () => meter.qualityOn(link.via),
    track(bytes, sending) {
      meter.sent(bytes, nowMs())
      sending.then(
        (via) => meter.settled(bytes, via, nowMs()),
        ({ code, cause }) =>
          meter.settled(
            bytes,
            LINK_FAILURES.includes(code) && !cause ? 'failed' : 'cancelled',
            nowMs(),
          ),
      )
    },
  }
}

function activityOf({ links, features }: WaypostClient): LinkControl['activity'] {
  return {
    ...links.counts,
    datagramAtMs: Math.max(0, ...[...links.all.values()].map(({ datagramAtMs }) => datagramAtMs)),
    messageAtMs: links.messageAtMs,
    isRealtime: features?.extensions.hasRealtimeTraffic?.() === true,
  }
}

function qualityOf(link: PeerLink | undefined): LinkQuality {
  const { jitterMs, loss } = link?.via === 'direct' ? link.status : {}
  return { jitterMs, loss, ...link?.meter?.read() }
}

function viewOf(link: PeerLink, { links, allRooms, streams }: WaypostClient): LinkView {
  const { isReachable, isConnecting, roundTripMs, connectionId } = link
  const isInRoom = [...allRooms].some(
    (room) => !roomsWithoutHold.has(room) && room.connection.machine.roster.of(connectionId),
  )
  return {
    endpoint: link,
    isReachable,
    isConnecting,
    roundTripMs,
    receivedAtMs: links.direct?.receivedAtMs(link),
    isUsed: link.isVisible || isInRoom || (streams?.count(link) ?? 0) > 0,
  }
}

function roomLinks(
  connection: RoomConnection,
  { links }: WaypostClient,
  feature: string,
): RoomLinks {
  const { name, machine } = connection
  return {
    name,
    links: [...links.all.values()].flatMap((link) => {
      const { connectionId } = link
      const member = machine.canReach(connectionId) ? machine.roster.of(connectionId) : undefined
      if (member === undefined) return []
      const { id: peer, roundTripMs } = link
      const via = link.isReachable ? link.via : undefined
      return [{ peer, address: member.address, via, roundTripMs, ...qualityOf(link) }]
    }),
    sendToEdge: (bytes) => {
      machine.outgoing.push(encodeFeatureMessage({ feature, bytes }), true)
      connection.dispatch({ kind: 'endOfTurn' })
    },
  }
}
