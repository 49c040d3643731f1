// Reassembles content from its tree of blocks, working from the start of the file. Every block is
// verified, but valid blocks can still describe an enormous tree, so the depth, the total size and
// the number of blocks are all limited.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import { blockText } from '../../protocol/dht/block-exchange/frames.ts'
import { type ContentAddress, RAW, unreadableBlock } from './cids.ts'
import type { Block, ReadNode } from './unixfs.ts'

/**
 * Maximum size of a download, which has to fit in a single array. Larger content fails with
 * `too-large`.
 */
export const CONTENT_BYTES_MAX = 256 * MIB

/**
 * Maximum depth of a tree; deeper ones fail with `unsupported`. The trees that `put` builds need
 * only three levels for 7 GiB, but other tools build narrower and deeper ones.
 */
const TREE_DEPTH_MAX = 16
/**
 * Maximum number of blocks in a download, including inner nodes. This is sixteen times the number
 * of blocks that `put` would create for content of the maximum size.
 */
const CONTENT_BLOCKS_MAX = 16 * 1_024
/**
 * Maximum number of blocks that a download requests concurrently. That is enough to keep four
 * providers busy, and needs at most 32 MiB of memory.
 */
const EXCHANGE_WANTS_MAX = 32

export interface DagSource {
  /** Resolves to the verified block. */
  readonly block: (address: ContentAddress) => Promise<Uint8Array>
  readonly readNode: (bytes: Uint8Array) => ReadNode
  readonly progressed: (bytes: number, total: number) => void
  /**
   * Called once for each block. The bytes of a leaf block are a view into the assembled content.
   */
  readonly received: (block: Block) => void
}

interface Part {
  readonly address: ContentAddress
  readonly at: number
  /**
   * The expected length, or undefined for the root block, because the root itself declares the
   * length of the content.
   */
  readonly bytes: number | undefined
  readonly depth: number
}

interface Placed {
  readonly at: number
  readonly bytes: number
}

export async function readDag(
  root: ContentAddress,
  source: DagSource,
  signal: AbortSignal,
): Promise<Uint8Array<ArrayBuffer>> {
  const reader = new DagReader(source)
  await reader.part({ address: root, at: 0, bytes: undefined, depth: 0 })
  await reader.rest(signal)

  return reader.content
}

class DagReader {
  readonly #source: DagSource
  /** A stack of the parts still to read, with the earliest part of the file on top. */
  readonly #parts: Part[] = []
  /**
   * The position of each leaf block in the content, so that repeated leaves can be copied instead
   * of fetched again.
   */
  readonly #leaves = new Map<string, Placed>()
  #blocks = 0
  #done = 0
  content = new Uint8Array()

  constructor(source: DagSource) {
    this.#source = source
  }

  /** Reads all remaining parts, several at a time. */
  rest(signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      let reading = 0
      let failed = false
      const fail = (problem: unknown) => {
        failed = true
        reject(problem)
      }
      const go = () => {
        if (signal.aborted) {
          return fail(signal.reason)
        }

        while (!failed && reading < EXCHANGE_WANTS_MAX) {
          const part = this.#parts.pop()
          if (part === undefined) {
            break
          }

          reading++
          this.part(part).then(() => {
            reading--
            go()
          }, fail)
        }

        if (reading === 0) {
          resolve()
        }
      }

      go()
    })
  }

  async part(part: Part): Promise<void> {
    const { address, at, bytes, depth } = part
    if (++this.#blocks > CONTENT_BLOCKS_MAX) {
      throw tooLarge(`of more than ${CONTENT_BLOCKS_MAX} blocks`)
    }

    if (depth > TREE_DEPTH_MAX) {
      throw unreadableBlock('nested too deeply')
    }

    const placed = this.#leaves.get(blockText(address.block))
    if (address.codec === RAW && placed !== undefined && placed.bytes === bytes) {
      this.content.copyWithin(at, placed.at, placed.at + placed.bytes)
      return this.#progress(placed.bytes)
    }

    const block = await this.#source.block(address)
    const node = address.codec === RAW ? leaf(block) : this.#source.readNode(block)

    if (bytes === undefined) {
      this.#make(node.bytes)
    } else if (node.bytes !== bytes) {
      throw unreadableBlock('not the size that its parent declares')
    }

    this.content.set(node.data, at)

    if (address.codec === RAW) {
      this.#leaves.set(blockText(address.block), { at, bytes: node.bytes })
    }

    this.#source.received({
      address,
      bytes: address.codec === RAW ? this.content.subarray(at, at + node.bytes) : block,
    })
    this.#add(node, at + node.data.length, depth + 1)
    this.#progress(node.data.length)
  }

  #make(bytes: number): void {
    if (bytes > CONTENT_BYTES_MAX) {
      throw tooLarge(`of ${bytes} bytes, which exceeds the limit of ${CONTENT_BYTES_MAX}`)
    }

    this.content = new Uint8Array(bytes)
  }

  #add({ children }: ReadNode, from: number, depth: number): void {
    const parts: Part[] = []
    let at = from

    for (const { address, bytes } of children) {
      parts.push({ address, at, bytes, depth })
      at += bytes
    }

    this.#parts.push(...parts.reverse())
  }

  #progress(bytes: number): void {
    this.#done += bytes
    if (bytes > 0) {
      this.#source.progressed(this.#done, this.content.length)
    }
  }
}

function leaf(data: Uint8Array): ReadNode {
  return { data, children: [], bytes: data.length }
}

function tooLarge(what: string): WaypostError {
  return new WaypostError('too-large', `this CID refers to a file ${what}`)
}
