// Implements `LinkControl`, through which features inspect and manage a client's links.

import type { WaypostClient } from '../client.ts'
import { Circuit } from '../link/circuit.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { ActiveRoom } from '../room/active-room.ts'
import type { LinkControl, LinkView } from './feature-host.ts'
import { joinedRooms, qualityOf } from './link-measurements.ts'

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
      for (const link of links.all.values()) {
        link.wake()
      }
    },
    connect: (endpoint) => links.to(endpoint)?.connect(),
    reveal: (endpoint) => links.to(endpoint) && links.reveal(endpoint),
    holdWhile: (needs) => {
      links.holders.add(needs)
      return () => links.holders.delete(needs)
    },
    close: (endpoint) => {
      const link = links.to(endpoint)
      if (link !== undefined && !viewOf(link, client).isUsed) {
        links.end(link)
      }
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
      ) {
        return undefined
      }

      return new Circuit(endpoint, forward, parts, links, (link) => client.directChanged(link))
    },
    get activity() {
      return activityOf(client)
    },
    // If the WebRTC code fails to load, allow only relayed candidates, so that a call cannot reveal
    // the address of a `relayOnly` client.
    rtcConfiguration: async () =>
      (await links.loadDirect())?.rtcConfiguration() ?? { iceTransportPolicy: 'relay' },
    get usesEdgeTurn() {
      return links.direct?.turn !== undefined
    },
    get rooms() {
      return joinedRooms(client, feature)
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
