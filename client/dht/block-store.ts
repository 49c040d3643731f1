// Stores the blocks of the content that this client provides. Each content item has a manifest that
// lists its blocks. Blocks are shared between items, and a block is deleted together with the last
// item that refers to it.
//
//   content  1 version ‖ 1 complete (0 while blocks are written) ‖ 8 until ms ‖ 33 root block
//            ‖ 1 codec ‖ (33 block ‖ 4 length) each

import { CID } from 'multiformats/cid'
import { create } from 'multiformats/hashes/digest'
import * as t from '../../protocol/core/base/codec.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import { type BlockName, blockText } from '../../protocol/dht/block-exchange/frames.ts'
import { KEY_BYTES } from '../../protocol/dht/key-space.ts'
import type { HashCode } from '../../protocol/dht/types.ts'
import type { Storage } from '../core/index.ts'
import { withLock } from '../core/index.ts'
import { type ContentAddress, tryAddress } from './cids.ts'
import type { Block, FileTree } from './unixfs.ts'

/**
 * Maximum total size of the content that a client stores and provides. Browsers allow much more
 * than this without prompting the user.
 */
export const STORED_BYTES_MAX = 64 * MIB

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

interface Listed {
  readonly name: BlockName
  readonly length: number
}

export interface StoredContent {
  readonly root: ContentAddress
  readonly untilMs: number
  readonly blocks: readonly Listed[]
}

type Changes = Map<string, Uint8Array | undefined>

export class BlockStore {
  bytesMax = STORED_BYTES_MAX
  readonly #storage: Storage
  readonly #nowMs: () => number
  readonly #contents = new Map<string, StoredContent>()
  /** Reference count of each block. */
  readonly #uses = new Map<string, number>()
  #bytes = 0

  private constructor(storage: Storage, nowMs: () => number) {
    this.#storage = storage
    this.#nowMs = nowMs
  }

  static async open(storage: Storage, nowMs: () => number = Date.now): Promise<BlockStore> {
    const store = new BlockStore(storage, nowMs)
    await store.#withLock(async () => {})
    return store
  }

