// The types that the feature offers to applications and to other features.

import type { LinkState } from '../../protocol/connections/manager/types.ts'
import type { Conduct, Role, Shape } from '../../protocol/connections/topology/types.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import type { Share } from '../../protocol/core/base/traffic.ts'
import type { Endpoint } from '../core/index.ts'

export interface HeldLink extends Disposable {
  readonly peer: Endpoint
  /** `connecting` also while the link waits for its next attempt. */
  readonly state: 'connecting' | 'up' | 'suspected' | 'released'
  readonly roundTripMs: number | undefined
  /** The latest rate of our streams to the peer. Undefined until they have moved data for a second. */
  readonly rateKbps: number | undefined
  /** A link that is not used otherwise closes a minute later. */
  release(): void
}

export interface HolderListener {
  /** `failed` ends the hold. */
  changed(peer: Endpoint, state: LinkState): void
  /** The pool is full. Returns which of these links to give up, or undefined if all are needed. */
  leastUseful(peers: readonly Endpoint[]): Endpoint | undefined
}

/** The links that one feature holds in the pool. */
export interface Holder {
  /** Makes the link when the pool has a place, with `connect` if the peer is in a selective room. */
  hold(peer: Endpoint, connect?: () => void): void
  /** `avoid`: the link was of no use, so it closes at once and is not made again for a while. */
  release(peer: Endpoint, options?: { readonly avoid?: boolean }): void
  /** False if a new link would have to wait for a place. */
  readonly hasPlace: boolean
  /** Returns true if a link to the peer failed lately, or was of no use. */
  isBackingOff(peer: Endpoint): boolean
  /** Releases all links. */
  close(): void
}

export interface OverlayListener {
  neighbour(peer: Endpoint, isNeighbour: boolean): void
  /** Only neighbours' messages arrive. */
  message(from: Endpoint, bytes: Uint8Array): void
  /** The neighbour is silent. It may still come back. */
  suspected?(peer: Endpoint): void
  /** A suspected neighbour answered again. */
  recovered?(peer: Endpoint): void
}

export interface OverlaySendOptions {
  readonly priority?: Priority
  /** Default: `live`. */
  readonly share?: Share
  /** The message is another peer's. It is refused above the limits for such messages. */
  readonly forOthers?: boolean
  readonly reliable?: boolean
}

export interface Overlay {
  /** Names the room to stay in, and one to visit for random links. Both begin with `waypost/group/`. */
  setGroups(home: string, visit?: string): void
  /** The number of peers in the overlay, including this one. No link is made before the first call. */
  setSize(size: number): void
  readonly shape: Shape
  /** False for a light peer, which should carry nothing for others. */
  readonly isCarrier: boolean
  readonly neighbours: readonly Endpoint[]
  /** Resolves to true when the neighbour has the message, or an unreliable one has left. Never rejects. */
  send(to: Endpoint, bytes: Uint8Array, options?: OverlaySendOptions): Promise<boolean>
  /** Says whether a neighbour sent a message that it owed, or passed on a forged one. */
  report(peer: Endpoint, conduct: Conduct): void
  /** The size from which compression pays on this client's lines. */
  readonly compressFromBytes: number
  leave(): void
}

export interface OverlayStatus {
  readonly name: string
  readonly shape: Shape
  readonly role: Role
  readonly isCarrier: boolean
  readonly neighbours: number
}

export interface ConnectionsStatus {
  /** Links that features or `hold()` keep. */
  readonly held: number
  /** Links that go through another peer. */
  readonly circuits: number
  /** True if the client has a call, a game or a live stream, to which bulk streams yield. */
  readonly isLive: boolean
  /** The peers that `configure()` or the network's agreement has named as supernodes. */
  readonly supernodes: readonly string[]
  readonly overlays: readonly OverlayStatus[]
}
