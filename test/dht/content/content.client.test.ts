// Tests that content is split into UnixFS blocks, and that trees built by other tools can be read.

import { encode as encodeNode } from '@ipld/dag-pb'
import { UnixFS } from 'ipfs-unixfs'
import { describe, expect, it } from 'vitest'
import {
  type ContentAddress,
  createCid,
  DAG_PB,
  parseContentAddress,
  RAW,
} from '../../../client/dht/content/cids.ts'
import { CONTENT_BYTES_MAX, readDag } from '../../../client/dht/content/dag-reader.ts'
import {
  BLOCK_CHUNK_BYTES,
  type Block,
  buildFileTree,
  readNode,
} from '../../../client/dht/content/unixfs.ts'
import { WaypostError } from '../../../client/index.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { blockId } from '../../../protocol/dht/block-exchange/frames.ts'
import { CONTENT_LENGTHS, noise } from './random-content.ts'

const hash = nativeHash(crypto.subtle as unknown as Subtle)
const never = new AbortController().signal

const ours = (bytes: Uint8Array) => buildFileTree(hash, bytes, () => {}, never)

class Shelf {
  readonly blocks = new Map<string, Uint8Array>()
  asked = 0

  put(blocks: readonly Block[]): this {
    for (const { address, bytes } of blocks) {
      this.blocks.set(blockId(address.block), bytes)
    }

    return this
  }

  async node(codec: number, bytes: Uint8Array): Promise<ContentAddress> {
    const address = parseContentAddress('test', createCid(codec, await hash.sha256(bytes)))
    this.put([{ address, bytes }])
    return address
  }

  read(
    root: ContentAddress,
    signal = never,
    onProgress: (bytes: number, total: number) => void = () => {},
  ) {
    const getBlock = async ({ block }: ContentAddress) => {
      this.asked++
      const bytes = this.blocks.get(blockId(block))
      if (bytes === undefined) {
        throw new Error("the requested block is not in the test's store")
      }

      return bytes
    }

    return readDag(root, { getBlock, readNode, onProgress, onBlock: () => {} }, signal)
  }
}

const K = BLOCK_CHUNK_BYTES

describe('buildFileTree()', () => {
  it.each(CONTENT_LENGTHS)('builds a tree of %s that can be read back', async (_, length) => {
    const bytes = noise(length)
    const mine = await ours(bytes)
    const read = await new Shelf().put(mine.blocks).read(mine.root)
    expect(Buffer.compare(read, bytes)).toBe(0)
  })

  it('gives empty content its well-known CID', async () => {
    const { root } = await ours(new Uint8Array())
    expect(root.cid.toString()).toBe('bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku')
  })

  it('stops when the signal is aborted', async () => {
    const stop = new AbortController()
    const progressEvents: number[] = []
    const cutting = buildFileTree(
      hash,
      noise(4 * K),
      (done) => progressEvents.push(done) === 2 && stop.abort('enough'),
      stop.signal,
    )

    await expect(cutting).rejects.toBe('enough')
    expect(progressEvents).toEqual([K, 2 * K])
  })
})

