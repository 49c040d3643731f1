// Stores the blocks of content that this client provides. Each content has a record that lists its blocks. A block is deleted with the last
// content that lists it.
//
//   content  1 version ‖ 1 complete (0 while blocks are written) ‖ 8 until ms ‖ 33 root block ‖ 1 codec ‖ (33 block ‖ 4 length) each

import { CID } from 'multiformats/cid'
import { create } from 'multiformats/hashes/digest'
import { Reader, WireError, Writer } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type BlockName, blockText } from '../../protocol/dht/block-exchange/frames.ts'
import {
  KEPT_BLOCKS_MAX,
  KEPT_BYTES_MAX,
  KEPT_COMMIT_BYTES,
  KEPT_CONTENTS_MAX,
} from '../../protocol/dht/content-limits.ts'
import type { HashCode } from '../../protocol/dht/types.ts'
import type { Storage } from '../core/index.ts'
import { type ContentAddress, tryAddress } from './cids.ts'
import type { Block, FileTree } from './unixfs.ts'

const VERSION = 1
const DIGEST_BYTES = 32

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
  bytesMax = KEPT_BYTES_MAX
  readonly #storage: Storage
  readonly #nowMs: () => number
  readonly #contents = new Map<string, StoredContent>()
  /** By block: how many contents list it. */
  readonly #uses = new Map<string, number>()
  #bytes = 0

  private constructor(storage: Storage, nowMs: () => number) {
    this.#storage = storage
    this.#nowMs = nowMs
  }

  static async open(storage: Storage, nowMs: () => number = Date.now): Promise<BlockStore> {
    const kept = new BlockStore(storage, nowMs)
    await kept.#inTurn(async () => {})
    return kept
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

  /** Stores the content until this time, or longer if it is stored already. Rejects with `too-large` before it writes anything. */
  keep(tree: FileTree, untilMs: number, signal: AbortSignal): Promise<void> {
    return this.#inTurn(async () => {
      signal.throwIfAborted()
      const known = this.#contents.get(tree.root.cid.toString())
      if (known !== undefined) return this.#prolong(known, Math.max(known.untilMs, untilMs))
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
        await this.#forget(content).catch(() => {}) // The rest is deleted when the store next opens.
        throw problem
      }
    })
  }

  forget(root: ContentAddress): Promise<void> {
    return this.#inTurn(async () => {
      const content = this.#contents.get(root.cid.toString())
      if (content !== undefined) await this.#forget(content)
    })
  }

  async #write(fresh: ReadonlyMap<string, Block>, signal: AbortSignal): Promise<void> {
    let changes: Changes = new Map()
    let bytes = 0
    for (const [text, block] of fresh) {
      signal.throwIfAborted()
      changes.set(blockName(text), block.bytes)
      bytes += block.bytes.length
      if (bytes < KEPT_COMMIT_BYTES) continue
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
      if (this.#uses.get(text) === 1) changes.set(blockName(text), undefined)
    }
    await this.#storage.commit(changes)
    this.#contents.delete(content.root.cid.toString())
    for (const { name, length } of content.blocks) {
      const text = blockText(name)
      const left = (this.#uses.get(text) ?? 1) - 1
      if (left > 0) this.#uses.set(text, left)
      else if (this.#uses.delete(text)) this.#bytes -= length
    }
  }

  #list(content: StoredContent): void {
    this.#contents.set(content.root.cid.toString(), content)
    for (const { name, length } of content.blocks) {
      const text = blockText(name)
      const uses = this.#uses.get(text) ?? 0
      if (uses === 0) this.#bytes += length
      this.#uses.set(text, uses + 1)
    }
  }

  #checkRoom(fresh: readonly Block[]): void {
    if (!this.hasRoom(fresh.reduce((sum, block) => sum + block.bytes.length, 0))) throw storeFullError(this)
    if (this.#uses.size + fresh.length > KEPT_BLOCKS_MAX || this.#contents.size >= KEPT_CONTENTS_MAX)
      throw tooLarge(
        `at most ${KEPT_CONTENTS_MAX} contents of ${KEPT_BLOCKS_MAX} blocks can be stored; delete some with forget()`,
      )
  }

  /** Makes one change at a time in all tabs of the identity. Each change sees what other tabs stored before. */
  async #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const release = await this.#storage.lock('contents')
    try {
      await this.#load()
      return await work()
    } finally {
      release()
    }
  }

  /** Deletes expired contents, and those whose tab ended while it wrote them. */
  async #load(): Promise<void> {
    this.#contents.clear()
    this.#uses.clear()
    this.#bytes = 0
    const over: StoredContent[] = []
    for (const [, bytes] of await this.#storage.list(CONTENT)) {
      const read = unpack(bytes)
      if (read === undefined) continue
      this.#list(read.content)
      if (!read.isComplete || read.content.untilMs <= this.#nowMs()) over.push(read.content)
    }
    for (const content of over) await this.#forget(content)
  }

  #entry(content: StoredContent, isComplete: boolean): [string, Uint8Array] {
    return [contentName(content.root.cid.toString()), pack(content, isComplete)]
  }
}

const CONTENT = 'content/'
const contentName = (root: string) => CONTENT + root
const blockName = (text: string) => `block/${text}`

function pack({ root, untilMs, blocks }: StoredContent, isComplete: boolean): Uint8Array {
  const to = new Writer(64 + blocks.length * 40)
    .u8(VERSION)
    .u8(isComplete ? 1 : 0)
    .u64(Math.floor(untilMs))
  writeName(to, root.block).u8(root.codec)
  for (const { name, length } of blocks) writeName(to, name).u32(length)
  return to.done()
}

/** Returns undefined for a record of another version. It stays as it is. */
function unpack(
  bytes: Uint8Array,
): { readonly content: StoredContent; readonly isComplete: boolean } | undefined {
  try {
    const from = new Reader(bytes)
    if (from.u8() !== VERSION) return undefined
    const [isComplete, untilMs, name, codec] = [from.u8() === 1, from.u64(), readName(from), from.u8()]
    const root = tryAddress(CID.createV1(codec, create(name.code, name.digest)))
    if (root === undefined) return undefined
    const blocks: Listed[] = []
    while (from.remaining > 0) blocks.push({ name: readName(from), length: from.u32() })
    return { content: { root, untilMs, blocks }, isComplete }
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}

function writeName(to: Writer, { code, digest }: BlockName): Writer {
  return to.u8(code).bytes(digest)
}

function readName(from: Reader): BlockName {
  return { code: from.u8() as HashCode, digest: from.bytes(DIGEST_BYTES).slice() }
}

export function storeFullError({ bytesMax }: BlockStore): WaypostError {
  return tooLarge(`at most ${bytesMax} bytes of content can be stored; delete some with forget()`)
}

function tooLarge(message: string): WaypostError {
  return new WaypostError('too-large', message)
}