  get contents(): readonly StoredContent[] {
    return [...this.#contents.values()]
  }

  has(root: ContentAddress): boolean {
    return this.#contents.has(root.cid.toString())
  }

  hasRoom(bytes: number): boolean {
    return this.#bytes + bytes <= this.bytesMax
  }

  get(name: BlockName): Promise<Uint8Array | undefined> {
    const text = blockText(name)
    return this.#uses.has(text) ? this.#storage.get(blockName(text)) : Promise.resolve(undefined)
  }

  /**
   * Stores the content until at least `untilMs`. If it does not fit, rejects with `too-large`
   * before writing anything.
   */
  keep(tree: FileTree, untilMs: number, signal: AbortSignal): Promise<void> {
    return this.#withLock(async () => {
      signal.throwIfAborted()

      const known = this.#contents.get(tree.root.cid.toString())
      if (known !== undefined) {
        return this.#prolong(known, Math.max(known.untilMs, untilMs))
      }

      const distinct = new Map(tree.blocks.map((block) => [blockText(block.address.block), block]))
      const fresh = new Map([...distinct].filter(([text]) => !this.#uses.has(text)))
      this.#checkRoom([...fresh.values()])

      const blocks = [...distinct.values()].map(({ address, bytes }) => ({
        name: address.block,
        length: bytes.length,
      }))
      const content = { root: tree.root, untilMs, blocks }
      await this.#storage.commit(new Map([this.#entry(content, false)]))
      this.#list(content)

      try {
        await this.#write(fresh, signal)
        await this.#storage.commit(new Map([this.#entry(content, true)]))
      } catch (problem) {
        // Leftovers are deleted when the store next opens.
        await this.#forget(content).catch(() => {})
        throw problem
      }
    })
  }

  forget(root: ContentAddress): Promise<void> {
    return this.#withLock(async () => {
      const content = this.#contents.get(root.cid.toString())
      if (content !== undefined) {
        await this.#forget(content)
      }
    })
  }

  async #write(fresh: ReadonlyMap<string, Block>, signal: AbortSignal): Promise<void> {
    let changes: Changes = new Map()
    let bytes = 0

    for (const [text, block] of fresh) {
      signal.throwIfAborted()
      changes.set(blockName(text), block.bytes)
      bytes += block.bytes.length

      if (bytes < COMMIT_BYTES) {
        continue
      }

      await this.#storage.commit(changes)
      changes = new Map()
      bytes = 0
    }

    await this.#storage.commit(changes)
  }

  async #prolong(content: StoredContent, untilMs: number): Promise<void> {
    const longer = { ...content, untilMs }
    await this.#storage.commit(new Map([this.#entry(longer, true)]))
    this.#contents.set(content.root.cid.toString(), longer)
  }

  async #forget(content: StoredContent): Promise<void> {
    const changes: Changes = new Map([[contentName(content.root.cid.toString()), undefined]])
    for (const { name } of content.blocks) {
      const text = blockText(name)
      if (this.#uses.get(text) === 1) {
        changes.set(blockName(text), undefined)
      }
    }

    await this.#storage.commit(changes)
    this.#contents.delete(content.root.cid.toString())

    for (const { name, length } of content.blocks) {
      const text = blockText(name)
      const left = (this.#uses.get(text) ?? 1) - 1
      if (left > 0) {
        this.#uses.set(text, left)
      } else if (this.#uses.delete(text)) {
        this.#bytes -= length
      }
    }
  }

  #list(content: StoredContent): void {
    this.#contents.set(content.root.cid.toString(), content)
    for (const { name, length } of content.blocks) {
      const text = blockText(name)
      const uses = this.#uses.get(text) ?? 0
      if (uses === 0) {
        this.#bytes += length
      }

      this.#uses.set(text, uses + 1)
    }
  }

  #checkRoom(fresh: readonly Block[]): void {
    if (!this.hasRoom(fresh.reduce((sum, block) => sum + block.bytes.length, 0))) {
      throw storeFullError(this)
    }

    if (
      this.#uses.size + fresh.length > STORED_BLOCKS_MAX ||
      this.#contents.size >= STORED_CONTENTS_MAX
    ) {
      throw tooLarge(
        `at most ${STORED_CONTENTS_MAX} content items with ${STORED_BLOCKS_MAX} blocks in total can be stored; delete some with forget()`,
      )
    }
  }

  /**
   * Runs `work` under a lock that all browser tabs of this identity share, after reloading what the
   * other tabs have stored.
   */
  #withLock<T>(work: () => Promise<T>): Promise<T> {
    return withLock(this.#storage, 'contents', () => this.#load().then(work))
  }

  /** Rebuilds the index, deleting content that has expired or whose write was interrupted. */
  async #load(): Promise<void> {
    this.#contents.clear()
    this.#uses.clear()
    this.#bytes = 0

    const over: StoredContent[] = []
    for (const [, bytes] of await this.#storage.list(CONTENT)) {
      const read = unpack(bytes)
      if (read === undefined) {
        continue
      }

      this.#list(read.content)

      if (!read.isComplete || read.content.untilMs <= this.#nowMs()) {
        over.push(read.content)
      }
    }

    for (const content of over) {
      await this.#forget(content)
    }
  }

  #entry(content: StoredContent, isComplete: boolean): [string, Uint8Array] {
    return [contentName(content.root.cid.toString()), pack(content, isComplete)]
  }
}

const CONTENT = 'content/'
const contentName = (root: string) => CONTENT + root
const blockName = (text: string) => `block/${text}`

function pack({ root, untilMs, blocks }: StoredContent, isComplete: boolean): Uint8Array {
  return t.encode(MANIFEST, {
    isComplete,
    untilMs: Math.floor(untilMs),
    root: root.block,
    codec: root.codec,
    blocks,
  })
}

/** Returns undefined for a manifest in an unknown format, which is then left untouched. */
function unpack(
  bytes: Uint8Array,
): { readonly content: StoredContent; readonly isComplete: boolean } | undefined {
  const manifest = t.tryDecode(MANIFEST, bytes)
  if (manifest === undefined) {
    return undefined
  }

  const { isComplete, untilMs, codec, blocks } = manifest
  const root = tryAddress(CID.createV1(codec, create(manifest.root.code, manifest.root.digest)))
  return root && { content: { root, untilMs, blocks }, isComplete }
}

export function storeFullError({ bytesMax }: BlockStore): WaypostError {
  return tooLarge(`at most ${bytesMax} bytes of content can be stored; delete some with forget()`)
}

function tooLarge(message: string): WaypostError {
  return new WaypostError('too-large', message)
}
