// Reads content from its tree of blocks, the first bytes first. Every block is verified, but a verified block may still describe a tree
// without end. So depth, size and number of blocks are limited.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { blockText } from '../../protocol/dht/block-exchange/frames.ts'
import {
  CONTENT_BLOCKS_MAX,
  CONTENT_BYTES_MAX,
  EXCHANGE_WANTS_MAX,
  TREE_DEPTH_MAX,
} from '../../protocol/dht/content-limits.ts'
import { type ContentAddress, RAW } from './cids.ts'
import type { Block, ReadNode } from './unixfs.ts'

export interface DagSource {
  /** Resolves to the verified block. */
  readonly block: (address: ContentAddress) => Promise<Uint8Array>
  readonly readNode: (bytes: Uint8Array) => ReadNode
  readonly progressed: (bytes: number, total: number) => void
  /** Called once for each block. Leaves are views of the result. */
  readonly received: (block: Block) => void
}

interface Part {
  readonly address: ContentAddress
  readonly at: number
  /** Undefined for the root. Only the root says how long the content is. */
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
  /** The last is the next one. Its bytes come first in the content. */
  readonly #parts: Part[] = []
  /** Leaves that were read. Repeated ones are copied, not fetched again. */
  readonly #leaves = new Map<string, Placed>()
  #blocks = 0
  #done = 0
  content = new Uint8Array()

  constructor(source: DagSource) {
    this.#source = source
  }

  /** Reads all other parts, several at once. */
  rest(signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      let reading = 0
      let failed = false
      const fail = (problem: unknown) => {
        failed = true
        reject(problem)
      }
      const go = () => {
        if (signal.aborted) return fail(signal.reason)
        while (!failed && reading < EXCHANGE_WANTS_MAX) {
          const part = this.#parts.pop()
          if (part === undefined) break
          reading++
          this.part(part).then(() => {
            reading--
            go()
          }, fail)
        }
        if (reading === 0) resolve()
      }
      go()
    })
  }

  async part(part: Part): Promise<void> {
    const { address, at, bytes, depth } = part
    if (++this.#blocks > CONTENT_BLOCKS_MAX) throw tooLarge(`of more than ${CONTENT_BLOCKS_MAX} blocks`)
    if (depth > TREE_DEPTH_MAX) throw inconsistent('deeper than any file')
    const placed = this.#leaves.get(blockText(address.block))
    if (address.codec === RAW && placed !== undefined && placed.bytes === bytes) {
      this.content.copyWithin(at, placed.at, placed.at + placed.bytes)
      return this.#progress(placed.bytes)
    }
    const block = await this.#source.block(address)
    const node = address.codec === RAW ? leaf(block) : this.#source.readNode(block)
    if (bytes === undefined) this.#make(node.bytes)
    else if (node.bytes !== bytes) throw inconsistent('not as long as its parent says')
    this.content.set(node.data, at)
    if (address.codec === RAW) this.#leaves.set(blockText(address.block), { at, bytes: node.bytes })
    this.#source.received({
      address,
      bytes: address.codec === RAW ? this.content.subarray(at, at + node.bytes) : block,
    })
    this.#add(node, at + node.data.length, depth + 1)
    this.#progress(node.data.length)
  }

  #make(bytes: number): void {
    if (bytes > CONTENT_BYTES_MAX)
      throw tooLarge(`of ${bytes} bytes, and at most ${CONTENT_BYTES_MAX} are fetched`)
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
    if (bytes > 0) this.#source.progressed(this.#done, this.content.length)
  }
}

function leaf(data: Uint8Array): ReadNode {
  return { data, children: [], bytes: data.length }
}

function tooLarge(what: string): WaypostError {
  return new WaypostError('too-large', `this CID names a file ${what}`)
}

function inconsistent(what: string): WaypostError {
  return new WaypostError('unsupported', `the tree of this CID has a part that is ${what}`)
}
