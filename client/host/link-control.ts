// A client's links, for features that decide which peers it connects to, and how.

import type { LinkQuality } from '../../protocol/core/link/link-meter.ts'
import type { Endpoint, PeerId } from '../core/base/endpoint.ts'
import { oncePer } from '../core/base/once-per.ts'
import { Circuit, type Forward } from '../core/link/circuit.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { PeerLinkSettings } from '../core/link/send-options.ts'
import { getClient } from '../runtime/client.ts'
import { getPeering, type Peering } from '../runtime/peering.ts'
import type { FeatureHost } from './feature-host.ts'
import { getRegistry } from './feature-registry.ts'
import { measureLinkQuality } from './link-measurements.ts'

interface LinkControl {
  readonly all: readonly LinkView[]
  /** Returns the link to an endpoint, or to the peer's best endpoint. */
  find(target: Endpoint | PeerId): LinkView | undefined
  /** Calls the handler when a link has changed its path, or has ended. */
  onChange(handler: (endpoint: Endpoint) => void): void
  /** Opens a direct connection to an endpoint that is reachable through a room or a circuit. */
  connect(endpoint: Endpoint): void
  /** Like `connect`, but leaves the first offer to the endpoint, so that two do not collide. */
  awaitOffer(endpoint: Endpoint): void
  /** Lets the application exchange messages with the endpoint, as if they shared a room. */
  reveal(endpoint: Endpoint): void
  /**
   * Holds the links for which `needs` returns true. A held link outlives its last room for as long
   * as its direct connection works, and is pinged often even while idle. Returns a function that
   * ends this.
   */
  holdWhile(needs: (endpoint: Endpoint) => boolean): () => void
  /**
   * Ends the link, unless it `isUsed`. Being held with `holdWhile` does not protect it from this.
   */
  close(endpoint: Endpoint): void
  /**
   * Opens a link that is relayed through a third peer. Returns undefined if the endpoint is
   * blocked, or can already be reached in another way. The circuit calls `forward` with the frames
   * that you are to carry to the forwarder.
   */
  openCircuit(
    endpoint: Endpoint,
    forward: Forward,
    options?: CircuitOptions,
  ): CircuitEnd | undefined
}

interface CircuitOptions {
  /** Pass true if the link's other relays do not work, or may not lead to the endpoint. */
  readonly isCutOff?: boolean
  /** Names whoever hands us the frames, such as an IP address, if that may be an impostor. */
  readonly source?: string
}

/** Our end of a circuit. */
export interface CircuitEnd {
  /** True once a new frame that only the endpoint can have made has arrived through it. */
  readonly isProven: boolean
  /** Call this with the bytes that the other end has passed to its `forward`. */
  receive(frame: Uint8Array): void
  /** Call this once the other end has answered, with a callback for when the circuit stalls. */
  confirm(onStall: () => void): void
  /** A direct connection that was made through the circuit stays open. */
  close(): void
}

interface LinkView {
  readonly endpoint: Endpoint
  /** True if the link has a carrier and keys, so that a message can be sent now. */
  readonly isReachable: boolean
  /** True if a direct connection exists or is being made. */
  readonly hasOrAwaitsDirect: boolean
  /** True if a direct connection is open. */
  readonly isDirectOpen: boolean
  /** True if messages take the direct connection, and the endpoint answers there. */
  readonly isDirectInUse: boolean
  /**
   * When the direct connection was last known to be alive. Undefined unless it is open. An idle
   * link is rarely pinged, so it counts as alive right now unless a ping has failed.
   */
  readonly directAliveAtMs: number | undefined
  readonly roundTripMs: number | undefined
  /**
   * True if the application can see the endpoint, one of our rooms keeps the link in use, or a
   * stream is open.
   */
  readonly isUsed: boolean
}

