// Tests the client's persistent stores for content blocks and for sequence numbers.

import { describe, expect, it, vi } from 'vitest'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import type { Storage } from '../../../client/core/identity/storage.ts'
import {
  BLOCK_STORE_BYTES_MAX,
  BlockStore,
  COMMIT_BYTES,
} from '../../../client/dht/content/block-store.ts'
import {
  type ContentAddress,
  createCid,
  RAW,
  toContentAddress,
} from '../../../client/dht/content/cids.ts'
import type { Block, FileTree } from '../../../client/dht/content/unixfs.ts'
import { SEQUENCES_PER_PAGE_MAX, SequenceStore } from '../../../client/dht/sequence-store.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'

const hash = nativeHash(crypto.subtle as unknown as Subtle)
const never = new AbortController().signal
const NOW_MS = 1_000_000
const LATER_MS = 2_000_000

async function block(seed: number, length = 1_000): Promise<Block> {
  const bytes = new Uint8Array(length)
  new DataView(bytes.buffer).setUint32(0, seed)
  return {
    address: toContentAddress(createCid(RAW, await hash.sha256(bytes))) as ContentAddress,
    bytes,
  }
}

/**
 * Returns a tree whose root is the last block. The blocks have no links, since the store does not
 * decode them.
 */
async function tree(...seeds: readonly number[]): Promise<FileTree> {
  const blocks = await Promise.all(seeds.map((seed) => block(seed)))
  return { root: (blocks.at(-1) as Block).address, blocks }
}

const namesIn = async (storage: Storage, folder: string) =>
  (await storage.list(folder)).map(([name]) => name)
const has = async (kept: BlockStore, { address }: Block) =>
  (await kept.get(address.block)) !== undefined

describe('block store', () => {
  it('keeps content until it expires, even across a restart', async () => {
    const storage = memoryStorage()
    const kept = await BlockStore.open(storage, () => NOW_MS)
    const content = await tree(1, 2, 3)
    await kept.add(content, LATER_MS, never)

    for (const { address, bytes } of content.blocks) {
      expect(await kept.get(address.block)).toEqual(bytes)
    }

    const again = await BlockStore.open(storage, () => LATER_MS - 1)
    expect(again.contents).toEqual(kept.contents)
    expect(await again.get(content.root.block)).toBeDefined()
    expect((await BlockStore.open(storage, () => LATER_MS)).contents).toEqual([])
    expect(await storage.list('')).toEqual([])
  })

  it('stores a shared block once, and retains it while any content refers to it', async () => {
    const storage = memoryStorage()
    const kept = await BlockStore.open(storage, () => NOW_MS)
    const [one, two] = [await tree(1, 2, 3), await tree(2, 3, 4)]
    await kept.add(one, LATER_MS, never)
    await kept.add(two, LATER_MS, never)
    expect(await namesIn(storage, 'block/')).toHaveLength(4)
    await kept.forget(one.root)
    expect(await Promise.all(one.blocks.map((each) => has(kept, each)))).toEqual([
      false,
      true,
      true,
    ])

    await kept.forget(two.root)
    expect(await storage.list('')).toEqual([])
    await kept.forget(two.root)
  })

  it('extends the lifetime of content that is stored again, without duplicating it', async () => {
    const kept = await BlockStore.open(memoryStorage(), () => NOW_MS)
    const content = await tree(1, 2)
    await kept.add(content, LATER_MS, never)
    await kept.add(content, LATER_MS + 5, never)
    await kept.add(content, LATER_MS - 5, never)
    expect(kept.contents.map(({ untilMs }) => untilMs)).toEqual([LATER_MS + 5])
  })

  it('rejects content that does not fit without writing any of it, and accepts it once space has been freed', async () => {
    const storage = memoryStorage()
    const kept = await BlockStore.open(storage, () => NOW_MS)
    const large = async (from: number, count: number): Promise<FileTree> => {
      const blocks = await Promise.all(
        Array.from({ length: count }, (_, i) => block(from + i, 2 ** 20)),
      )
      return { root: (blocks.at(-1) as Block).address, blocks }
    }

    const half = await large(0, BLOCK_STORE_BYTES_MAX / 2 ** 21)
    await kept.add(half, LATER_MS, never)
    const more = await large(1_000, BLOCK_STORE_BYTES_MAX / 2 ** 21 + 1)
    await expect(kept.add(more, LATER_MS, never)).rejects.toMatchObject({ code: 'too-large' })
    expect(kept.contents).toHaveLength(1)
    expect(await namesIn(storage, 'block/')).toHaveLength(half.blocks.length)
    await kept.forget(half.root)
    await kept.add(more, LATER_MS, never)
  })

  it('deletes partly written content, either immediately or when the store is reopened', async () => {
    for (const isDead of [false, true]) {
      const storage = memoryStorage()
      const blocks = await Promise.all(Array.from({ length: 10 }, (_, i) => block(i, 2 ** 20)))
      const content = { root: (blocks[0] as Block).address, blocks }
      let commits = 0
      const failing: Storage = {
        ...storage,
        commit: async (changes) => {
          if (++commits > 2 && (isDead || commits === 3)) {
            throw new Error('the disk is full')
          }

          await storage.commit(changes)
        },
      }

      const kept = await BlockStore.open(failing, () => NOW_MS)
      await expect(kept.add(content, LATER_MS, never)).rejects.toThrow('the disk is full')
      const left = await namesIn(storage, 'block/')
      expect(left).toHaveLength(isDead ? COMMIT_BYTES / 2 ** 20 : 0)
      expect((await BlockStore.open(storage, () => NOW_MS)).contents).toEqual([])
      expect(await storage.list('')).toEqual([])
    }
  })
})

