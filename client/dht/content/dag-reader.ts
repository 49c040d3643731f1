// Reassembles content from its tree of blocks, working from the start of the file. Every block is
// verified, but valid blocks can still describe an enormous tree, so the depth, the total size and
// the number of blocks are all limited.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import { blockId } from '../../../protocol/dht/block-exchange/frames.ts'
import { type ContentAddress, RAW, unreadableBlockError } from './cids.ts'
import type { Block, FileNode } from './unixfs.ts'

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
const PARALLEL_READS_MAX = 32

/** Supplies the blocks of a tree (which IPFS calls a DAG), and is told of the progress. */
export interface DagSource {
  /** Resolves to the verified block. */
  readonly getBlock: (address: ContentAddress) => Promise<Uint8Array>
  readonly readNode: (bytes: Uint8Array) => FileNode
  readonly onProgress: (bytes: number, total: number) => void
  /**
   * Called once for each block. The bytes of a leaf block are a view into the assembled content.
   */
  readonly onBlock: (block: Block) => void
}

/** A block, and the range of the content that it covers together with its descendants. */
interface FilePart {
  readonly address: ContentAddress
  readonly offset: number
  /**
   * The expected length, or undefined for the root block, because the root itself declares the
   * length of the content.
   */
  readonly length: number | undefined
  readonly depth: number
}

interface LeafPosition {
  readonly offset: number
  readonly length: number
}

export function readDag(
  root: ContentAddress,
  source: DagSource,
  signal: AbortSignal,
): Promise<Uint8Array<ArrayBuffer>> {
  return new DagReader(source).read(root, signal)
}

class DagReader {
  readonly #source: DagSource
  /** A stack of the parts still to read, with the earliest part of the file on top. */
  readonly #parts: FilePart[] = []
  /**
   * The position of each leaf block in the content, so that repeated leaves can be copied instead
   * of fetched again.
   */
  readonly #leaves = new Map<string, LeafPosition>()
  #blockCount = 0
  #bytesRead = 0
  #content = new Uint8Array()

  constructor(source: DagSource) {
    this.#source = source
  }

  async read(root: ContentAddress, signal: AbortSignal): Promise<Uint8Array<ArrayBuffer>> {
    await this.#readPart({ address: root, offset: 0, length: undefined, depth: 0 })
    await this.#readRemaining(signal)

    return this.#content
  }

  /** Reads all remaining parts, several at a time. */
  #readRemaining(signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      let readsInFlight = 0
      let hasFailed = false
      const fail = (error: unknown) => {
        hasFailed = true
        reject(error)
      }

      const readMore = () => {
        if (signal.aborted) {
          return fail(signal.reason)
        }

        while (!hasFailed && readsInFlight < PARALLEL_READS_MAX) {
          const part = this.#parts.pop()
          if (part === undefined) {
            break
          }

          readsInFlight++
          this.#readPart(part).then(() => {
            readsInFlight--
            readMore()
          }, fail)
        }

        if (readsInFlight === 0) {
          resolve()
        }
      }

      readMore()
    })
  }

  /** Reads one block, copies its data into the content, and queues its children. */
  async #readPart(part: FilePart): Promise<void> {
    const { address, offset, length, depth } = part

    this.#blockCount++
    if (this.#blockCount > CONTENT_BLOCKS_MAX) {
      throw tooLargeError(`of more than ${CONTENT_BLOCKS_MAX} blocks`)
    }

    if (depth > TREE_DEPTH_MAX) {
      throw unreadableBlockError('nested too deeply')
    }

    // Identical chunks of a file, such as runs of zeros, are the same block. Fetch it only once.
    const isLeaf = address.codec === RAW
    const earlier = this.#leaves.get(blockId(address.block))
    if (isLeaf && earlier !== undefined && earlier.length === length) {
      this.#content.copyWithin(offset, earlier.offset, earlier.offset + earlier.length)
      return this.#reportProgress(earlier.length)
    }

    const block = await this.#source.getBlock(address)
    const node = isLeaf ? toLeafNode(block) : this.#source.readNode(block)

    const isRoot = length === undefined
    if (isRoot) {
      this.#allocate(node.bytes)
    } else if (node.bytes !== length) {
      throw unreadableBlockError('not the size that its parent declares')
    }

    this.#content.set(node.data, offset)
    if (isLeaf) {
      this.#leaves.set(blockId(address.block), { offset, length: node.bytes })
    }

    const blockBytes = isLeaf ? this.#content.subarray(offset, offset + node.bytes) : block
    this.#source.onBlock({ address, bytes: blockBytes })

    this.#queueChildren(node, offset + node.data.length, depth + 1)
    this.#reportProgress(node.data.length)
  }

  #allocate(bytes: number): void {
    if (bytes > CONTENT_BYTES_MAX) {
      throw tooLargeError(`of ${bytes} bytes, which exceeds the limit of ${CONTENT_BYTES_MAX}`)
    }

    this.#content = new Uint8Array(bytes)
  }

  #queueChildren({ children }: FileNode, startOffset: number, depth: number): void {
    const parts: FilePart[] = []
    let offset = startOffset

    for (const { address, bytes: length } of children) {
      parts.push({ address, offset, length, depth })
      offset += length
    }

    this.#parts.push(...parts.reverse())
  }

  #reportProgress(bytes: number): void {
    this.#bytesRead += bytes
    if (bytes > 0) {
      this.#source.onProgress(this.#bytesRead, this.#content.length)
    }
  }
}

function toLeafNode(data: Uint8Array): FileNode {
  return { data, children: [], bytes: data.length }
}

function tooLargeError(what: string): WaypostError {
  return new WaypostError('too-large', `this CID refers to a file ${what}`, {
    hint: 'Ask its publisher to split the file into smaller parts.',
  })
}
