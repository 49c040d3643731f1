// What a feature sees of a client. A feature gets its host from `getFeatureHost(waypost, 'name')`.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import type { ReadyBaseWaypost } from '../core/api.ts'
import type { Endpoint, PeerId } from '../core/base/endpoint.ts'
import type { EdgeClock } from '../core/edge/edge-clock.ts'
import type { EdgeRequest } from '../core/edge/edge-fetch.ts'
import type { EdgeInfo } from '../core/edge/edge-info.ts'
import type { FeatureSocket, FeatureSocketOptions } from '../core/edge/feature-socket.ts'
import type { Tracer } from '../core/extensions.ts'
import type { Identity } from '../core/identity/identity.ts'
import type { Storage } from '../core/identity/storage.ts'
import type { LinkSendOptions } from '../core/link/send-options.ts'
import type { WaypostStream } from '../core/streams/stream.ts'

export interface FeatureHost {
  /**
   * The client as the application sees it. A feature passes it to the features that it is built on.
   */
  readonly waypost: ReadyBaseWaypost
  /** Who this client is. */
  readonly self: FeatureIdentity
  /** Hashes, ciphers, signatures and random bytes. */
  readonly suite: Suite
  /** Messages to and from the same feature on other peers. */
  readonly peers: FeaturePeers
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
  /** What the feature contributes to `waypost.status()` and to the edge's metrics. */
  readonly report: Diagnostics

  /**
   * Aborted when the client closes. The feature's calls should reject with its reason, which is
   * `error` or else a `closed` error.
   */
  readonly signal: AbortSignal
  /** The failure that has closed the client, such as `signed-out`. `close()` leaves none. */
  readonly error: WaypostError | undefined
  /**
   * Calls the handler when the client closes. The storage stays open until the handler's promise
   * settles.
   */
  onClose(save: () => Promise<unknown>): void
}

/**
 * A client's identity. Its key signs what the feature publishes. It refuses to sign a link's keys
 * or a request for admission to the edge, so that a feature cannot pose as the client's core.
 */
export interface FeatureIdentity
  extends Omit<Identity, 'sessionSecret' | 'connectionKey' | 'featureKey'> {
  readonly network: string
  /**
   * True if the identity is stored on this device. An ephemeral identity lasts only as long as the
   * client.
   */
  readonly isPersistent: boolean
  /**
   * Resolves to 32 secret bytes for this identity, network, feature and label. A restored backup
   * yields the same bytes.
   */
  secret(label: string): Promise<Uint8Array>
}

/** The handlers last as long as the client, so there is no need to unsubscribe. */
export interface FeaturePeers {
  /**
   * Calls the handler when an endpoint connects or disconnects, and at once for each endpoint that
   * is already connected. An endpoint is connected while there is a link to it. If it shares no
   * room with the application, that link must be direct, so that features cause no relay costs.
   */
  onChange(handler: (endpoint: Endpoint, isConnected: boolean) => void): void
  /**
   * Sends bytes to the same feature on a connected peer: to one endpoint, or to the peer's latest
   * endpoint. Resolves when the endpoint has them, even if it has not opened the feature.
   * Rejects with `queue-full` if too many messages wait for the peer.
   */
  send(to: Endpoint | PeerId, bytes: Uint8Array, options?: PeerSendOptions): Promise<void>
  /**
   * Calls the handler for each message from the same feature on a peer. The handler may keep the
   * bytes.
   */
  onMessage(handler: (from: Endpoint, bytes: Uint8Array) => void): void
  /**
   * Calls the handler when an endpoint answers a message with `wantsAbsenceNotice` by saying that
   * it has not opened the feature. A feature is open once it has called `onMessage`. An endpoint
   * that has blocked us says so of open features too, unless they call `revealToBlockedPeers`.
   */
  onAbsent(handler: (from: Endpoint) => void): void
  /**
   * Calls the handler for each stream that the same feature on a peer opens with
   * `openStream(host, to)`.
   */
  onStream(handler: (stream: WaypostStream, from: Endpoint) => void): void
  /**
   * If the edge checks its users' rights, this ignores the messages and streams of peers that lack
   * the given right. A feature must call it if such peers could otherwise use a link to get a
   * service that the edge would deny them.
   */
  requireRight(right: keyof typeof DENIED): void
  /** Lets blocked peers learn that the feature is open. Call it if you answer them anyway. */
  revealToBlockedPeers(): void
  /** Returns true if the application has blocked the peer. */
  isBlocked(peer: PeerId): boolean
}

/**
 * When the bandwidth is limited, each class of traffic gets a part of it. `share` is the class that
 * a reliable message counts as. Default: `live`.
 */
export interface PeerSendOptions extends Pick<LinkSendOptions, 'priority' | 'share'> {
  /** Default: true. */
  readonly reliable?: boolean
  /**
   * Large rooms, and rooms that are hidden from the application, do not link their members in
   * advance. Pass true to reach such a member anyway, by first setting up a link through the room.
   */
  readonly waitsForKeys?: boolean
  /** If true, `onAbsent` reports a peer that lacks the feature. Only for reliable messages. */
  readonly wantsAbsenceNotice?: boolean
}

/** How a feature sends requests and opens sockets to one edge. */
export interface EdgeAccess {
  readonly url: URL
  /**
   * The reason why requests to this edge currently fail, if it is known. That is the error from
   * getting a token, or else from the last `info()`, or else from the last other request.
   */
  readonly problem: Error | undefined
  /**
   * True if the client's edges appear to restrict access. In that case, assume that a peer has no
   * rights until a room has reported them.
   */
  readonly checksAccess: boolean
  /**
   * The clock for timestamping signed records and checking their expiry. All of the client's edges
   * share it.
   */
  readonly clock: EdgeClock
  /**
   * Resolves to the edge's description of itself, which is cached. Resolves to undefined if the
   * request fails, and `problem` then says why.
   */
  info(): Promise<EdgeInfo | undefined>
  /**
   * Sends a request to the given path, scoped to this client's network. By default, only writes
   * carry the pass, which identifies this client. Rejects if the edge does not respond.
   */
  fetch(path: string, init?: EdgeRequest): Promise<Response>
  /**
   * Returns a WebSocket that reconnects by itself. Call its `start()` to connect, and its `close()`
   * when done.
   *
   * @example
   * const socket = host.edge.createSocket({
   *   path: `v1/polls/${name}`,
   *   room: name,
   *   onMessage: (bytes) => (isWelcome(bytes) ? socket.markAccepted(PING_MS) : poll.read(bytes)),
   *   onLost: () => poll.setState('offline'),
   *   onEnd: (error) => poll.close(error),
   * })
   * socket.start()
   */
  createSocket(options: FeatureSocketOptions): FeatureSocket
}

export interface Diagnostics {
  /** Counts a message from a peer that the feature has discarded. */
  dropped(reason: string): void
  /**
   * Returns a handler for the errors of background work, which no caller waits for. The handler
   * counts them in `status().report.failures` and records the latest one, unless the client is
   * closing.
   *
   * @example
   * storage.commit(changes).catch(host.report.failure('storing a contact'))
   */
  failure(activity: string): (error: unknown) => undefined
  /** Adds the function's result to `waypost.status()`, under the feature's name. */
  status(read: () => unknown): void
  /** Records spans for the edge's trace collector. Undefined while nothing is traced. */
  readonly tracer: Tracer | undefined
}
