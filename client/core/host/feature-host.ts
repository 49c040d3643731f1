// The interface between the client and its features. A feature gets its host from
// `hostOf(waypost, 'name')`.
//
// Most features need only the members up to `showStatus`: their identity, messages to peers,
// storage and the edge. The last four members give access to the client's inner workings.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import type { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { ClientEvents, ConnectOptions, Via, Waypost } from '../api.ts'
import type { FeatureName } from '../base/missing-feature.ts'
import type { Endpoint, PeerId, WaypostStream } from '../base/types.ts'
import type { EdgeClock } from '../edge/edge-clock.ts'
import type { Extensions, Tracer } from '../extensions.ts'
import type { Identity, IdentityLifecycle, OpenIdentity } from '../identity/identity.ts'
import type { Login } from '../identity/login.ts'
import type { Storage } from '../identity/storage.ts'
import type { Circuit, Forward } from '../link/circuit.ts'
import type { DeliveryCounts, LinkSendOptions, PeerLinkSettings } from '../link/peer-link.ts'
import type { EdgeAccess, EdgeDirectory } from './edge-directory.ts'
import type { ApplicationRoom } from './room-access.ts'

export interface FeatureHost {
  /** The feature's name, as passed to `hostOf`. */
  readonly name: string
  /**
   * The client as the application sees it. A feature passes it to the features that it is built on.
   */
  readonly waypost: Waypost
  /**
   * This client's identity, with a key for signing what the feature publishes. The key refuses to
   * sign passes and handshakes.
   */
  readonly self: Omit<Identity, 'sessionSecret' | 'featureKey'>
  /**
   * Resolves to 32 secret bytes for this identity, network, feature and label. A restored backup
   * yields the same bytes.
   */
  secret(label: string): Promise<Uint8Array>
  /**
   * True if the identity is stored on this device. An ephemeral identity lasts only as long as the
   * client.
   */
  readonly isPersistent: boolean
  readonly network: string
  readonly suite: Suite
  /**
   * The clock for timestamping signed records and checking their expiry. It is synchronized with
   * the edge.
   */
  readonly clock: EdgeClock
  /**
   * Aborted when the client closes. Its reason is the `closed` error with which the feature's calls
   * should reject.
   */
  readonly signal: AbortSignal
  /**
   * Calls the handler when the client closes. The storage stays open until the handler's promise
   * settles.
   */
  onClose(save: () => Promise<unknown>): void

  /**
   * Calls the handler when an endpoint connects or disconnects, and at once for each endpoint that
   * is already connected. An endpoint that shares no room with the application counts as connected
   * while the link to it is direct.
   */
  onPeer(handler: (endpoint: Endpoint, isConnected: boolean) => void): void
  /**
   * Sends bytes to the same feature on a connected peer: to one endpoint, or to the peer's latest
   * endpoint. Resolves when the endpoint has them. Rejects with `queue-full` if too many messages
   * wait for the peer. Hidden and large rooms do not create links automatically, so pass
   * `mayHandshake` to establish a link through the room first. Under a bandwidth limit, a reliable
   * message uses `share`, which is `live` by default.
   */
  send(
    to: Endpoint | PeerId,
    bytes: Uint8Array,
    options?: Pick<LinkSendOptions, 'priority' | 'share'> & {
      reliable?: boolean
      mayHandshake?: boolean
    },
  ): Promise<void>
  /**
   * Calls the handler for each message from the same feature on a peer. The handler may keep the
   * bytes.
   */
  onMessage(handler: (from: Endpoint, bytes: Uint8Array) => void): void
  /**
   * Ignores the messages and streams of peers that lack this right on a closed edge. A feature must
   * call this if such peers could use a link to get a service that the edge would deny them.
   */
  requireRight(right: keyof typeof DENIED): void
  /**
   * Calls the handler for each stream that the same feature on a peer opens with
   * `openStream(host, to)`.
   */
  onStream(handler: (stream: WaypostStream, from: Endpoint) => void): void
  /** Returns true if the application has blocked the peer. */
  isBlocked(peer: PeerId): boolean

  /**
   * The feature's own storage for this identity and network. All endpoints of the identity share
   * it.
   */
  readonly storage: Storage

  /**
   * The edge in use. When the client fails over, this object and its sockets switch to the new
   * edge.
   */
  readonly edge: EdgeAccess

  /** Counts a message from a peer that the feature has discarded. */
  dropped(reason: string): void
  /**
   * Returns a handler for the errors of background work, which no caller waits for. The handler
   * counts them in `status().report.failures` and records the latest one, unless the client is
   * closing.
   *
   * @example
   * storage.commit(changes).catch(host.reportFailure('storing a contact'))
   */
  reportFailure(activity: string): (error: unknown) => undefined
  /** Adds the function's result to `waypost.status()`, under the feature's name. */
  showStatus(read: () => unknown): void
  /** Records spans for the edge's trace collector. Undefined while nothing is traced. */
  readonly tracer: Tracer | undefined

