// Implements `host.peers`, through which a feature exchanges messages with the same feature on
// other peers. Each message is tagged with the feature's name, and travels over the client's links.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { requestAbsenceNotice } from '../../protocol/core/wire/feature-absence.ts'
import {
  encodeFeatureMessage,
  tryDecodeFeatureMessage,
} from '../../protocol/core/wire/feature-message.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { lacks } from '../../protocol/rooms/client/roster.ts'
import type { Endpoint, PeerId } from '../core/base/endpoint.ts'
import type { Links } from '../core/link/links.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { Client } from '../runtime/client.ts'
import type { FeaturePeers, PeerSendOptions } from './feature-host.ts'

type Right = keyof typeof DENIED

/** What one feature has registered through `host.peers`. */
interface FeatureRegistration {
  readonly connectionHandlers: ((endpoint: Endpoint, isConnected: boolean) => void)[]
  readonly messageHandlers: ((from: Endpoint, bytes: Uint8Array) => void)[]
  readonly absenceHandlers: ((from: Endpoint) => void)[]
  /** The right that a peer needs in order to use this feature. */
  requiredRight?: Right
  /** True if even a blocked peer may learn that the feature is open. */
  isRevealedToBlockedPeers?: boolean
}

/** Passes the messages and the connection changes of a client's links to its features. */
export class PeerDispatcher {
  readonly #client: Client
  readonly #features = new Map<string, FeatureRegistration>()
  /** The links that we have reported to the features as connected. */
  readonly #connected: Set<PeerLink>

  constructor(client: Client) {
    this.#client = client
    this.#connected = new Set(
      [...(client.peering?.links.all.values() ?? [])].filter(isUsableByFeatures),
    )
  }

  /** Returns `host.peers` for the feature with this name. */
  addFeature(name: string): FeaturePeers {
    const client = this.#client
    const feature: FeatureRegistration = {
      connectionHandlers: [],
      messageHandlers: [],
      absenceHandlers: [],
    }
    this.#features.set(name, feature)

    return {
      onChange: (handler) => {
        feature.connectionHandlers.push(handler)
        for (const link of this.#connected) {
          handler(link, true)
        }
      },
      send: (to, bytes, options) => this.#send(name, to, bytes, options),
      onMessage: (handler) => {
        feature.messageHandlers.push(handler)
      },
      onAbsent: (handler) => {
        feature.absenceHandlers.push(handler)
      },
      onStream: (handler) => {
        client.streamHandlers.set(streamLabel(name), (stream, from) =>
          this.#admit(feature, from) ? handler(stream, from) : stream.reset(),
        )
      },
      requireRight: (right) => {
        feature.requiredRight = right
      },
      revealToBlockedPeers: () => {
        feature.isRevealedToBlockedPeers = true
      },
      isBlocked: (peer) => client.blocked.has(peer),
    }
  }

  async #send(
    feature: string,
    to: Endpoint | PeerId,
    bytes: Uint8Array,
    options: PeerSendOptions = {},
  ): Promise<void> {
    const { reliable = true, waitsForKeys = false, wantsAbsenceNotice, ...linkOptions } = options
    const link = findRecipientLink(this.#client, to, feature)
    if (link === undefined || !canSend(link, waitsForKeys)) {
      throw unreachableError(to)
    }

    const message = encodeFeatureMessage({ feature, bytes })
    if (reliable) {
      const payload = wantsAbsenceNotice ? requestAbsenceNotice(message) : message

      // Under a bandwidth limit, the message counts as live traffic by default.
      await link.send('service', payload, { share: 'live', ...linkOptions })
    } else {
      link.sendDatagram(message)
    }
  }

  /** Notifies all features if the link's endpoint has connected or disconnected. */
  pathChanged(link: PeerLink): void {
    const isConnected = isUsableByFeatures(link)
    const wasConnected = this.#connected.has(link)
    if (isConnected === wasConnected) {
      return
    }

    if (isConnected) {
      this.#connected.add(link)
    } else {
      this.#connected.delete(link)
    }

    for (const { connectionHandlers } of this.#features.values()) {
      for (const handler of connectionHandlers) {
        handler(link, isConnected)
      }
    }
  }

  /**
   * Passes a message to the feature that it names. Returns false if that feature counts as absent,
   * because it has no handler for messages, or is hidden from this sender.
   */
  receive(from: Endpoint, message: Uint8Array): boolean {
    const decoded = this.#decode(message)
    if (decoded === undefined || decoded.feature.messageHandlers.length === 0) {
      return false
    }

    if (this.#admit(decoded.feature, from)) {
      const bytes = decoded.bytes.slice()
      for (const handler of decoded.feature.messageHandlers) {
        handler(from, bytes)
      }
    }

    // A blocked peer must not learn which features we use, so to it they all seem absent.
    const isBlocked = this.#client.blocked.has(from.id)
    return !isBlocked || decoded.feature.isRevealedToBlockedPeers === true
  }

  /** Handles an endpoint's notice that it has not opened the feature to which we wrote. */
  receiveAbsenceNotice(from: Endpoint, message: Uint8Array): void {
    const feature = this.#decode(message)?.feature
    if (feature !== undefined && this.#admit(feature, from)) {
      for (const handler of feature.absenceHandlers) {
        handler(from)
      }
    }
  }

  /** Returns undefined if the message is malformed, or names a feature that we do not have. */
  #decode(message: Uint8Array): { feature: FeatureRegistration; bytes: Uint8Array } | undefined {
    const decoded = tryDecodeFeatureMessage(message)
    if (decoded === undefined) {
      this.#client.dropped('malformed')
      return undefined
    }

    const feature = this.#features.get(decoded.feature)
    return feature && { feature, bytes: decoded.bytes }
  }

  /** Returns true if the endpoint may use the feature. Otherwise, counts a dropped message. */
  #admit({ requiredRight }: FeatureRegistration, from: Endpoint): boolean {
    if (requiredRight === undefined || hasRight(this.#client.peering?.links, from, requiredRight)) {
      return true
    }

    this.#client.dropped('not-allowed')
    return false
  }
}

