// Records, requests and answers of the DHT. See README.md beside this file.

import type { DropReason } from '../core/base/drops.ts'

/** 32 bytes. */
export type Key = Uint8Array

export const DHT_REFUSALS = [
  'malformed', // wrong layout, or an invalid key
  'too-large', // larger than a record of its kind may be
  'wrong-key', // the key is not that of the bytes, or of the signer
  'wrong-signature', // the signature does not fit the signer or the bytes
  'expired', // it has ended, begins too far ahead, or lasts longer than allowed
  'stale', // a newer record exists
  'over-quota', // the peer stores as much here as it may
  'rate-limited', // too many requests; retry after says when
  'busy', // the shard is overloaded
  'internal', // the edge failed; try again
  'quota', // a storage budget of the edge, or a limit of its plan, is used up
] as const

export type DhtRefusal = (typeof DHT_REFUSALS)[number]

/** Why something that a peer or the edge sent was ignored. */
export type DhtDrop =
  | DropReason
  | 'wrong-key' // another record or block than the wanted one
  | 'wrong-signature'
  | 'expired'
  | 'disagreement' // the edge and the mesh gave different records of one key, and both are valid

/** A request before it is verified. */
export type DhtQuestion =
  | { readonly kind: 'get'; readonly key: Key; readonly of?: 'signed' | 'value' }
  | { readonly kind: 'put'; readonly key: Key; readonly record: Uint8Array }
  | { readonly kind: 'provide'; readonly announcement: Uint8Array }
  | { readonly kind: 'providers'; readonly key: Key; readonly limit: number; readonly near: string }
  | { readonly kind: 'closest'; readonly target: Key; readonly limit: number }

export type HashCode = typeof SHA2_256 | typeof BLAKE3
/** Multihash codes. */
export const SHA2_256 = 0x12
export const BLAKE3 = 0x1e

/** A record whose bytes were checked against its key: by its digest, or by its owner's signature. */
declare const verified: unique symbol
export type Verified<T> = T & { readonly [verified]: true }

/** A record as it is stored and served. `bytes` is the whole record, and the other fields were derived from it. */
export type StoredRecord = ValueRecord | SignedRecord | IpnsRecord

export interface ValueRecord {
  readonly kind: 'value'
  readonly key: Key
  readonly ttlSeconds: number
  readonly bytes: Uint8Array
}

export interface SignedRecord {
  readonly kind: 'name' | 'announcement'
  readonly key: Key
  /** The PeerId of the signer. */
  readonly peer: Uint8Array
  readonly sequence: bigint
  /** SHA-256 of the bytes. Of two records with the same sequence, the one with the greater digest wins. */
  readonly digest: Uint8Array
  readonly createdMs: number
  readonly ttlSeconds: number
  readonly bytes: Uint8Array
}

export interface IpnsRecord {
  readonly kind: 'ipns'
  readonly key: Key
  readonly sequence: bigint
  readonly digest: Uint8Array
  readonly expiresAtMs: number
  readonly bytes: Uint8Array
}

/** The signed head of a list of provided keys. All keys of the list share it. */
export interface ProvidedHead {
  readonly peer: Uint8Array
  /** SHA-256 of the bytes. */
  readonly id: Uint8Array
  readonly createdMs: number
  readonly ttlSeconds: number
  readonly region: string
  readonly bytes: Uint8Array
}

export interface ProvidedKey {
  readonly key: Key
  readonly index: number
  /** Siblings from the leaf up, 32 bytes each. */
  readonly path: Uint8Array
}

/** A verified request to a shard. One call carries many. */
export type ShardRequest =
  /**
   * One key may have a value and a signed record. `of` names the wanted one. Without it the answer is the signed record if there is one,
   * else the value.
   */
  | { readonly kind: 'get'; readonly key: Key; readonly of?: 'signed' | 'value' }
  /** `owner`: the peer that showed its pass, or undefined for IPNS. Its quota pays, unless there is a `source` (client-source.ts). */
  | {
      readonly kind: 'put'
      readonly record: Verified<StoredRecord>
      readonly owner: Uint8Array | undefined
      readonly source?: Uint8Array | undefined
    }
  | { readonly kind: 'provide'; readonly head: Verified<ProvidedHead>; readonly keys: readonly ProvidedKey[] }
  | { readonly kind: 'providers'; readonly key: Key; readonly limit: number; readonly near: string }
  /** The announcements whose keys are nearest to the target. */
  | { readonly kind: 'closest'; readonly target: Key; readonly limit: number }

export type DhtAnswer =
  | { readonly kind: 'record'; readonly expiresAtMs: number; readonly bytes: Uint8Array }
  | { readonly kind: 'nothing' }
  | {
      readonly kind: 'providers'
      readonly heads: readonly Uint8Array[]
      readonly providers: readonly ProviderEntry[]
    }
  | { readonly kind: 'closest'; readonly records: readonly ClosestEntry[] }
  | { readonly kind: 'refused'; readonly reason: DhtRefusal; readonly retryAfterMs: number }
  | Stored

export type ShardAnswer = DhtAnswer | Moved

/**
 * `isNew` is false if the stored record still has more than a quarter of the wanted lifetime. Then nothing is written. For `provide`,
 * `kept` is the number of stored keys. For the other keys, a newer list of this peer is stored.
 */
export interface Stored {
  readonly kind: 'stored'
  readonly expiresAtMs: number
  readonly isNew: boolean
  readonly kept?: number
}

/** The shard does not hold the key. `leaves` are the shards below `prefix` that take writes. */
export interface Moved {
  readonly kind: 'moved'
  readonly prefix: string
  readonly version: number
  readonly leaves: readonly string[]
}

export interface ClosestEntry {
  /** The region in which the edge saw the peer. Missing if the edge saw no address. */
  readonly region?: string
  readonly key: Key
  readonly bytes: Uint8Array
}

export interface ProviderEntry {
  readonly peer: Uint8Array
  /** Index in `heads`. */
  readonly head: number
  readonly index: number
  readonly path: Uint8Array
  readonly expiresAtMs: number
}
