// Builds and reads UnixFS files. Content larger than one block becomes a balanced tree over raw
// leaves, in the same layout as `ipfs add --cid-version=1 --raw-leaves`, so the same bytes get the
// same CID everywhere. Other layouts can be read too. This module is loaded on demand, because the
// codecs are large.

import { createLink, createNode, decode, encode } from '@ipld/dag-pb'
import { UnixFS } from 'ipfs-unixfs'
import { KIB } from '../../../protocol/core/base/units.ts'
import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import { computeDigest } from '../../../protocol/dht/crypto/record-signature.ts'
import { type HashCode, SHA2_256 } from '../../../protocol/dht/types.ts'
import {
  type ContentAddress,
  createCid,
  DAG_PB,
  RAW,
  toContentAddress,
  unreadableBlockError,
} from './cids.ts'

/**
 * Content is split into blocks of this size. It matches the default of IPFS tools, so the same
 * content gets the same CID. A block can only be verified as a whole, so small blocks also limit
 * the bandwidth that is wasted on a corrupt block.
 */
export const BLOCK_CHUNK_BYTES = 256 * KIB

/**
 * Maximum number of links per node in the trees that this client builds, which matches the default
 * of IPFS tools. A full node is about 9 KB.
 */
export const NODE_LINKS = 174

/**
 * Maximum number of links per node that this client will read, matching the widest layout in common
 * use. Wider nodes fail with `unsupported`.
 */
const NODE_LINKS_MAX = 1_024

export interface Block {
  readonly address: ContentAddress
  readonly bytes: Uint8Array
}

export interface FileTree {
  readonly root: ContentAddress
  /** All blocks of the tree, with children before their parents. */
  readonly blocks: readonly Block[]
}

/** A finished subtree, as its parent will link to it. */
interface Subtree {
  readonly address: ContentAddress
  readonly contentBytes: number
  /** Total size of the subtree, including its inner nodes. */
  readonly treeBytes: number
}

/**
 * Splits bytes into blocks. Calls `onProgress` with the number of bytes processed. The leaf blocks
 * are views into `bytes`, not copies.
 */
export async function buildFileTree(
  hash: Hash,
  bytes: Uint8Array,
  onProgress: (bytes: number) => void,
  signal: AbortSignal,
  code: HashCode = SHA2_256,
): Promise<FileTree> {
  const blocks: Block[] = []
  const addBlock = async (codec: number, content: Uint8Array): Promise<Subtree> => {
    const digest = await computeDigest(hash, code, content)
    const address = toContentAddress(createCid(codec, digest, code)) as ContentAddress
    blocks.push({ address, bytes: content })

    return { address, contentBytes: content.length, treeBytes: content.length }
  }

  // Empty content still gets one leaf.
  let level: Subtree[] = []
  for (let offset = 0; offset === 0 || offset < bytes.length; offset += BLOCK_CHUNK_BYTES) {
    signal.throwIfAborted()

    const end = Math.min(bytes.length, offset + BLOCK_CHUNK_BYTES)
    level.push(await addBlock(RAW, bytes.subarray(offset, end)))
    onProgress(end)
  }

  // Group each level under a level of inner nodes, until only the root is left.
  while (level.length > 1) {
    const parents: Subtree[] = []
    for (let start = 0; start < level.length; start += NODE_LINKS) {
      const children = level.slice(start, start + NODE_LINKS)
      const { address, treeBytes } = await addBlock(DAG_PB, encodeInnerNode(children))
      parents.push({
        address,
        contentBytes: sum(children.map(({ contentBytes }) => contentBytes)),
        treeBytes: treeBytes + sum(children.map((child) => child.treeBytes)),
      })
    }

    level = parents
  }

  return { root: (level[0] as Subtree).address, blocks }
}

function encodeInnerNode(children: readonly Subtree[]): Uint8Array {
  const blockSizes = children.map(({ contentBytes }) => BigInt(contentBytes))
  const links = children.map(({ address, treeBytes }) => createLink('', treeBytes, address.cid))
  return encode(createNode(new UnixFS({ type: 'file', blockSizes }).marshal(), links))
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, value) => total + value, 0)
}

interface Child {
  readonly address: ContentAddress
  /** The length of the content under this child. */
  readonly bytes: number
}

/** The content of a node is its own bytes, followed by those of its children. */
export interface FileNode {
  readonly data: Uint8Array
  readonly children: readonly Child[]
  /** The length of the node's whole content, including that of its children. */
  readonly bytes: number
}

/** Parses a verified block. Throws `unsupported` if the block is not part of a UnixFS file. */
export function readNode(block: Uint8Array): FileNode {
  const { metadata, links } = decodeNode(block)
  if (metadata.type !== 'file' && metadata.type !== 'raw') {
    throw unreadableBlockError(`a ${metadata.type}, not a file`)
  }

  if (links.length > NODE_LINKS_MAX) {
    throw unreadableBlockError(`a node with too many links (${links.length})`)
  }

  if (links.length !== metadata.blockSizes.length) {
    throw unreadableBlockError('a node whose block sizes do not match its links')
  }

  const data = metadata.data ?? new Uint8Array()
  const children = links.map(({ Hash }, i) => {
    const address = toContentAddress(Hash)
    if (address === undefined) {
      throw unreadableBlockError('a node whose links use an unsupported hash function')
    }

    const bytes = Number(metadata.blockSizes[i])

    // Empty parts are never needed, and they would let a hostile tree have many blocks without
    // exceeding the size limit.
    if (!Number.isSafeInteger(bytes) || bytes <= 0) {
      throw unreadableBlockError('a node with a link to an empty part')
    }

    return { address, bytes }
  })

  return { data, children, bytes: data.length + sum(children.map(({ bytes }) => bytes)) }
}

function decodeNode(block: Uint8Array) {
  try {
    const { Data, Links } = decode(block)
    if (Data !== undefined) {
      return { metadata: UnixFS.unmarshal(Data), links: Links }
    }
  } catch (cause) {
    throw unreadableBlockError('not a UnixFS node', cause)
  }

  throw unreadableBlockError('not a UnixFS node')
}
