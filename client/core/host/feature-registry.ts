// Connects features to one client. The registry creates the `FeatureHost` through which each
// feature uses the client. In the other direction, the client calls the registry when a link
// changes, a feature's message arrives or the client closes, and the registry passes that on to the
// features.
//
// An *endpoint* is one running client of a peer. Its link is *visible* if the application shares a
// room with it.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type KnownMember, lacks } from '../../../protocol/core/room/client/roster.ts'
import {
  encodeFeatureMessage,
  tryDecodeFeatureMessage,
} from '../../../protocol/core/wire/feature-message.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Via } from '../api.ts'
import type { FeatureName } from '../base/missing-feature.ts'
import type { FeatureStatus } from '../base/status-report.ts'
import type { Endpoint, PeerId } from '../base/types.ts'
import { getClient, type WaypostClient } from '../client.ts'
import { EdgeClock } from '../edge/edge-clock.ts'
import type { ClientFeatures, Extensions, SendListener } from '../extensions.ts'
import { memoryStorage } from '../identity/memory-storage.ts'
import { storageOfFeature } from '../identity/storage.ts'
import type { Handling } from '../link/handling.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { RoomRelay } from '../link/relay.ts'
import { EarlyMessages } from './early-messages.ts'
import { createEdgeAccess } from './edge-access.ts'
import type { FeatureHost, FeaturePeers } from './feature-host.ts'
import { checkForImpostor, updateUnapproved } from './impostors.ts'
import { attachMeter } from './link-measurements.ts'
import { toOwnIdentity } from './own-identity.ts'
import { createRouterPort } from './router-port.ts'

/** What one feature has registered through its host. */
interface RegisteredFeature {
  readonly peerHandlers: ((endpoint: Endpoint, isConnected: boolean) => void)[]
  readonly messageHandlers: ((from: Endpoint, bytes: Uint8Array) => void)[]
  readStatus: () => unknown
  /** The right that a peer needs in order to use this feature. */
  right?: keyof typeof DENIED
}

const featureNames = new WeakMap<FeatureHost, string>()

/**
 * Returns the host through which the named feature uses this client. Later calls return the same
 * host.
 *
 * @example
 * const { peers } = getFeatureHost(waypost, 'greeter')
 * peers.onMessage((from, bytes) => console.log(`${from.id} sent ${bytes.length} bytes`))
 */
export function getFeatureHost(waypost: object, feature: string): FeatureHost {
  return getRegistry(getClient(waypost)).getHost(feature)
}

export function getFeatureName(host: FeatureHost): string {
  return featureNames.get(host) as string
}

/**
 * Plugs a feature into extension points of the core. Throws if another feature already uses one of
 * them.
 */
export function extendCore(host: FeatureHost, extensions: Extensions): void {
  getRegistry(getClient(host.waypost)).extend(getFeatureName(host), extensions)
}

/** Returns what the client's features have passed to `extendCore` so far. */
export function getExtensions(host: FeatureHost): Readonly<Extensions> {
  return getRegistry(getClient(host.waypost)).extensions
}

/**
 * Calls the listener whenever the application sends on one of the client's own channels. Returns a
 * function that removes it.
 */
export function watchSends(host: FeatureHost, listener: SendListener): () => void {
  return getRegistry(getClient(host.waypost)).watchSends(listener)
}

/** Returns true if the application has passed the feature to `connect()`. */
export function hasFeature(host: FeatureHost, feature: FeatureName): boolean {
  return getClient(host.waypost).hasFeature(feature)
}

/** A client gets its registry when the first feature opens. */
export function getRegistry(client: WaypostClient): FeatureRegistry {
  if (client.features instanceof FeatureRegistry) {
    return client.features
  }

  const registry = new FeatureRegistry(client)
  client.features = registry

  return registry
}

class FeatureRegistry implements ClientFeatures {
  readonly extensions: Extensions = {}
  readonly #linkHandlers: ((endpoint: Endpoint) => void)[] = []
  readonly #memberHandlers: (() => void)[] = []
  readonly #sendListeners = new Set<SendListener>()
  /** For each extension, the name of the feature that supplies it. */
  readonly #suppliers = new Map<string, string>()
  readonly #client: WaypostClient
  readonly #earlyMessages: EarlyMessages
  readonly #hosts = new Map<string, FeatureHost>()
  readonly #features = new Map<string, RegisteredFeature>()
  /** The links that we have reported to the features as connected. */
  readonly #connected = new Set<PeerLink>()
  readonly #closeHandlers: (() => Promise<unknown>)[] = []
  readonly #closing = new AbortController()
  readonly #clock: EdgeClock

