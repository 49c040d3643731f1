// Tests that the cache of attachments stays bounded.

import { expect, it } from 'vitest'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import {
  CACHE_BYTES_MAX,
  cacheChunk,
  readCachedChunk,
} from '../../../client/features/attachments/chunk-cache.ts'

it('deletes the oldest chunks that no longer fit, and counts a repeated chunk once', async () => {
  const storage = memoryStorage()
  const chunk = new Uint8Array(CACHE_BYTES_MAX / 4)

  await Promise.all([0, 1, 2, 3, 3, 4].map((id) => cacheChunk(storage, Uint8Array.of(id), chunk)))

  expect((await storage.list('cache/')).length).toBe(4)
  expect((await readCachedChunk(storage, Uint8Array.of(0)))?.length).toBeUndefined()
  expect((await readCachedChunk(storage, Uint8Array.of(1)))?.length).toBe(chunk.length)
})
