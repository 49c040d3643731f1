// An in-memory LRU cache of DHT records, so that popular keys do not have to be read repeatedly
// from their shards. Values are immutable and stay until they expire. Signed records can be
// replaced, so they are cached for only a few seconds.

import { toMapKey } from '../core/base/formats/encoding.ts'
import { VALUE_TAG } from './records/record.ts'
import type { DhtAnswer, Key } from './types.ts'

export type CacheableRecord = Extract<DhtAnswer, { kind: 'record' }>

/** What a request can ask for. Undefined means either type. */
const RECORD_TYPES = [undefined, 'signed', 'value'] as const

/**
 * Returns the cache key of a request. The key includes the record type (`of`), because a value and
 * a name may have the same DHT key.
 */
export function toCacheKey(
  network: string,
  { key, of: type }: { readonly key: Key; readonly of?: 'signed' | 'value' | undefined },
): string {
  return `${network}/${type ?? ''}/${toMapKey(key)}`
}

/** Returns all cache keys of a DHT key. */
function allCacheKeys(network: string, key: Key): readonly string[] {
  return RECORD_TYPES.map((type) => toCacheKey(network, { key, of: type }))
}

interface CacheEntry {
  readonly record: CacheableRecord
  readonly freshUntilMs: number
}

export class RecordCache {
  readonly #bytesMax: number
  readonly #signedTtlMs: number
  /** Ordered from least to most recently used. */
  readonly #entries = new Map<string, CacheEntry>()
  #bytes = 0
  #mostRecent: CacheEntry | undefined

  /** `signedTtlMs` is how long signed records stay in the cache. */
  constructor(bytesMax: number, signedTtlMs: number) {
    this.#bytesMax = bytesMax
    this.#signedTtlMs = signedTtlMs
  }

  /** Looks up a record by the cache key that `toCacheKey()` returned. */
  get(cacheKey: string, nowMs: number): CacheableRecord | undefined {
    const entry = this.#entries.get(cacheKey)
    if (entry === undefined) {
      return undefined
    }

    if (nowMs >= entry.freshUntilMs) {
      this.#delete(cacheKey)
      return undefined
    }

    // Move the entry to the end of the LRU order, unless it is already there. Moving a popular
    // record on every hit would double the cost of a lookup.
    if (this.#mostRecent !== entry) {
      this.#entries.delete(cacheKey)
      this.#entries.set(cacheKey, entry)
      this.#mostRecent = entry
    }

    return entry.record
  }

  /** Caches a record, and evicts the least recently used ones until the cache fits its limit. */
  set(cacheKey: string, record: CacheableRecord, nowMs: number): void {
    this.#delete(cacheKey)

    const isValue = record.bytes[0] === VALUE_TAG
    const freshUntilMs = isValue
      ? record.expiresAtMs
      : Math.min(record.expiresAtMs, nowMs + this.#signedTtlMs)

    this.#mostRecent = { record, freshUntilMs }
    this.#entries.set(cacheKey, this.#mostRecent)
    this.#bytes += entryBytes(cacheKey, this.#mostRecent)

    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= this.#bytesMax) {
        return
      }

      this.#delete(oldest)
    }
  }

  /** Removes all cached records for a key. Call this when a newer record may have been stored. */
  forget(network: string, key: Key): void {
    for (const cacheKey of allCacheKeys(network, key)) {
      this.#delete(cacheKey)
    }
  }

  #delete(cacheKey: string): void {
    const entry = this.#entries.get(cacheKey)
    if (entry === undefined) {
      return
    }

    this.#entries.delete(cacheKey)
    this.#bytes -= entryBytes(cacheKey, entry)
  }
}

/** Approximate memory overhead of an entry, not counting its key and record. */
const ENTRY_BYTES = 128

function entryBytes(cacheKey: string, { record }: CacheEntry): number {
  return ENTRY_BYTES + cacheKey.length + record.bytes.length
}