  constructor(client: WaypostClient) {
    this.#client = client
    this.#clock = new EdgeClock(client.parts.edges, this.#closing.signal)
    this.#earlyMessages = new EarlyMessages(client)

    for (const link of client.links.all.values()) {
      if (isUsableByFeatures(link)) {
        this.#connected.add(link)
      }

      attachMeter(link, client)
    }

    if (client.isClosed) {
      this.abort() // The client closed while the features were still loading.
    }
  }

  // ---- hosts and extensions ---------------------------------------------------------------------

  getHost(name: string): FeatureHost {
    const host = this.#hosts.get(name) ?? this.#createHost(name)
    this.#hosts.set(name, host)
    featureNames.set(host, name)

    return host
  }

  #createHost(name: string): FeatureHost {
    const feature: RegisteredFeature = {
      peerHandlers: [],
      messageHandlers: [],
      readStatus: () => undefined,
    }
    this.#features.set(name, feature)

    const client = this.#client
    const { parts, links } = client
    parts.storage ??= memoryStorage()

    return {
      waypost: client.api,
      self: toOwnIdentity(parts, parts.identity, name),
      suite: parts.suite,
      peers: this.#createPeers(name, feature),
      storage: storageOfFeature(parts.storage, name, parts.network),
      edge: createEdgeAccess({ edges: parts.edges, links, clock: this.#clock }),
      report: {
        dropped: client.dropped,
        failure: (activity) => parts.failures.reporter(`${name}: ${activity}`),
        status: (read) => {
          feature.readStatus = read
        },
        get tracer() {
          return client.roomTracer
        },
      },
      signal: this.#closing.signal,
      onClose: (save) => {
        this.#closeHandlers.push(save)
      },
    }
  }

  #createPeers(name: string, feature: RegisteredFeature): FeaturePeers {
    const client = this.#client

    return {
      onChange: (handler) => {
        feature.peerHandlers.push(handler)
        for (const link of this.#connected) {
          handler(link, true)
        }
      },
      send: async (to, bytes, { reliable = true, mayHandshake = false, ...options } = {}) => {
        const link = linkTo(client, to, name)
        const canHandshake = mayHandshake && link?.via !== undefined
        if (link === undefined || !(link.isReachable || canHandshake)) {
          throw unreachableError(to)
        }

        const message = encodeFeatureMessage({ feature: name, bytes })
        if (reliable) {
          await link.send('service', message, { share: 'live', ...options })
        } else {
          link.sendDatagram(message)
        }
      },
      onMessage: (handler) => {
        feature.messageHandlers.push(handler)
      },
      onStream: (handler) => {
        client.streamHandlers.set(streamLabel(name), (stream, from) =>
          this.#checkRight(feature, from) ? handler(stream, from) : stream.reset(),
        )
      },
      requireRight: (right) => {
        feature.right = right
      },
      isBlocked: (peer) => client.links.blocked.has(peer),
    }
  }

  /** Returns true if the endpoint may use the feature. Otherwise, counts a dropped message. */
  #checkRight({ right }: RegisteredFeature, { connectionId }: Endpoint): boolean {
    if (right === undefined) {
      return true
    }

    const { links } = this.#client
    const link = links.all.get(connectionId)
    const access = link?.rights.forFeatures

    // A room reports its members' rights only if the edge restricts access. Without such a report,
    // we allow an endpoint if it is visible, or if we have seen no sign of such a restriction.
    const isAllowedByDefault = link?.isVisible || !links.hasSeenRights
    const isAllowed = access ? !lacks({ access }, DENIED[right]) : isAllowedByDefault
    if (!isAllowed) {
      this.#client.dropped('not-allowed')
    }

