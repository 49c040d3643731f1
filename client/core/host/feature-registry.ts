// Connects features to one client, in both directions:
//
// - Features call the functions at the top of this file, above all `getFeatureHost`.
// - The client calls its `FeatureRegistry`, which it knows as `client.features`. The registry
//   passes each event on to the features, or to the helper that is responsible for it.
//
// A *link* is the connection to one *endpoint*, which is a running client of a peer.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { Via } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { FeatureName } from '../base/missing-feature.ts'
import type { FeatureStatus } from '../base/status-report.ts'
import { getClient, type WaypostClient } from '../client.ts'
import type { ClientFeatures, ListingRoom, SendListener } from '../client-features.ts'
import { getClientHandle } from '../client-handle.ts'
import { EdgeClock } from '../edge/edge-clock.ts'
import type { Extensions } from '../extensions.ts'
import { memoryStorage } from '../identity/memory-storage.ts'
import { storageOfFeature } from '../identity/storage.ts'
import type { Handling } from '../link/handling.ts'
import type { PeerLink } from '../link/peer-link.ts'
import { EarlyMessages } from './early-messages.ts'
import { createEdgeAccess } from './edge-access.ts'
import type { FeatureHost } from './feature-host.ts'
import { PeerDispatcher } from './feature-peers.ts'
import { updateUnapproved, verifyAllMembers, verifyMember } from './impostors.ts'
import { ensureMeter } from './link-measurements.ts'
import { toFeatureIdentity } from './own-identity.ts'
import { createRouterPort } from './router-port.ts'

const featureNames = new WeakMap<FeatureHost, string>()

/**
 * Returns the host through which the named feature uses this client. Later calls return the same
 * host. The client must have started: call this from `enableFeature`, or after `whenReady`.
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

/** Returns true if the application has switched the feature on. */
export function hasFeature(host: FeatureHost, feature: FeatureName): boolean {
  return getClientHandle(host.waypost, feature).features.has(feature)
}

