// Stores the blocks of the content that this client offers to other peers. Each content item has a
// manifest that lists its blocks. Blocks are shared between items, and a block is deleted together
// with the last item that refers to it. All tabs of an identity share the storage, so each change
// takes a lock, and first rebuilds the index in memory from the manifests.
//
// A manifest has this layout, with sizes in bytes:
//
//   content  1 version ‖ 1 complete (0 while blocks are written) ‖ 8 until ms ‖ 33 root block
//            ‖ 1 codec ‖ (33 block ‖ 4 length) each

import { CID } from 'multiformats/cid'
import { create } from 'multiformats/hashes/digest'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import { type BlockName, blockId } from '../../../protocol/dht/block-exchange/frames.ts'
import { KEY_BYTES } from '../../../protocol/dht/key-space.ts'
import type { HashCode } from '../../../protocol/dht/types.ts'
import type { Storage } from '../../host/index.ts'
import { withLock } from '../../host/index.ts'
import { type ContentAddress, toContentAddress } from './cids.ts'
import type { Block, FileTree } from './unixfs.ts'

/**
 * Maximum total size of the content that a client stores and provides. Browsers allow much more
 * than this without prompting the user.
 */
export const BLOCK_STORE_BYTES_MAX = 64 * MIB

/**
 * Blocks are written to storage in batches of this size, which is sixteen times the block size that
 * `put` uses.
 */
export const COMMIT_BYTES = 4 * MIB

/**
 * Maximum numbers of stored blocks and content items. Both are limited because their indexes are
 * held in memory.
 */
const STORED_BLOCKS_MAX = 8 * 1_024
const STORED_CONTENTS_MAX = 1_024

const BLOCK_NAME = t.record({ code: t.u8 as t.Codec<HashCode>, digest: t.bytes(KEY_BYTES) })
const MANIFEST = t.prefixed(
  1,
  t.record({
    isComplete: t.flag,
    untilMs: t.u64,
    root: BLOCK_NAME,
    codec: t.u8,
    blocks: t.list(t.record({ name: BLOCK_NAME, length: t.u32 })),
  }),
)

interface ListedBlock {
  readonly name: BlockName
  readonly length: number
}

interface StoredContent {
  readonly root: ContentAddress
  /** When the content expires, in milliseconds since 1970. */
  readonly untilMs: number
  readonly blocks: readonly ListedBlock[]
}

/** The values to write in one commit, by storage key. Undefined deletes the key. */
type Changes = Map<string, Uint8Array | undefined>

/** It may wait for the edge's time. An empty store never asks it, and so opens at once. */
type Clock = () => number | Promise<number>

export class BlockStore {
  readonly bytesMax: number
  readonly #storage: Storage
  readonly #nowMs: Clock
  readonly #contents = new Map<string, StoredContent>()
  /** Reference count of each block. */
  readonly #referenceCounts = new Map<string, number>()
  #storedBytes = 0

  private constructor(storage: Storage, nowMs: Clock, bytesMax: number) {
    this.bytesMax = bytesMax
    this.#storage = storage
    this.#nowMs = nowMs
  }

  static async open(
    storage: Storage,
    nowMs: Clock = Date.now,
    bytesMax = BLOCK_STORE_BYTES_MAX,
  ): Promise<BlockStore> {
    const store = new BlockStore(storage, nowMs, bytesMax)
    await store.#lockAndReload(async () => {})
    return store
  }