describe('two tabs of one identity', () => {
  it('share their stored content and blocks', async () => {
    const storage = memoryStorage()
    const [one, other] = [await BlockStore.open(storage), await BlockStore.open(storage)]
    const [first, second] = [await tree(1, 2), await tree(2, 3)]
    const untilMs = Date.now() + 60_000
    await Promise.all([one.add(first, untilMs, never), other.add(second, untilMs, never)])
    await other.forget(second.root)
    expect(await Promise.all(first.blocks.map((each) => has(one, each)))).toEqual([true, true])
    expect(other.contents.map(({ root }) => root.cid.toString())).toEqual([
      first.root.cid.toString(),
    ])
  })

  it('retain the highest sequence number that either tab has seen', async () => {
    const storage = memoryStorage()
    const [one, other] = [new SequenceStore(storage), new SequenceStore(storage)]
    const key = new Uint8Array(32)
    const beside = new Uint8Array(32).fill(1, 31)
    expect(await other.getSequence('seen', key)).toBeUndefined()
    await one.remember('seen', key, 7n)
    await other.remember('seen', beside, 1n)
    await other.remember('seen', key, 5n)
    const later = new SequenceStore(storage)
    expect(await later.getSequence('seen', key)).toBe(7n)
    expect(await later.getSequence('seen', beside)).toBe(1n)
  })
})

describe('sequence store', () => {
  const key = (n: number) => {
    const bytes = new Uint8Array(32)
    new DataView(bytes.buffer).setUint32(28, n)
    return bytes
  }

  it('persists the highest sequence number of each key, and tracks published and received numbers separately', async () => {
    const storage = memoryStorage()
    const seen = new SequenceStore(storage)
    await Promise.all([5n, 9n, 7n].map((sequence) => seen.remember('seen', key(1), sequence)))
    await seen.remember('own', key(1), 2n ** 64n - 1n)
    const again = new SequenceStore(storage)
    expect(await again.getSequence('seen', key(1))).toBe(9n)
    expect(await again.getSequence('own', key(1))).toBe(2n ** 64n - 1n)
    expect(await again.getSequence('seen', key(2))).toBeUndefined()
  })

  it('saves a number again if its first save has failed', async () => {
    const storage = memoryStorage()
    const seen = new SequenceStore(storage)
    vi.spyOn(storage, 'commit').mockRejectedValueOnce(new Error('the disk is full'))

    await expect(seen.remember('seen', key(1), 5n)).rejects.toThrow('the disk is full')
    await seen.remember('seen', key(1), 5n)
    expect(await new SequenceStore(storage).getSequence('seen', key(1))).toBe(5n)
  })

  it('evicts the least recently used entry when it is full', async () => {
    const storage = memoryStorage()
    const seen = new SequenceStore(storage)

    for (let n = 0; n < SEQUENCES_PER_PAGE_MAX; n++) {
      await seen.remember('seen', key(n), 1n)
    }

    await seen.remember('seen', key(0), 1n)
    await seen.remember('seen', key(SEQUENCES_PER_PAGE_MAX), 1n)
    expect(await seen.getSequence('seen', key(0))).toBe(1n)
    expect(await seen.getSequence('seen', key(1))).toBeUndefined()
  })
})