/** Returns the client's registry. The first call creates it, and sets `client.features`. */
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
  /** For each extension, the name of the feature that supplies it. */
  readonly #suppliers = new Map<string, string>()
  readonly #client: WaypostClient
  readonly #hosts = new Map<string, FeatureHost>()
  readonly #peers: PeerDispatcher
  readonly #earlyMessages: EarlyMessages
  readonly #clock: EdgeClock
  readonly #closing = new AbortController()
  /** The failure that has closed the client, if any. */
  #error: WaypostError | undefined

  // The callbacks that features have registered.
  readonly #linkListeners: ((endpoint: Endpoint) => void)[] = []
  readonly #memberListeners: (() => void)[] = []
  readonly #sendListeners = new Set<SendListener>()
  readonly #statusReaders = new Map<string, () => unknown>()
  readonly #closeHandlers: (() => Promise<unknown>)[] = []

  constructor(client: WaypostClient) {
    this.#client = client
    this.#clock = new EdgeClock(client.parts.edges, this.#closing.signal)
    this.#earlyMessages = new EarlyMessages(client)
    this.#peers = new PeerDispatcher(client)

    for (const link of client.links.all.values()) {
      ensureMeter(link, client)
    }

    // The client may have closed while the features were still loading.
    const { closedError } = client
    if (closedError !== undefined) {
      this.abort(closedError.code === 'closed' ? undefined : closedError)
    }
  }

  // ---- hosts and extensions ---------------------------------------------------------------------

  getHost(name: string): FeatureHost {
    const existing = this.#hosts.get(name)
    if (existing !== undefined) {
      return existing
    }

    const host = this.#createHost(name)
    this.#hosts.set(name, host)
    featureNames.set(host, name)

    return host
  }

  #createHost(name: string): FeatureHost {
    const client = this.#client
    const { parts, links } = client
    const getError = () => this.#error

    // An ephemeral identity has no storage until something needs one.
    parts.storage ??= memoryStorage()

    // Most features encrypt or verify something, perhaps when the network has gone. If this
    // download fails, the first use tries again.
    parts.suite.preload?.().catch(parts.failures.reporter('loading cryptography'))

    return {
      waypost: client.api,
      self: toFeatureIdentity(parts, parts.identity, name),
      suite: parts.suite,
      peers: this.#peers.addFeature(name),
      storage: storageOfFeature(parts.storage, name, parts.network),
      edge: createEdgeAccess({ edges: parts.edges, links, clock: this.#clock }),
      report: {
        dropped: client.dropped,
        failure: (activity) => parts.failures.reporter(`${name}: ${activity}`),
        status: (read) => {
          this.#statusReaders.set(name, read)
        },
        get tracer() {
          return client.roomTracer
        },
      },
      signal: this.#closing.signal,
      get error() {
        return getError()
      },
      onClose: (save) => {
        this.#closeHandlers.push(save)
      },
    }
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

    // A platform without WebRTC can connect directly after all if a feature brings a transport.
    const { parts } = this.#client
    if (extensions.connector && parts.directDisabledReason === 'no-webrtc') {
      parts.directDisabledReason = undefined
    }

    extensions.messageRouter?.install(createRouterPort(this.#client))
  }

  // ---- subscriptions of features ----------------------------------------------------------------

  /** Calls the listener when a link has changed its path, or has ended. */
  watchLinks(listener: (endpoint: Endpoint) => void): void {
    this.#linkListeners.push(listener)
  }

  /** Calls the listener when the members of one of the application's rooms have changed. */
  watchMembers(listener: () => void): void {
    this.#memberListeners.push(listener)
  }

  watchSends(listener: SendListener): () => void {
    this.#sendListeners.add(listener)
    return () => this.#sendListeners.delete(listener)
  }

  // ---- calls from the client --------------------------------------------------------------------

  get status(): FeatureStatus {
    const status: Record<string, unknown> = {}
    for (const [name, read] of this.#statusReaders) {
      const value = read()
      if (value !== undefined) {
        status[name] = value
      }
    }

    return status
  }

  /** Called when the application sends a message. */
  readonly onSend: SendListener = (...call) => {
    for (const listener of this.#sendListeners) {
      listener(...call)
    }
  }

  receive(from: Endpoint, message: Uint8Array): boolean {
    return this.#peers.receive(from, message)
  }

  receiveAbsenceNotice(from: Endpoint, message: Uint8Array): void {
    this.#peers.receiveAbsenceNotice(from, message)
  }

  /** Holds an application's message until its sender appears in one of the application's rooms. */
  holdUntilJoined(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    if (this.#closing.signal.aborted) {
      handling.reject('unwanted')
    } else {
      this.#earlyMessages.hold(from, bytes, via, handling)
    }
  }

  pathChanged(link: PeerLink): void {
    ensureMeter(link, this.#client)

    // A link becomes visible when its endpoint appears in one of the application's rooms.
    if (link.isVisible) {
      this.#earlyMessages.release(link)
    }

    for (const listener of this.#linkListeners) {
      listener(link)
    }

    this.#peers.pathChanged(link)
  }

  membersChanged(): void {
    for (const listener of this.#memberListeners) {
      listener()
    }
  }

  // ---- members whose key is not their user's ----------------------------------------------------

  // The client calls impostors.ts through this class, so that a page without features does not
  // download that file.

  verifyMember(room: ListingRoom, member: KnownMember): void {
    verifyMember(this.#client, room, member)
  }

  verifyAllMembers(): void {
    verifyAllMembers(this.#client)
  }

  updateUnapproved(roomName: string, member: KnownMember): void {
    updateUnapproved(this.#client, roomName, member)
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** Tells the features that the client is closing. */
  abort(error?: WaypostError): void {
    this.#error = error
    this.#earlyMessages.close()
    this.#closing.abort(error ?? new WaypostError('closed', 'this Waypost is closed'))
  }

  /** Waits for the features to save their work. */
  async close(): Promise<void> {
    const saving = this.#closeHandlers.map((save) => save())
    // Every feature gets to finish before a failure is reported.
    await Promise.allSettled(saving)
    await Promise.all(saving)
  }
}