  get contents(): readonly StoredContent[] {
    return [...this.#contents.values()]
  }

  has(root: ContentAddress): boolean {
    return this.#contents.has(root.cid.toString())
  }

  hasRoom(bytes: number): boolean {
    return this.#storedBytes + bytes <= this.bytesMax
  }

  get(name: BlockName): Promise<Uint8Array | undefined> {
    const id = blockId(name)
    if (!this.#referenceCounts.has(id)) {
      return Promise.resolve(undefined)
    }

    return this.#storage.get(blockKey(id))
  }

  /**
   * Stores the content until at least `untilMs`. If it does not fit, rejects with `too-large`
   * before writing anything.
   */
  add(tree: FileTree, untilMs: number, signal: AbortSignal): Promise<void> {
    return this.#lockAndReload(async () => {
      signal.throwIfAborted()

      const known = this.#contents.get(tree.root.cid.toString())
      if (known !== undefined) {
        return this.#extendLifetime(known, Math.max(known.untilMs, untilMs))
      }

      // A block may occur twice in one file, or may already be stored for other content.
      const distinct = new Map(tree.blocks.map((block) => [blockId(block.address.block), block]))
      const newBlocks = new Map([...distinct].filter(([id]) => !this.#referenceCounts.has(id)))
      this.#checkCapacity([...newBlocks.values()])

      const blocks = [...distinct.values()].map(({ address, bytes }) => ({
        name: address.block,
        length: bytes.length,
      }))
      const content = { root: tree.root, untilMs, blocks }

      // The manifest is written first and marked as incomplete, so that the blocks of an
      // interrupted write can be found and deleted.
      await this.#writeManifest(content, { isComplete: false })
      this.#addToIndex(content)

      try {
        await this.#writeBlocks(newBlocks, signal)
        await this.#writeManifest(content, { isComplete: true })
      } catch (error) {
        // If this cleanup fails too, the leftovers are deleted when the store is next loaded.
        await this.#deleteContent(content).catch(() => {})
        throw error
      }
    })
  }

  forget(root: ContentAddress): Promise<void> {
    return this.#lockAndReload(async () => {
      const content = this.#contents.get(root.cid.toString())
      if (content !== undefined) {
        await this.#deleteContent(content)
      }
    })
  }

  /** Writes the blocks in commits of about `COMMIT_BYTES` each. */
  async #writeBlocks(newBlocks: ReadonlyMap<string, Block>, signal: AbortSignal): Promise<void> {
    let changes: Changes = new Map()
    let batchBytes = 0

    for (const [id, block] of newBlocks) {
      signal.throwIfAborted()
      changes.set(blockKey(id), block.bytes)
      batchBytes += block.bytes.length

      if (batchBytes < COMMIT_BYTES) {
        continue
      }

      await this.#storage.commit(changes)
      changes = new Map()
      batchBytes = 0
    }

    await this.#storage.commit(changes)
  }

  async #extendLifetime(content: StoredContent, untilMs: number): Promise<void> {
    const extended = { ...content, untilMs }
    await this.#writeManifest(extended, { isComplete: true })
    this.#contents.set(content.root.cid.toString(), extended)
  }

  /** Deletes the manifest and the blocks that no other content uses, and then updates the index. */
  async #deleteContent(content: StoredContent): Promise<void> {
    const changes: Changes = new Map([[contentKey(content.root.cid.toString()), undefined]])
    for (const { name } of content.blocks) {
      const id = blockId(name)
      const isLastReference = this.#referenceCounts.get(id) === 1
      if (isLastReference) {
        changes.set(blockKey(id), undefined)
      }
    }

    await this.#storage.commit(changes)
    this.#contents.delete(content.root.cid.toString())

    for (const { name, length } of content.blocks) {
      const id = blockId(name)
      const remaining = (this.#referenceCounts.get(id) ?? 1) - 1
      if (remaining > 0) {
        this.#referenceCounts.set(id, remaining)
      } else if (this.#referenceCounts.delete(id)) {
        this.#storedBytes -= length
      }
    }
  }

  #addToIndex(content: StoredContent): void {
    this.#contents.set(content.root.cid.toString(), content)
    for (const { name, length } of content.blocks) {
      const id = blockId(name)
      const references = this.#referenceCounts.get(id) ?? 0
      if (references === 0) {
        this.#storedBytes += length
      }

      this.#referenceCounts.set(id, references + 1)
    }
  }

  #checkCapacity(newBlocks: readonly Block[]): void {
    const newBytes = newBlocks.reduce((sum, block) => sum + block.bytes.length, 0)
    if (!this.hasRoom(newBytes)) {
      throw storeFullError(this)
    }

    const hasTooManyBlocks = this.#referenceCounts.size + newBlocks.length > STORED_BLOCKS_MAX
    const hasTooManyContents = this.#contents.size >= STORED_CONTENTS_MAX
    if (hasTooManyBlocks || hasTooManyContents) {
      throw tooLarge(
        `at most ${STORED_CONTENTS_MAX} content items with ${STORED_BLOCKS_MAX} blocks in total can be stored; delete some with forget()`,
      )
    }
  }

  /**
   * Runs `work` under a lock that all browser tabs of this identity share, after reloading what the
   * other tabs have stored.
   */
  #lockAndReload<T>(work: () => Promise<T>): Promise<T> {
    return withLock(this.#storage, 'contents', async () => {
      await this.#reloadAndPrune()
      return work()
    })
  }

  /** Rebuilds the index, deleting content that has expired or whose write was interrupted. */
  async #reloadAndPrune(): Promise<void> {
    this.#contents.clear()
    this.#referenceCounts.clear()
    this.#storedBytes = 0

    const manifests = [...(await this.#storage.list(CONTENT_PREFIX))]
    if (manifests.length === 0) {
      return
    }

    const nowMs = await this.#nowMs()
    const obsolete: StoredContent[] = []
    for (const [, bytes] of manifests) {
      const manifest = decodeManifest(bytes)
      if (manifest === undefined) {
        continue
      }

      // Obsolete content is indexed too, so that deleting it spares the blocks that it shares.
      this.#addToIndex(manifest.content)

      if (!manifest.isComplete || manifest.content.untilMs <= nowMs) {
        obsolete.push(manifest.content)
      }
    }

    for (const content of obsolete) {
      await this.#deleteContent(content)
    }
  }

  #writeManifest(content: StoredContent, { isComplete }: { isComplete: boolean }): Promise<void> {
    const key = contentKey(content.root.cid.toString())
    return this.#storage.commit(new Map([[key, encodeManifest(content, isComplete)]]))
  }
}

const CONTENT_PREFIX = 'content/'
const contentKey = (root: string) => CONTENT_PREFIX + root
const blockKey = (id: string) => `block/${id}`

function encodeManifest({ root, untilMs, blocks }: StoredContent, isComplete: boolean): Uint8Array {
  return t.encode(MANIFEST, {
    isComplete,
    untilMs: Math.floor(untilMs),
    root: root.block,
    codec: root.codec,
    blocks,
  })
}

/** Returns undefined for a manifest in an unknown format, which is then left untouched. */
function decodeManifest(
  bytes: Uint8Array,
): { readonly content: StoredContent; readonly isComplete: boolean } | undefined {
  const manifest = t.tryDecode(MANIFEST, bytes)
  if (manifest === undefined) {
    return undefined
  }

  const { isComplete, untilMs, codec, blocks } = manifest
  const multihash = create(manifest.root.code, manifest.root.digest)
  const root = toContentAddress(CID.createV1(codec, multihash))
  if (root === undefined) {
    return undefined
  }

  return { content: { root, untilMs, blocks }, isComplete }
}

export function storeFullError({ bytesMax }: BlockStore): WaypostError {
  return tooLarge(`at most ${bytesMax} bytes of content can be stored; delete some with forget()`)
}

function tooLarge(message: string): WaypostError {
  return new WaypostError('too-large', message, { hint: 'Store less content in this client.' })
}