    return isAllowed
  }

  extend(feature: string, extensions: Extensions): void {
    for (const point of Object.keys(extensions)) {
      const supplier = this.#suppliers.get(point) ?? feature
      if (supplier !== feature) {
        throw new RangeError(`extend: the feature '${supplier}' already supplies ${point}`)
      }

      this.#suppliers.set(point, feature)
    }

    Object.assign(this.extensions, extensions)

    const { parts } = this.#client
    // A platform without WebRTC can connect directly after all with a feature's own transport.
    if (extensions.connector && parts.notDirect === 'no-webrtc') {
      parts.notDirect = undefined
    }

    extensions.messageRouter?.install(createRouterPort(this.#client))
  }

  // ---- watching the client ----------------------------------------------------------------------

  /** Calls the handler on every change of a link. */
  onLinkChange(handler: (endpoint: Endpoint) => void): void {
    this.#linkHandlers.push(handler)
  }

  /** Calls the handler when the members of one of the application's rooms have changed. */
  onMembersChange(handler: () => void): void {
    this.#memberHandlers.push(handler)
  }

  watchSends(listener: SendListener): () => void {
    this.#sendListeners.add(listener)
    return () => this.#sendListeners.delete(listener)
  }

  // ---- calls from the client --------------------------------------------------------------------

  readonly onSend: SendListener = (...call) => {
    for (const listener of this.#sendListeners) {
      listener(...call)
    }
  }

  /** Holds a message from an endpoint that the application cannot see yet. */
  hold(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    if (this.#closing.signal.aborted) {
      handling.refuse('unwanted')
    } else {
      this.#earlyMessages.hold(from, bytes, via, handling)
    }
  }

  /** Notifies all features when an endpoint connected or disconnected. */
  linkChanged(link: PeerLink): void {
    attachMeter(link, this.#client)

    if (link.isVisible) {
      this.#earlyMessages.release(link)
    }

    for (const handler of this.#linkHandlers) {
      handler(link)
    }

    const isConnected = isUsableByFeatures(link) && !link.isClosed
    const wasConnected = this.#connected.has(link)
    if (isConnected === wasConnected) {
      return
    }

    if (isConnected) {
      this.#connected.add(link)
    } else {
      this.#connected.delete(link)
    }

    for (const { peerHandlers } of this.#features.values()) {
      for (const handler of peerHandlers) {
        handler(link, isConnected)
      }
    }
  }

  /** Passes a message to the feature that it names. It is ignored if that feature is not open. */
  receive(from: Endpoint, message: Uint8Array): void {
    const decoded = tryDecodeFeatureMessage(message)
    if (decoded === undefined) {
      return this.#client.dropped('malformed')
    }

    const feature = this.#features.get(decoded.feature)
    if (feature === undefined || !this.#checkRight(feature, from)) {
      return
    }

    const bytes = decoded.bytes.slice()
    for (const handler of feature.messageHandlers) {
      handler(from, bytes)
    }
  }

  get status(): FeatureStatus {
    const status: Record<string, unknown> = {}
    for (const [name, { readStatus }] of this.#features) {
      const value = readStatus()
      if (value !== undefined) {
        status[name] = value
      }
    }

    return status
  }

  checkUser(room: RoomRelay, member: KnownMember): void {
    checkForImpostor(this.#client, room, member)
  }

  checkUsers(): void {
    for (const room of this.#client.allRooms) {
      for (const member of room.members) {
        this.checkUser(room.connection, member)
      }
    }
  }

  checkUnapproved(room: string, member: KnownMember): void {
    updateUnapproved(this.#client, room, member)
  }

  membersChanged(): void {
    for (const handler of this.#memberHandlers) {
      handler()
    }
  }

  /** Tells the features that the client is closing. */
  abort(cause?: unknown): void {
    this.#earlyMessages.close()
    this.#closing.abort(new WaypostError('closed', 'this Waypost is closed', { cause }))
  }

  /** Waits for the features to save their work. */
  async close(): Promise<void> {
    const saving = this.#closeHandlers.map((save) => save())
    // Every feature gets to finish before a failure is reported.
    await Promise.allSettled(saving)
    await Promise.all(saving)
  }
}

/**
 * If the application cannot see an endpoint, features may use its link only while it is direct, so
 * that features cause no relay costs at the edge.
 */
function isUsableByFeatures({ isReachable, isVisible, via }: PeerLink): boolean {
  return isReachable && (isVisible || via === 'direct')
}

export const streamLabel = (feature: string) => `waypost/${feature}`

export function linkTo(
  { links }: WaypostClient,
  to: Endpoint | PeerId,
  feature: string,
): PeerLink | undefined {
  return typeof to === 'string' ? links.findRecipient(to, feature) : links.findByEndpoint(to)
}

export function unreachableError(to: Endpoint | PeerId): WaypostError {
  const peer = typeof to === 'string' ? to : to.id
  return new WaypostError('peer-unreachable', `the peer ${peer} is not connected`)
}
