// The configuration, inputs and effects of the mesh machine.

import type { DropReason } from '../../core/base/drops.ts'
import type { Random, ToWallClock } from '../../core/base/machine-interface.ts'
import { compareDistance } from '../key-space.ts'
import type { Key } from '../types.ts'

// ---- node ids and their XOR distance, as in Kademlia

export const NODE_BYTES = 32

/**
 * The SHA-256 hash of a PeerId and its proof of work. The host verifies the node id before it
 * reports the neighbour as linked.
 */
export type NodeId = Uint8Array

/** Returns a comparator that sorts the nodes closest to the key first. */
export function byDistance(key: Uint8Array): (a: NodeId, b: NodeId) => number {
  return (a, b) => compareDistance(a, b, key)
}

/** `unverified` means that a record is invalid or belongs to a different key. */
export type MeshDrop = DropReason | 'unverified'

/** The number that the host assigns to a neighbour's link. Numbers are never reused. */
export type Neighbour = number

export interface MeshConfig {
  readonly self: NodeId
  /**
   * Generates the ids that requests carry through the mesh. It must be unpredictable, because an
   * attacker who guesses an id can make other nodes refuse that request.
   */
  readonly random: Random
  /**
   * Converts the machine's time to the wall clock that expires records. By default they are equal.
   */
  readonly toWallClockMs?: ToWallClock
  /** The number of parallel paths that a search starts with. The default is MESH_PATHS. */
  readonly paths?: number
  /** The maximum number of paths per search. The default is MESH_PATHS_MAX. */
  readonly pathsMax?: number
}

/**
 * The mesh stores two kinds of item under a key: a `record`, and an entry which says that the
 * key's content is `provided` by a certain peer.
 */
export type ItemKind = 'record' | 'provided'

/** The host's own number for a lookup. It is never sent to other nodes. */
export type LookupId = number
/** The number that pairs a `verify` effect with its `verified` input. */
export type TaskId = number

export interface VerifiedItem {
  readonly bytes: Uint8Array
  readonly expiresAtMs: number
  /** True for a record whose key is the hash of its content. */
  readonly isImmutable: boolean
  /**
   * The higher sequence number wins, and the greater digest breaks ties. Both fields are irrelevant
   * for immutable records.
   */
  readonly sequence: bigint
  readonly digest: Uint8Array
  /** For a `provided` entry, the PeerId of the provider. */
  readonly peer: Uint8Array | undefined
}

/** As in Kademlia's FIND_VALUE, `value` asks for the key's record, whatever its kind. */
export type LookupTarget = 'nodes' | 'value' | 'providers'

export type MeshInput =
  /**
   * A peer has become a neighbour. The host has verified its node id, and must not modify `node`
   * afterwards.
   */
  | {
      readonly kind: 'linked'
      readonly neighbour: Neighbour
      readonly node: NodeId
      readonly roundTripMs: number | undefined
    }
  | { readonly kind: 'unlinked'; readonly neighbour: Neighbour }
  | { readonly kind: 'message'; readonly neighbour: Neighbour; readonly bytes: Uint8Array }
  /** Starts a search. With `thorough`, nodes try further neighbours after an empty answer. */
  | {
      readonly kind: 'find'
      readonly lookup: LookupId
      readonly wanted: LookupTarget
      readonly key: Key
      readonly thorough?: boolean
    }
  /**
   * Stores an item at the nodes nearest to its key. The host must have created or verified the
   * item.
   */
  | {
      readonly kind: 'put'
      readonly lookup: LookupId
      readonly itemKind: ItemKind
      readonly key: Key
      readonly item: VerifiedItem
    }
  /** Ends a lookup without a `done` effect. */
  | { readonly kind: 'cancel'; readonly lookup: LookupId }
  /**
   * Republishes the item periodically until it expires. This produces no `found` or `done` effects.
   */
  | {
      readonly kind: 'publish'
      readonly itemKind: ItemKind
      readonly key: Key
      readonly item: VerifiedItem
    }
  /** The reply to a `verify` effect. `item` is undefined if the bytes are invalid. */
  | { readonly kind: 'verified'; readonly task: TaskId; readonly item: VerifiedItem | undefined }
  /** The host sends this when the machine's `wakeAtMs` has come. */
  | { readonly kind: 'wake' }

export type MeshEffect =
  | { readonly kind: 'send'; readonly neighbour: Neighbour; readonly bytes: Uint8Array }
  /**
   * The host must verify the item and reply with exactly one `verified` input, even if the item is
   * invalid.
   */
  | {
      readonly kind: 'verify'
      readonly task: TaskId
      readonly itemKind: ItemKind
      readonly key: Key
      readonly bytes: Uint8Array
    }
  /** A lookup found a record or a provider. Further records are reported only if they are newer. */
  | { readonly kind: 'found'; readonly lookup: LookupId; readonly item: VerifiedItem }
  /** A lookup that the host started has ended. */
  | { readonly kind: 'done'; readonly lookup: LookupId; readonly result: LookupResult }
  /** The mesh needs links to nodes in these Kademlia buckets (ranges of distance from us). */
  | { readonly kind: 'needsNeighbours'; readonly buckets: readonly number[] }
  /**
   * The mesh does not need this link, because the bucket is full or the neighbour does not answer.
   */
  | { readonly kind: 'releaseLink'; readonly neighbour: Neighbour }
  | { readonly kind: 'drop'; readonly reason: MeshDrop; readonly neighbour: Neighbour }

export interface LookupResult {
  /**
   * The best record, if the search found any, or all the providers that it found.
   */
  readonly items: readonly VerifiedItem[]
  /** The nearest nodes that the paths reported, nearest first. Their ids are not verified. */
  readonly nodes: readonly NodeId[]
  /** Number of copies that other nodes reported storing. */
  readonly copies: number
  /**
   * Number of hops of the first path that returned a result, or of the longest path if none did.
   */
  readonly hops: number
  /** Number of paths that the lookup started. */
  readonly paths: number
}