describe('readDag()', () => {
  const file = (parts: readonly (readonly [ContentAddress, number])[], data?: Uint8Array) =>
    encodeNode({
      Data: new UnixFS({
        type: 'file',
        ...(data && { data }),
        blockSizes: parts.map(([, size]) => BigInt(size)),
      }).marshal(),
      Links: parts.map(([{ cid }, size]) => ({ Name: '', Tsize: size, Hash: cid })),
    })

  it('reads trees with data in inner nodes, non-raw leaves and repeated blocks', async () => {
    const shelf = new Shelf()
    const leaf = await shelf.node(RAW, Uint8Array.of(1, 2, 3))
    const old = await shelf.node(DAG_PB, file([], Uint8Array.of(4, 5)))
    const inner = await shelf.node(
      DAG_PB,
      file(
        [
          [leaf, 3],
          [old, 2],
        ],
        Uint8Array.of(9),
      ),
    )

    const root = await shelf.node(
      DAG_PB,
      file([
        [leaf, 3],
        [inner, 6],
        [leaf, 3],
      ]),
    )

    expect([...(await shelf.read(root))]).toEqual([1, 2, 3, 9, 1, 2, 3, 4, 5, 1, 2, 3])
  })

  it('fetches a repeated block once', async () => {
    const { root, blocks } = await ours(new Uint8Array(40 * K))
    const shelf = new Shelf().put(blocks)
    expect((await shelf.read(root)).length).toBe(40 * K)

    // The reader requests 32 blocks before the first one arrives.
    expect(shelf.asked).toBeLessThanOrEqual(1 + 32)
  })

  const failing = async (make: (shelf: Shelf) => Promise<ContentAddress>) => {
    const shelf = new Shelf()
    const root = await make(shelf)
    return shelf.read(root).then(
      () => 'none',
      (error: unknown) => (error instanceof WaypostError ? error.code : error),
    )
  }

  it.each<[string, string, (shelf: Shelf) => Promise<ContentAddress>]>([
    ['an undecodable node', 'unsupported', (shelf) => shelf.node(DAG_PB, Uint8Array.of(255, 1, 2))],
    [
      'a node without data',
      'unsupported',
      (shelf) => shelf.node(DAG_PB, encodeNode({ Links: [] })),
    ],
    [
      'a directory',
      'unsupported',
      (shelf) =>
        shelf.node(
          DAG_PB,
          encodeNode({ Data: new UnixFS({ type: 'directory' }).marshal(), Links: [] }),
        ),
    ],
    [
      'a leaf that is longer than its parent says',
      'unsupported',
      async (shelf) => shelf.node(DAG_PB, file([[await shelf.node(RAW, Uint8Array.of(1, 2)), 1]])),
    ],
    [
      'a link to an empty leaf',
      'unsupported',
      async (shelf) => shelf.node(DAG_PB, file([[await shelf.node(RAW, new Uint8Array()), 0]])),
    ],
    [
      'more sizes than links',
      'unsupported',
      async (shelf) => {
        const { cid } = await shelf.node(RAW, Uint8Array.of(1))
        const Data = new UnixFS({ type: 'file', blockSizes: [1n, 1n] }).marshal()
        return shelf.node(DAG_PB, encodeNode({ Data, Links: [{ Name: '', Tsize: 1, Hash: cid }] }))
      },
    ],
    [
      'a file above the size limit',
      'too-large',
      async (shelf) =>
        shelf.node(
          DAG_PB,
          file([[await shelf.node(RAW, Uint8Array.of(1)), CONTENT_BYTES_MAX + 1]]),
        ),
    ],
    [
      'a tree that is too deep',
      'unsupported',
      async (shelf) => {
        let address = await shelf.node(RAW, Uint8Array.of(1))
        for (let depth = 0; depth < 20; depth++) {
          address = await shelf.node(DAG_PB, file([[address, 1]]))
        }

        return address
      },
    ],
  ])('rejects %s', async (_, code, make) => {
    expect(await failing(make)).toBe(code)
  })

  it('reports progress, and stops when the signal is aborted', async () => {
    const bytes = noise(100 * K)
    const { root, blocks } = await ours(bytes)
    const shelf = new Shelf().put(blocks)
    const stop = new AbortController()
    const progressEvents: (readonly [number, number])[] = []
    const reading = shelf.read(root, stop.signal, (done, total) => {
      progressEvents.push([done, total])
      if (progressEvents.length === 10) {
        stop.abort('enough')
      }
    })

    await expect(reading).rejects.toBe('enough')
    expect(progressEvents.slice(0, 2)).toEqual([
      [K, 100 * K],
      [2 * K, 100 * K],
    ])
    expect(shelf.asked).toBeLessThan(60)
  })
})