  /**
   * Plugs the feature into extension points of the core. Throws if another feature already uses one
   * of them.
   */
  extend(extensions: Extensions): void
  /** For features that manage the client's user and device. */
  readonly client: ClientControl
  readonly rooms: ApplicationRooms
  /** For features that use several edges, or that decide which edge the client uses. */
  readonly edges: EdgeDirectory
  /** For features that decide which peers the client connects to. */
  readonly links: LinkControl
}

export interface ClientControl {
  /** True if the application has passed `token` or `auth` to `connect()`. */
  readonly hasToken: boolean
  /** Set if the application has passed `auth` to `connect()`. */
  readonly login: Login | undefined
  readonly replace: ConnectOptions['replace']
  /** The identities that this client's identity has replaced on this device. */
  readonly former: readonly Identity[]
  /** Returns true if the identity has replaced another, on this device or on any other. */
  hasPredecessor(): boolean
  /** Undefined unless the identity is persistent. */
  readonly replaceIdentity: IdentityLifecycle['replace'] | undefined
  /** Returns the keys that a feature's host would have with another identity. */
  keysOf(identity: Identity, feature: string): Pick<FeatureHost, 'self' | 'secret'>
  /** Connects a second client with the identity that is about to replace this one. */
  connectAs(next: OpenIdentity, replace: ConnectOptions['replace']): Promise<Waypost>
  isImpostor(userId: string | undefined, id: string): boolean
  userOfKey(id: string): string | undefined
  /** Applies the extension `isImpostor` to the members of all rooms again. */
  checkUsers(): void
  hasFeature(feature: FeatureName): boolean
  /** Throws unless the application has passed the feature to `connect()`. */
  requireFeature(feature: FeatureName, what: string): void
  setUserId(userId: string | undefined): void
  emit(event: 'keychange', ...args: Parameters<ClientEvents['keychange']>): void
  /** Closes the client, and passes the error to the application's `close` listeners. */
  close(error?: WaypostError): Promise<void>
}

export interface ApplicationRooms {
  /** Returns the room with this name, or undefined if the application has not joined it. */
  get(name: string): ApplicationRoom | undefined
  /** The rooms that the application has joined. */
  readonly all: readonly ApplicationRoom[]
  /**
   * Calls the handler when a member arrives in or departs from any of the application's rooms, or
   * when such a room closes.
   */
  onMembersChange(handler: () => void): void
}

type CircuitEnd = Pick<Circuit, 'receive' | 'confirm' | 'close'>

export interface LinkControl {
  /** False if the platform or the application allows no direct connections. */
  readonly canConnect: boolean
  /** False if this client is behind a NAT or a firewall that most peers cannot traverse. */
  readonly isReachable: boolean
  /**
   * True if the edge checks access. In that case, assume that a peer has no rights until a room has
   * reported them.
   */
  readonly isEdgeClosed: boolean
  readonly all: readonly LinkView[]
  /** Applies validated settings to all current and future links. */
  configure(settings: PeerLinkSettings): void
  /** Returns the link to an endpoint, or to the peer's latest endpoint. */
  of(endpoint: Endpoint | PeerId): LinkView | undefined
  /**
   * Returns what has been measured on the link's current path. The relay has no jitter or loss,
   * because it is not pinged.
   */
  qualityOf(endpoint: Endpoint): LinkQuality
  /** Calls the handler when a link has changed its path, or has ended. */
  onChange(handler: (endpoint: Endpoint) => void): void
  /** Opens a direct connection to an endpoint that is reachable through a room or a circuit. */
  connect(endpoint: Endpoint): void
  /** Lets the application exchange messages with the endpoint, as if they shared a room. */
  reveal(endpoint: Endpoint): void
  /**
   * Holds the links for which `needs` returns true. A held link outlives its last room for as long
   * as its direct connection works, and is always pinged at the short interval. Returns a function
   * that ends this.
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
  readonly activity: LinkActivity
  /** Resolves to the configuration for an `RTCPeerConnection`, with current TURN credentials. */
  rtcConfiguration(): Promise<RTCConfiguration>
  /** True if that configuration should contain TURN servers with credentials from the edge. */
  readonly usesEdgeTurn: boolean
  /**
   * The rooms that this client is in, including the groups of topic meshes, with its links to their
   * members.
   */
  readonly rooms: readonly RoomLinks[]
}

/**
 * A snapshot of how the client uses its links. Times are readings of `nowMs`, and counts are totals
 * since the client started.
 */
export interface LinkActivity extends Readonly<DeliveryCounts> {
  /** When this client last sent an unreliable message. */
  readonly datagramAtMs: number
  /** When the application last sent a message in a room. */
  readonly messageAtMs: number
  /** True while a feature has latency-sensitive traffic of its own, such as a call. */
  readonly isRealtime: boolean
}

export interface LinkView {
  readonly endpoint: Endpoint
  readonly isReachable: boolean
  /** True if a direct connection exists or is being made. */
  readonly isConnecting: boolean
  /**
   * When something last arrived on the direct connection. Undefined unless that connection is open.
   * An idle link is rarely pinged, and counts as receiving all the time until a ping fails.
   */
  readonly receivedAtMs: number | undefined
  readonly roundTripMs: number | undefined
  /**
   * True if the link is needed: the application can see the endpoint, a room depends on the link,
   * or a stream is open.
   */
  readonly isUsed: boolean
}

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