export const getLinks = /* @__PURE__ */ oncePer((host: FeatureHost): LinkControl => {
  const client = getClient(host.waypost)
  const peering = getPeering(client)
  const { links } = peering

  return {
    get all() {
      return [...links.all.values()].map((link) => toLinkView(link, peering))
    },
    find: (target) => {
      const link =
        typeof target === 'string' ? links.findByPeer(target) : links.findByEndpoint(target)
      return link && toLinkView(link, peering)
    },
    onChange: (handler) => getRegistry(client).watchLinks(handler),
    connect: (endpoint) => links.findByEndpoint(endpoint)?.connect(),
    awaitOffer: (endpoint) => links.findByEndpoint(endpoint)?.awaitOffer(),
    reveal: (endpoint) => links.findByEndpoint(endpoint)?.reveal(),
    holdWhile: (needs) => {
      links.holders.add(needs)
      return () => links.holders.delete(needs)
    },
    close: (endpoint) => {
      const link = links.findByEndpoint(endpoint)
      if (link !== undefined && !isLinkUsed(link, peering)) {
        links.end(link)
      }
    },
    openCircuit: (endpoint, forward, { isCutOff = false, source } = {}) => {
      if (!mayOpenCircuit(peering, endpoint, isCutOff)) {
        return undefined
      }

      return new Circuit(endpoint, forward, links, source)
    },
  }
})

function mayOpenCircuit({ links, parts }: Peering, endpoint: Endpoint, isCutOff: boolean): boolean {
  const isSelf = endpoint.connectionId === parts.identity.connectionId
  if (isSelf || links.blocked.has(endpoint.id)) {
    return false
  }

  // A forwarder can drop frames, so we open no circuit to a peer that is already reachable.
  return links.findByEndpoint(endpoint)?.via === undefined || isCutOff
}

function toLinkView(link: PeerLink, peering: Peering): LinkView {
  const { directAliveAtMs } = link

  return {
    endpoint: link,
    isReachable: link.isReachable,
    hasOrAwaitsDirect: link.hasDirectConnection,
    isDirectOpen: directAliveAtMs !== undefined,
    isDirectInUse: link.via === 'direct' && link.isDirectAlive,
    roundTripMs: link.roundTripMs,
    directAliveAtMs,
    isUsed: isLinkUsed(link, peering),
  }
}

function isLinkUsed(link: PeerLink, { connections, streams }: Peering): boolean {
  const isUsedByRoom = [...connections].some(
    (room) => room.keepsLinksInUse && room.machine.roster.get(link.connectionId),
  )
  const hasStreams = (streams?.count(link) ?? 0) > 0

  return link.isVisible || isUsedByRoom || hasStreams
}

// ---- settings and measurements ------------------------------------------------------------------
//
// The feature `connections` uses these to share out bandwidth and to choose forwarders.

interface LinkTuning {
  /** Applies validated settings to all current and future links. */
  configure(settings: Partial<PeerLinkSettings>): void
  /**
   * Returns what has been measured on the link's current path. The relay has no jitter or loss,
   * because it is not pinged.
   */
  getQuality(endpoint: Endpoint): LinkQuality
  readonly activity: LinkActivity
}

/** A snapshot of how the client uses its links. Times are readings of `nowMs`. */
interface LinkActivity {
  /** When this client last sent an unreliable message. */
  readonly datagramAtMs: number
  /** When the application last sent anything on a channel of an open room, or of the client. */
  readonly messageAtMs: number
}

export function getLinkTuning(host: FeatureHost): LinkTuning {
  const client = getClient(host.waypost)
  const { links, rooms } = getPeering(client)

  return {
    configure: (settings) => {
      Object.assign(links.settings, settings)
      // The new settings may let a link send now, or change its next deadline.
      for (const link of links.all.values()) {
        link.wake()
      }
    },
    getQuality: (endpoint) => measureLinkQuality(links.findByEndpoint(endpoint)),
    get activity() {
      const datagramTimes = [...links.all.values()].map(({ datagramAtMs }) => datagramAtMs)
      const roomTimes = [...rooms.values()].map((room) => room.channels.sentAtMs)

      return {
        datagramAtMs: Math.max(0, ...datagramTimes),
        messageAtMs: Math.max(client.channels.sentAtMs, ...roomTimes),
      }
    },
  }
}
