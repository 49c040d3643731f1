// The public types of `waypost/connections`.

import type { LinkState } from '../../protocol/connections/manager/machine.ts'
import type { Conduct, Role, Shape } from '../../protocol/connections/topology/types.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import type { Share } from '../../protocol/core/base/traffic.ts'
import type { Endpoint } from '../core/index.ts'

export interface HeldLink extends Disposable {
  readonly peer: Endpoint
  /** The state is also `connecting` while the link waits to retry. */
  readonly state: 'connecting' | 'up' | 'suspected' | 'released'
  readonly roundTripMs: number | undefined
  /** The latest throughput of our streams to the peer. Undefined until they have transferred data for a second. */
  readonly rateKbps: number | undefined
  /** Stops holding the link. If nothing else uses it, the link closes a minute later. */
  release(): void
}

export interface HolderListener {
  /** Called when a link changes state. After `failed`, the link is no longer held. */
  changed(peer: Endpoint, state: LinkState): void
  /** Called when the pool is full. Returns the link to give up, or undefined if all of them are needed. */
  leastUseful(peers: readonly Endpoint[]): Endpoint | undefined
}

/** The links that one feature holds in the pool. */
export interface Holder {
  /** Opens a link as soon as the pool has room. Pass `connect` if the peer is in a selective room, which connects only on request. */
  hold(peer: Endpoint, connect?: () => void): void
  /** Stops holding a link. With `avoid`, the link closes immediately and the peer is not tried again for a while. */
  release(peer: Endpoint, options?: { readonly avoid?: boolean }): void
  /** False if a new link would have to wait for room in the pool. */
  readonly hasCapacity: boolean
  /** Returns true if a link to the peer recently failed, or was released with `avoid`. */
  isBackingOff(peer: Endpoint): boolean
  /** Releases all links. */
  close(): void
}

export interface OverlayListener {
  neighbour(peer: Endpoint, isNeighbour: boolean): void
  /** Called for each message from a neighbour. Messages from other peers are dropped. */
  message(from: Endpoint, bytes: Uint8Array): void
  /** Called when a neighbour stops responding. It may still recover. */
  suspected?(peer: Endpoint): void
  /** Called when a suspected neighbour responds again. */
  recovered?(peer: Endpoint): void
}

export interface OverlaySendOptions {
  readonly priority?: Priority
  /** Default: `live`. */
  readonly share?: Share
  /** Marks a message that is forwarded for another peer. It is dropped if it exceeds the forwarding limits. */
  readonly forOthers?: boolean
  readonly reliable?: boolean
}

export interface Overlay {
  /**
   * Sets the home group, and optionally a second group to join temporarily for links to random peers. Both names must begin with
   * `waypost/group/`.
   */
  setGroups(home: string, temporary?: string): void
  /** Sets the number of peers in the overlay, including this one. No links are opened before the first call. */
  setSize(size: number): void
  readonly shape: Shape
  /** False for a light peer, which should not forward messages for others. */
  readonly isRelayPeer: boolean
  readonly neighbours: readonly Endpoint[]
  /** Resolves to true once the neighbour has the message or, if it is unreliable, once it has been sent. Never rejects. */
  send(to: Endpoint, bytes: Uint8Array, options?: OverlaySendOptions): Promise<boolean>
  /** Reports that a neighbour delivered a message that it had advertised, failed to deliver one, or forwarded a forged one. */
  report(peer: Endpoint, conduct: Conduct): void
  /** Minimum size at which a message is compressed, which depends on the speed of this client's links. */
  readonly compressFromBytes: number
  leave(): void
}

export interface OverlayStatus {
  readonly name: string
  readonly shape: Shape
  readonly role: Role
  readonly isRelayPeer: boolean
  readonly neighbours: number
}

export interface ConnectionsStatus {
  /** The number of links held by features or by `hold()`. */
  readonly held: number
  /** The number of links that go through a relay peer. */
  readonly circuits: number
  /** True during a call, a game or a live stream. Bulk streams yield to that traffic. */
  readonly isLive: boolean
  /** The peers that `configure()` or the network's agreement has named as supernodes. */
  readonly supernodes: readonly string[]
  readonly overlays: readonly OverlayStatus[]
}