function hasRight(links: Links | undefined, endpoint: Endpoint, right: Right): boolean {
  const link = links?.findByEndpoint(endpoint)

  // On an edge that restricts access, each room reports what its members are denied.
  const access = link?.accessForFeatures
  if (access !== undefined) {
    const isDenied = lacks({ access }, DENIED[right])
    return !isDenied
  }

  // The endpoint shares a room with the application, and that room has denied it nothing.
  if (link?.isVisible) {
    return true
  }

  // We know nothing about this endpoint, so we trust it only if the edge seems to admit everyone.
  const isEdgeRestricted = links?.hasSeenRights
  return !isEdgeRestricted
}

/**
 * If the application cannot see an endpoint, features may use its link only while it is direct, so
 * that features cause no relay costs at the edge.
 */
function isUsableByFeatures({ isReachable, isClosed, isVisible, via }: PeerLink): boolean {
  return isReachable && !isClosed && (isVisible || via === 'direct')
}

/** A link has a route (`via`) as soon as a room can relay it, but is reachable only with keys. */
function canSend(link: PeerLink, waitsForKeys: boolean): boolean {
  return link.isReachable || (waitsForKeys && link.via !== undefined)
}

/** The label under which a feature's streams are opened and received. */
export const streamLabel = (feature: string) => `waypost/${feature}`

/**
 * Returns the link to an endpoint, or to a peer's best endpoint. An invalid peer id causes an
 * error, whose message names the feature.
 */
export function findRecipientLink(
  client: Client,
  to: Endpoint | PeerId,
  feature: string,
): PeerLink | undefined {
  return typeof to === 'string'
    ? client.findRecipient(to, feature)
    : client.peering?.links.findByEndpoint(to)
}

export function unreachableError(to: Endpoint | PeerId): WaypostError {
  const peer = typeof to === 'string' ? to : to.id
  return new WaypostError('peer-unreachable', `the peer ${peer} is not connected`)
}

/**
 * Adapts a handler for `peers.onChange` so that it is called only when a peer's first endpoint
 * connects, and when its last one disconnects.
 */
export function perPeer(
  handler: (peer: PeerId, isConnected: boolean) => void,
): (endpoint: Endpoint, isConnected: boolean) => void {
  const endpointCounts = new Map<PeerId, number>()
  return ({ id }, isConnected) => {
    const before = endpointCounts.get(id) ?? 0
    const after = before + (isConnected ? 1 : -1)
    if (after === 0) {
      endpointCounts.delete(id)
    } else {
      endpointCounts.set(id, after)
    }

    if (before === 0 || after === 0) {
      handler(id, isConnected)
    }
  }
}
