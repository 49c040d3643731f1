// Inputs and effects of the discovery machine.

import type { Random } from '../../../core/base/machine-interface.ts'

/** The first bits of node ids, as zeros and ones. They name the room of the nodes with these ids. The empty text names the room of all. */
export type Bits = string

export interface DiscoveryConfig {
  readonly self: Uint8Array
  readonly random: Random
  /** Returns false while the pool of links is full. */
  readonly hasPlace: () => boolean
  /** Returns true if a link to the peer failed lately, or was of no use. */
  readonly isBackingOff: (peer: string) => boolean
}

/** A member of a room with a verified node id. */
export interface DiscoveryMember {
  readonly peer: string
  readonly node: Uint8Array
  /** True if the member lives in a smaller neighbourhood, and stays here to show that this room was split. */
  readonly isKeeper: boolean
}

export type DiscoveryInput =
  | { readonly kind: 'begin' }
  /** The node has joined the room. `seen` was given for all members that were there first. */
  | { readonly kind: 'entered'; readonly room: Bits }
  /** The node is no longer in the room, or could not join it: it is full, or the edge refuses or is unreachable. */
  | { readonly kind: 'ended'; readonly room: Bits; readonly isFull: boolean }
  /** A member joined, or changed its metadata. */
  | { readonly kind: 'seen'; readonly room: Bits; readonly member: DiscoveryMember }
  | { readonly kind: 'gone'; readonly room: Bits; readonly peer: string }
  /** The peer is a neighbour in the mesh now. It need not be a member of a room. */
  | { readonly kind: 'linked'; readonly peer: string; readonly node: Uint8Array }
  | { readonly kind: 'unlinked'; readonly peer: string }
  /** Empty buckets of the routing table. */
  | { readonly kind: 'wanted'; readonly buckets: readonly number[] }
  /** The link of a `connect` was not made, or its peer did not greet. */
  | { readonly kind: 'failed'; readonly peer: string }
  | { readonly kind: 'wake' }

export type DiscoveryEffect =
  | { readonly kind: 'enter'; readonly room: Bits; readonly isKeeper: boolean }
  | { readonly kind: 'leave'; readonly room: Bits }
  /** Change this node's metadata in the room. */
  | { readonly kind: 'setKeeper'; readonly room: Bits; readonly isKeeper: boolean }
  | { readonly kind: 'connect'; readonly room: Bits; readonly peer: string }
