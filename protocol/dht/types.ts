// Records, requests and answers of the DHT, which README.md describes.

import type { DropReason } from '../core/base/drops.ts'

/** A DHT key, which is 32 bytes long. */
export type Key = Uint8Array

export const DHT_REFUSALS = [
  'malformed', // The layout is wrong, or the key is invalid.
  'too-large', // The record exceeds the size limit for its kind.
  'wrong-key', // The key does not match the record's content or its signer.
  'wrong-signature', // The signature is not valid for this signer and content.
  // The record has expired, is timestamped in the future, or has a TTL that is out of range.
  'expired',
  'stale', // A newer record exists.
  'over-quota', // This one peer has used up its share of the shard's storage.
  'rate-limited', // Too many requests. `retryAfterMs` says when to retry.
  'busy', // The shard is overloaded.
  'internal', // The edge failed, and the request can be retried.
  'quota', // The writer's allowance is used up, or the edge has reached a Cloudflare limit.
] as const

export type DhtRefusal = (typeof DHT_REFUSALS)[number]

export function isDhtRefusal(result: object | DhtRefusal): result is DhtRefusal {
  return typeof result === 'string'
}

/** The reason why a message from a peer or the edge was ignored. */
export type DhtDrop =
  | DropReason
  | 'wrong-key' // The record or block is not the one that was requested.
  | 'wrong-signature'
  | 'expired'
  | 'disagreement' // The edge and the mesh returned different valid records for the same key.

interface GetRequest {
  readonly kind: 'get'
  readonly key: Key
  /**
   * The kind of record to get, because a key can hold both a value and a signed record. By default,
   * the signed record is preferred.
   */
  readonly of?: 'signed' | 'value'
}

interface ProvidersRequest {
  readonly kind: 'providers'
  readonly key: Key
  readonly limit: number
  /** The region to prefer, or an empty string for none. */
  readonly near: string
}

/** Asks for the announcements whose keys are nearest to the target. */
export interface ClosestRequest {
  readonly kind: 'closest'
  readonly target: Key
  readonly limit: number
}

type ReadRequest = GetRequest | ProvidersRequest | ClosestRequest

/** A request that has not been verified yet. */
export type DhtRequest =
  | ReadRequest
  | { readonly kind: 'put'; readonly key: Key; readonly record: Uint8Array }
  /** `list` is an encoded provider list. */
  | { readonly kind: 'provide'; readonly list: Uint8Array }

export type HashCode = typeof SHA2_256 | typeof BLAKE3
/** Multihash codes. */
export const SHA2_256 = 0x12
export const BLAKE3 = 0x1e

/**
 * Brands a record that has been verified against its key, by its digest or its signature.
 */
declare const verified: unique symbol
export type Verified<T> = T & { readonly [verified]: true }

/**
 * A record as it is stored and served. `bytes` is the whole record, and the other fields were
 * derived from it.
 */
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
  /**
   * SHA-256 of the bytes. Of two records with the same sequence, the one with the greater digest
   * wins.
   */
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

/** The signed head of a provider list, which holds everything except the keys themselves. */
export interface ProviderListHead {
  readonly peer: Uint8Array
  /** Identifies the head in a shard's storage. It is the SHA-256 of the bytes. */
  readonly id: Uint8Array
  readonly createdMs: number
  readonly ttlSeconds: number
  readonly region: string
  readonly bytes: Uint8Array
}

/** One key of a provider list, with the proof that the list's head covers it. */
export interface ProvidedKey {
  readonly key: Key
  /** The key's position in the list. */
  readonly index: number
  /** The Merkle path: the sibling hashes from the key up to the root, 32 bytes each. */
  readonly path: Uint8Array
}

/** A verified request to a shard. A single call can carry many requests. */
export type ShardRequest =
  | ReadRequest
  | {
      readonly kind: 'put'
      readonly record: Verified<StoredRecord>
      /**
       * The peer that sent the record and pays for it, who need not be its signer. IPNS has none.
       */
      readonly owner: Uint8Array | undefined
      /** Stands for the sender's IP address. If present, that address pays instead of `owner`. */
      readonly addressTag?: Uint8Array | undefined
    }
  | {
      readonly kind: 'provide'
      readonly head: Verified<ProviderListHead>
      readonly keys: readonly ProvidedKey[]
    }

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
 * Acknowledges a write. `isNew` is false if nothing was written because the stored record still has
 * enough of the requested lifetime left. For `provide`, `accepted` is the number of keys that were
 * accepted. A key is not accepted if the same peer has already provided it in a newer list.
 */
export interface Stored {
  readonly kind: 'stored'
  readonly expiresAtMs: number
  readonly isNew: boolean
  readonly accepted?: number
}

/**
 * A redirect: the shard does not hold the key. `leaves` lists the shards under `prefix` that accept
 * writes.
 */
export interface Moved {
  readonly kind: 'moved'
  readonly prefix: string
  /** Number of splits under `prefix`. It only grows. */
  readonly version: number
  readonly leaves: readonly string[]
}

export interface ClosestEntry {
  /**
   * The region in which the edge saw the peer. It is omitted if the edge did not know the peer's
   * address.
   */
  readonly region?: string
  readonly key: Key
  readonly bytes: Uint8Array
}

/** One provider in an answer, with the proof that its list contains the requested key. */
export interface ProviderEntry extends Pick<ProvidedKey, 'index' | 'path'> {
  readonly peer: Uint8Array
  /** The position of the provider's signed head in the answer's `heads`. */
  readonly headIndex: number
  readonly expiresAtMs: number
}

/** Returns the time at which a signed record or provider list expires. */
export function recordExpiryMs(record: {
  readonly createdMs: number
  readonly ttlSeconds: number
}): number {
  return record.createdMs + record.ttlSeconds * 1_000
}

export function isWrite({ kind }: ShardRequest): boolean {
  return kind === 'put' || kind === 'provide'
}

/** Returns true if a read returned at least one record or provider. */
export function hasResult(answer: ShardAnswer): boolean {
  if (answer.kind === 'providers') {
    return answer.providers.length > 0
  }

  return answer.kind === 'closest' ? answer.records.length > 0 : answer.kind === 'record'
}

export function refusal(reason: DhtRefusal, retryAfterMs = 0): DhtAnswer {
  return { kind: 'refused', reason, retryAfterMs }
}
