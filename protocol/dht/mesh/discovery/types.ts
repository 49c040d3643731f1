// The configuration, inputs and effects of the discovery machine (machine.ts), which finds other
// mesh nodes in rooms at the edge. Each room is identified by a prefix of node ids. When a room
// splits, a few nodes stay behind as "markers", so that later arrivals can see that it has split.

import type { Random } from '../../../core/base/machine-interface.ts'
import type { DiscoveryMember, RoomPrefix } from './room-view.ts'

export interface DiscoveryConfig {
  readonly self: Uint8Array
  readonly random: Random
  /** Returns false while the pool of links is full. */
  readonly hasCapacity: () => boolean
  /**
   * Returns true if a link to the peer recently failed, or was recently released because the mesh
   * did not need it.
   */
  readonly isBackingOff: (peer: string) => boolean
}

export type DiscoveryInput =
  /** The node has its id, and may start joining rooms. */
  | { readonly kind: 'begin' }
  /**
   * The node has joined the room. All members that were already there have been reported with
   * `memberUpdated`.
   */
  | { readonly kind: 'joined'; readonly room: RoomPrefix }
  /**
   * The node is no longer in the room, or could not join it: the room is full, the edge refused the
   * join, or the edge is unreachable.
   */
  | { readonly kind: 'roomLost'; readonly room: RoomPrefix; readonly isFull: boolean }
  /** A member joined, or changed its metadata. */
  | { readonly kind: 'memberUpdated'; readonly room: RoomPrefix; readonly member: DiscoveryMember }
  /** A member left the room. */
  | { readonly kind: 'memberLeft'; readonly room: RoomPrefix; readonly peer: string }
  /** The peer has become a neighbour in the mesh, whether or not it shares a room with us. */
  | { readonly kind: 'linked'; readonly peer: string; readonly node: Uint8Array }
  | { readonly kind: 'unlinked'; readonly peer: string }
  /** The mesh needs neighbours in these empty buckets of its routing table. */
  | { readonly kind: 'needsNeighbours'; readonly buckets: readonly number[] }
  /** A `connect` failed, or the peer never sent its hello. */
  | { readonly kind: 'failed'; readonly peer: string }
  | { readonly kind: 'wake' }

export type DiscoveryEffect =
  /** The host should join the room, and report `joined` or `roomLost`. */
  | { readonly kind: 'join'; readonly room: RoomPrefix }
  | { readonly kind: 'leave'; readonly room: RoomPrefix }
  /**
   * The host should update this node's metadata in the room to say whether the node is a marker.
   */
  | { readonly kind: 'setMarker'; readonly room: RoomPrefix; readonly isMarker: boolean }
  /** The host should connect to this member, and report `linked` or `failed`. */
  | { readonly kind: 'connect'; readonly room: RoomPrefix; readonly peer: string }
