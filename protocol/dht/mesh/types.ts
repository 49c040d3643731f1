// Inputs and effects of the mesh machine.

import type { DropReason } from '../../core/base/drops.ts'
import type { DateOf, Machine, Random } from '../../core/base/machine-interface.ts'
import type { Key } from '../types.ts'
import type { NodeId } from './distance.ts'

/** `unverified`: the record is invalid, or belongs to another key. */
export type MeshDrop = DropReason | 'unverified'

/** The host's number for a link to a neighbour. A number is never used again. */
export type Neighbour = number

export interface MeshConfig {
  readonly self: NodeId
  /** Creates the ids of lookups. An attacker that can guess an id can make other nodes refuse the lookup. */
  readonly random: Random
  /** Records expire by the date. */
  readonly dateOf?: DateOf
  /** Paths with which a lookup begins, and its maximum. The defaults are MESH_PATHS and MESH_PATHS_MAX. */
  readonly paths?: number
  readonly pathsMax?: number
}

/** A verified record or provided key. */
export interface Checked {
  readonly bytes: Uint8Array
  readonly expiresAtMs: number
  /** True for values. Their key is their hash, so there is no other version. */
  readonly final: boolean
  /** The higher sequence wins. If they are equal, the greater digest wins. Final records use neither of them. */
  readonly sequence: bigint
  readonly digest: Uint8Array
  /** The PeerId of the provider, for a provided key. */
  readonly peer: Uint8Array | undefined
}

export type Wanted = 'nodes' | 'value' | 'providers'
export type PublicationKind = 'record' | 'provided'

export type MeshInput =
  /** The host has verified the node id. It must not change the bytes of `node` afterwards. */
  | {
      readonly kind: 'linked'
      readonly neighbour: Neighbour
      readonly node: NodeId
      readonly roundTripMs: number | undefined
    }
  | { readonly kind: 'unlinked'; readonly neighbour: Neighbour }
  | { readonly kind: 'message'; readonly neighbour: Neighbour; readonly bytes: Uint8Array }
  /** The host numbers its lookups. `thorough`: nodes ask further neighbours after an empty answer. */
  | {
      readonly kind: 'find'
      readonly lookup: number
      readonly wanted: Wanted
      readonly key: Key
      readonly thorough?: boolean
    }
  /** The host has created or verified the item. */
  | {
      readonly kind: 'put'
      readonly lookup: number
      readonly given: PublicationKind
      readonly key: Key
      readonly item: Checked
    }
  | { readonly kind: 'cancel'; readonly lookup: number }
  /** Stores the item again and again until `retract`, or until it expires. Causes no `found` or `done`. */
  | { readonly kind: 'publish'; readonly given: PublicationKind; readonly key: Key; readonly item: Checked }
  | { readonly kind: 'retract'; readonly key: Key }
  | { readonly kind: 'verified'; readonly task: number; readonly item: Checked | undefined }
  | { readonly kind: 'wake' }

export type MeshEffect =
  | { readonly kind: 'send'; readonly neighbour: Neighbour; readonly bytes: Uint8Array }
  /** The host must answer with `verified` once, also if the item is invalid. */
  | {
      readonly kind: 'verify'
      readonly task: number
      readonly given: PublicationKind
      readonly key: Key
      readonly bytes: Uint8Array
    }
  /** A record or provider of a lookup. Further records follow only if they are newer. */
  | { readonly kind: 'found'; readonly lookup: number; readonly item: Checked }
  | { readonly kind: 'done'; readonly lookup: number; readonly result: LookupResult }
  /** The mesh needs links to nodes in these buckets. `nearest`: it also needs links to the nearest nodes. */
  | { readonly kind: 'wanted'; readonly buckets: readonly number[]; readonly nearest: boolean }
  /** The mesh does not need this link, because the bucket is full or the neighbour does not answer. */
  | { readonly kind: 'spare'; readonly neighbour: Neighbour }
  | { readonly kind: 'drop'; readonly reason: MeshDrop; readonly neighbour: Neighbour }

export interface LookupResult {
  /** For a value, the best record, if any. For providers, all of them. */
  readonly items: readonly Checked[]
  /** The nearest nodes that the paths reported, nearest first. Their ids are not verified. */
  readonly nodes: readonly NodeId[]
  /** Copies that other nodes reported after a store. */
  readonly copies: number
  /** Links of the path with the first result. Without a result, links of the longest path. */
  readonly hops: number
  readonly paths: number
}

export type MeshMachine = Machine<MeshInput, MeshEffect>
