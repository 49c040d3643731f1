// Caches the downloaded chunks of attachments for chunk-reader.ts. The cache is in the identity's
// storage, so signing out erases it.
//
// A chunk is stored under its hash, still encrypted. It is therefore useless without the
// attachment's reference, and it is verified again on every read.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import { type Storage, withLock } from '../../host/index.ts'

export const CACHE_BYTES_MAX = 64 * MIB
/** A larger file is not cached, because it would push out too many others. */
export const CACHED_FILE_BYTES_MAX = CACHE_BYTES_MAX / 4
/** This bounds the list of cached chunks, which is rewritten for each new chunk. */
const CHUNKS_MAX = 1_024

/** The index lists the cached chunks, newest first. Its key also names its lock. */
const INDEX_KEY = 'cache-index'

interface CachedChunk {
  readonly key: string
  readonly bytes: number
}

const chunkKey = (hash: Uint8Array) => `cache/${toBase64url(hash)}`

export function readCachedChunk(
  storage: Storage,
  hash: Uint8Array,
): Promise<Uint8Array | undefined> {
  return storage.get(chunkKey(hash))
}

/** Stores a verified chunk, and deletes the oldest ones that no longer fit. */
export function cacheChunk(storage: Storage, hash: Uint8Array, sealed: Uint8Array): Promise<void> {
  return withLock(storage, INDEX_KEY, async () => {
    const key = chunkKey(hash)
    const oldIndex = await readIndex(storage)

    const changes = new Map<string, Uint8Array | undefined>([[key, sealed]])
    const index = [{ key, bytes: sealed.length }]
    let totalBytes = sealed.length

    for (const chunk of oldIndex.filter((other) => other.key !== key)) {
      totalBytes += chunk.bytes
      if (totalBytes <= CACHE_BYTES_MAX && index.length < CHUNKS_MAX) {
        index.push(chunk)
      } else {
        changes.set(chunk.key, undefined)
      }
    }

    changes.set(INDEX_KEY, utf8(JSON.stringify(index)))
    await storage.commit(changes)
  })
}

/** Deletes those of the chunks that are in the cache. */
export function evictChunks(storage: Storage, hashes: readonly Uint8Array[]): Promise<void> {
  return withLock(storage, INDEX_KEY, async () => {
    const keys = new Set(hashes.map(chunkKey))
    const oldIndex = await readIndex(storage)
    const index = oldIndex.filter(({ key }) => !keys.has(key))
    if (index.length === oldIndex.length) {
      return
    }

    const changes = new Map<string, Uint8Array | undefined>()
    for (const key of keys) {
      changes.set(key, undefined)
    }

    changes.set(INDEX_KEY, utf8(JSON.stringify(index)))
    await storage.commit(changes)
  })
}

async function readIndex(storage: Storage): Promise<CachedChunk[]> {
  const stored = await storage.get(INDEX_KEY)
  return stored ? JSON.parse(new TextDecoder().decode(stored)) : []
}
