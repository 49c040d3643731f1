// Tests which checkpoints a device evicts to stay within its size limit.

import { expect, it, vi } from 'vitest'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import type { DhtCalls } from '../../../client/dht/index.ts'
import { CheckpointStore } from '../../../client/features/compute/checkpoint-store.ts'
import { MIB } from '../../../protocol/core/base/units.ts'

it('a full store evicts for a new checkpoint, but not for one that it already has', async () => {
  const { hash } = await openSuite()
  const dht = { put: async (bytes: Uint8Array) => `cid ${bytes[0]}`, forget: vi.fn() }
  const store = new CheckpointStore(memoryStorage(), dht as unknown as DhtCalls, hash)
  const add = (value: number) => store.add(new Uint8Array(13 * MIB).fill(value), 'ada', {})

  for (const value of [1, 2, 3]) {
    await add(value)
  }

  expect(await add(2)).toBe('cid 2')
  expect(dht.forget).not.toHaveBeenCalled()

  await add(4)
  expect(dht.forget.mock.calls).toEqual([['cid 1']])
})

it('does not list an evicted checkpoint if the new one cannot be stored', async () => {
  const dht = {
    put: vi.fn(async (bytes: Uint8Array) => `cid ${bytes[0]}`),
    forget: vi.fn(),
    providers: vi.fn(),
  }
  const hash = { sha256: async (bytes: Uint8Array) => bytes.subarray(0, 1) }
  const store = new CheckpointStore(memoryStorage(), dht as never, hash as never)
  const add = (value: number) => store.add(new Uint8Array(13 * MIB).fill(value, 0, 1), 'ada', {})

  for (const value of [1, 2, 3]) {
    await add(value)
  }

  dht.put.mockRejectedValueOnce(new Error('the disk is full'))
  await expect(add(4)).rejects.toThrow('the disk is full')
  expect(dht.forget.mock.calls).toEqual([['cid 1']])

  // This looks up the oldest checkpoint that is listed.
  await store.resumeServing()
  expect(dht.providers.mock.calls).toEqual([['cid 2']])
})
