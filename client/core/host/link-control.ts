// A client's links, for features that decide which peers it connects to.
//
// An *endpoint* is one running client of a peer, and a *link* is our encrypted connection to it. A
// link has one or more *paths*: a direct WebRTC connection, the relay of a room, or a *circuit*,
// in which a third peer (the *forwarder*) relays it.

import { oncePer } from '../base/once-per.ts'
import type { Endpoint, PeerId } from '../base/types.ts'
import { getClient, type WaypostClient } from '../client.ts'
import { Circuit, type Forward } from '../link/circuit.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { ActiveRoom } from '../room/active-room.ts'
import type { FeatureHost } from './feature-host.ts'
import { getRegistry } from './feature-registry.ts'

export interface LinkControl {
  readonly all: readonly LinkView[]
  /** Returns the link to an endpoint, or to the peer's latest endpoint. */
  find(endpoint: Endpoint | PeerId): LinkView | undefined
  /** Calls the handler when a link has changed its path, or has ended. */
  onChange(handler: (endpoint: Endpoint) => void): void
  /** Opens a direct connection to an endpoint that is reachable through a room or a circuit. */
  connect(endpoint: Endpoint): void
  /** Lets the application exchange messages with the endpoint, as if they shared a room. */
  reveal(endpoint: Endpoint): void
  /**
   * Holds the links for which `needs` returns true. A held link outlives its last room for as long
   * as its direct connection works, and is pinged often even while idle. Returns a function that
   * ends this.
   */
  holdWhile(needs: (endpoint: Endpoint) => boolean): () => void
  /** Ends the link, unless it is still needed (see `LinkView.isUsed`). */
  close(endpoint: Endpoint): void
  /**
   * Opens a link that is relayed through a third peer. Returns undefined if the endpoint is
   * blocked, or can already be reached in another way. Pass `isCutOff` if you have established that
   * the link's other paths do not work.
   */
  openCircuit(endpoint: Endpoint, forward: Forward, isCutOff?: boolean): CircuitEnd | undefined
}

export type CircuitEnd = Pick<Circuit, 'receive' | 'confirm' | 'close'>

export interface LinkView {
  readonly endpoint: Endpoint
  /** True if a path has finished its handshake, so that a message can be sent now. */
  readonly isReachable: boolean
  /** True if a direct connection exists or is being made. */
  readonly isConnecting: boolean
  /**
   * When something last arrived on the direct connection. Undefined unless that connection is open.
   * For an idle link, which is rarely pinged, this is the current time until a ping fails.
   */
  readonly receivedAtMs: number | undefined
  readonly roundTripMs: number | undefined
  /**
   * True if the link is needed: the application can see the endpoint, a room depends on the link,
   * or a stream is open.
   */
  readonly isUsed: boolean
}

/** Which direct connections this client can make. */
export interface Connectivity {
  /** False if the platform or the application allows no direct connections. */
  readonly canConnect: boolean
  /** False if this client is behind a NAT or a firewall that most peers cannot traverse. */
  readonly isReachable: boolean
  /** Resolves to the configuration for an `RTCPeerConnection`, with current TURN credentials. */
  rtcConfiguration(): Promise<RTCConfiguration>
  /** True if that configuration should contain TURN servers with credentials from the edge. */
  readonly usesEdgeTurn: boolean
}

/**
 * The rooms whose members' links do not count as used (see `LinkView.isUsed`), so that a feature
 * may close them. meeting.ts adds rooms to this set.
 */
export const roomsWithoutHold = new WeakSet<ActiveRoom>()

export const getLinks = /* @__PURE__ */ oncePer((host: FeatureHost): LinkControl => {
  const client = getClient(host.waypost)
  const { links } = client

  return {
    get all() {
      return [...links.all.values()].map((link) => toLinkView(link, client))
    },
    find: (endpoint) => {
      const link =
        typeof endpoint === 'string' ? links.findByPeer(endpoint) : links.findByEndpoint(endpoint)
      return link && toLinkView(link, client)
    },
    onChange: (handler) => getRegistry(client).onLinkChange(handler),
    connect: (endpoint) => links.findByEndpoint(endpoint)?.connect(),
    reveal: (endpoint) => links.findByEndpoint(endpoint)?.reveal(),
    holdWhile: (needs) => {
      links.holders.add(needs)
      return () => links.holders.delete(needs)
    },
    close: (endpoint) => {
      const link = links.findByEndpoint(endpoint)
      if (link !== undefined && !toLinkView(link, client).isUsed) {
        links.end(link)
      }
    },
    openCircuit: (endpoint, forward, isCutOff = false) => {
      if (!mayOpenCircuit(client, endpoint, isCutOff)) {
        return undefined
      }

      const onChange = (link: PeerLink) => client.directChanged(link)
      return new Circuit(endpoint, forward, client.parts, links, onChange)
    },
  }
})

export const getConnectivity = /* @__PURE__ */ oncePer((host: FeatureHost): Connectivity => {
  const { parts, links } = getClient(host.waypost)

  return {
    get canConnect() {
      return parts.notDirect === undefined
    },
    get isReachable() {
      return links.direct?.nat !== 'symmetric' && links.direct?.nat !== 'udp-blocked'
    },
    async rtcConfiguration() {
      const direct = await links.loadDirect()

      // If the WebRTC code fails to load, allow only relayed candidates, so that a call cannot
      // reveal the address of a `relayOnly` client.
      return direct?.rtcConfiguration() ?? { iceTransportPolicy: 'relay' }
    },
    get usesEdgeTurn() {
      return links.direct?.turn !== undefined
    },
  }
})

function mayOpenCircuit(
  { links, parts }: WaypostClient,
  endpoint: Endpoint,
  isCutOff: boolean,
): boolean {
  const isSelf = endpoint.connectionId === parts.identity.connectionId
  if (isSelf || links.blocked.has(endpoint.id)) {
    return false
  }

  const existing = links.all.get(endpoint.connectionId)
  if (existing === undefined) {
    return true
  }

  // A forwarder can forge signals and drop records, so we open no circuit to a peer that is already
  // reachable.
  const isSamePeer = existing.id === endpoint.id
  const hasNoWorkingPath = existing.via === undefined || isCutOff
  return isSamePeer && hasNoWorkingPath
}

function toLinkView(link: PeerLink, { links, allRooms, streams }: WaypostClient): LinkView {
  const { isReachable, hasDirectConnection: isConnecting, roundTripMs, connectionId } = link
  const isHeldByRoom = [...allRooms].some(
    (room) => !roomsWithoutHold.has(room) && room.connection.machine.roster.get(connectionId),
  )
  const hasStreams = (streams?.count(link) ?? 0) > 0

  return {
    endpoint: link,
    isReachable,
    isConnecting,
    roundTripMs,
    receivedAtMs: links.direct?.receivedAtMs(link),
    isUsed: link.isVisible || isHeldByRoom || hasStreams,
  }
}
