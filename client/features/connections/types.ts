// The types of the connections feature, which manages a client's direct links and its bandwidth.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import type { Share } from '../../../protocol/core/base/traffic.ts'
import type { LinkState } from '../../../protocol/features/connections/manager/machine.ts'
import type { Conduct, Role, Shape } from '../../../protocol/features/connections/topology/types.ts'
import type { Endpoint } from '../../host/index.ts'

/** A direct link that stays open until you release it, as returned by `hold()`. */
export interface HeldLink extends Disposable {
  readonly peer: Endpoint
  /** The state is also `connecting` while the link waits to retry. */
  readonly state: 'connecting' | 'up' | 'suspected' | 'released'
  readonly roundTripMs: number | undefined
  /**
   * The most recently measured throughput of this client's streams to the peer. It is undefined
   * until the streams have transferred data for one second.
   */
  readonly rateKbps: number | undefined
  /**
   * Stops holding the link. While you share a room with the peer, it stays direct until it is idle
   * and another peer needs its place.
   */
  release(): void
}

/** Receives the events of an overlay. */
export interface OverlayListener {
  /** Called when a peer becomes a neighbour, or stops being one. */
  neighbour(peer: Endpoint, isNeighbour: boolean): void
  /** Called for each message from a neighbour. Messages from other peers are dropped. */
  message(from: Endpoint, bytes: Uint8Array): void
  /** Called when a neighbour stops responding. It may still recover. */
  suspected?(peer: Endpoint): void
  /** Called when a suspected neighbour responds again. */
  recovered?(peer: Endpoint): void
}

/** The options of `overlay.send()`. */
export interface OverlaySendOptions {
  /** Messages with a higher priority are sent first. Default: `normal`. */
  readonly priority?: Priority
  /** The class of traffic whose bandwidth the message uses, such as `bulk`. Default: `live`. */
  readonly share?: Share
  /**
   * Marks a message that is forwarded on behalf of another peer. Such a message is dropped if it
   * exceeds the forwarding limits.
   */
  readonly forOthers?: boolean
  /** Default: true. A message that does not fit into a datagram is always sent reliably. */
  readonly reliable?: boolean
}

/** A mesh of direct links among many peers, as returned by `joinOverlay()`. */
export interface Overlay {
  /**
   * Sets the group that we stay in, and optionally a second one that we visit to find random
   * peers. Both names must begin with `waypost/group/`.
   */
  setGroups(home: string, temporary?: string): void
  /**
   * Sets the number of peers in the overlay, including this one. No links are opened before the
   * first call.
   */
  setSize(size: number): void
  /**
   * How the peers are linked. It depends on their number, from `complete` to `star` or `random`.
   */
  readonly shape: Shape
  /** False if this device should not forward messages for others, for example in a hidden tab. */
  readonly isRelayPeer: boolean
  readonly neighbours: readonly Endpoint[]
  /**
   * Resolves to true once the neighbour has received a reliable message, or once an unreliable one
   * has been sent. Resolves to false if the message cannot be delivered.
   */
  send(to: Endpoint, bytes: Uint8Array, options?: OverlaySendOptions): Promise<boolean>
  /**
   * Reports that a neighbour delivered a message that it had advertised, failed to deliver one, or
   * forwarded a forged one.
   */
  report(peer: Endpoint, conduct: Conduct): void
  /**
   * Minimum size of a message that is worth compressing. The threshold is lower if one of this
   * client's links is slow.
   */
  readonly compressFromBytes: number
  /** Leaves the overlay and releases its links. */
  leave(): void
}

/** The state of one overlay, for status reports. */
export interface OverlayStatus {
  readonly name: string
  /** See `Overlay` for this and `isRelayPeer`. */
  readonly shape: Shape
  /** A `super` node serves the whole overlay, a `hub` the peers near it, and a `leaf` nobody. */
  readonly role: Role
  readonly isRelayPeer: boolean
  readonly neighbours: number
  /**
   * The ids of the peers that are near this client by latency, the hubs among them, and the mean
   * load of those hubs. Undefined if the client is in no such cluster.
   */
  readonly cluster: Readonly<{ members: string[]; hubs: string[]; loadPercent: number }> | undefined
}

/** What this feature adds to the client's status. */
export interface ConnectionsStatus {
  /** The number of links held by features or by `hold()`. */
  readonly held: number
  /** The number of our links that a third peer forwards, both in overlays and in rooms. */
  readonly circuits: number
  /**
   * The circuits in rooms: each member that we reach through another one, the `relay`. A relay's
   * reputation starts at 0.5, grows towards 1, and is halved by each failure.
   */
  readonly relays: readonly {
    readonly peer: string
    readonly relay: string
    readonly reputation: number
  }[]
  /** True during a call, a game or a live stream. Bulk streams yield to that traffic. */
  readonly isLive: boolean
  /**
   * The ids of the peers that are preferred for the role `super`, as set by `configure()` or chosen
   * through the agreement feature.
   */
  readonly supernodes: readonly string[]
  readonly overlays: readonly OverlayStatus[]
}

// ---- the connection pool, as a feature sees it --------------------------------------------------

/**
 * Receives the events of the links that one feature holds in the connection pool.
 * @hidden
 */
export interface HolderListener {
  /**
   * Called when a link changes state. Once a link has failed, the pool no longer holds it for this
   * feature.
   */
  changed(peer: Endpoint, state: LinkState): void
  /**
   * Called when the pool is full. Returns the peer whose link may be closed, or undefined if the
   * feature needs all of these links.
   */
  leastUseful(peers: readonly Endpoint[]): Endpoint | undefined
}

/**
 * The links that one feature holds in the pool.
 * @hidden
 */
export interface Holder {
  /**
   * Opens a link as soon as the pool has room. If the peer is in a room whose members connect only
   * on request, pass a function that calls that meeting's `connect`.
   */
  hold(peer: Endpoint, requestConnection?: () => void): void
  /**
   * Stops holding a link. With `avoid`, the link closes immediately and the peer is not tried again
   * for a while.
   */
  release(peer: Endpoint, options?: { readonly avoid?: boolean }): void
  /** False if a new link would have to wait for room in the pool. */
  readonly hasCapacity: boolean
  /** Returns true if a link to the peer recently failed, or was released with `avoid`. */
  isBackingOff(peer: Endpoint): boolean
  /** Releases all links. */
  close(): void
}
