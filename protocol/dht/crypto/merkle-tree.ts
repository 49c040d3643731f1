// The Merkle tree that lets one signature cover all keys of a provider list. It follows RFC 6962.
//
// Leaves and inner nodes are hashed with different prefixes, so a node cannot be passed off as a
// leaf. If a level has an odd number of nodes, the last one moves up unchanged. The verifier must
// know the number of leaves, because that number and a leaf's index determine the length of the
// path and the side of each sibling.
//
// We reuse the proof-of-work solver's SHA-256 implementation, because a tree needs many hashes of
// short inputs. For these, noble is more than twice as slow, and WebCrypto spends more time on
// promises than on hashing.

import { type Sha256Block, sha256Block } from '../../core/admission/proof-of-work-solver.ts'
import { concat, equalBytes } from '../../core/base/formats/bytes.ts'

const HASH_BYTES = 32
const BLOCK_BYTES = 64
const LEAF = 0
const NODE = 1

// Hashing is synchronous, so all calls can share these buffers.
const input = new Uint8Array(2 * BLOCK_BYTES)
const view = new DataView(input.buffer)
const state = new Int32Array(HASH_BYTES / 4)
let sha256: Sha256Block | undefined

interface MerkleTree {
  readonly root: Uint8Array
  /** Returns the concatenated siblings of a leaf and of its ancestors, from the leaf up. */
  path(index: number): Uint8Array
}

/** Builds the tree over one or more 32-byte keys. */
export function buildMerkleTree(keys: readonly Uint8Array[]): MerkleTree {
  if (keys.length === 0) {
    throw new RangeError('a tree needs at least one leaf')
  }

  let level = keys.map((key) => hashLeaf(key))
  const levels = [level]

  while (level.length > 1) {
    const parents: Uint8Array[] = []
    for (let i = 0; i < level.length; i += 2) {
      const left = level[i] as Uint8Array
      const right = level[i + 1]
      parents.push(right === undefined ? left : hashNode(left, right))
    }

    level = parents
    levels.push(level)
  }

  return { root: level[0] as Uint8Array, path: (index) => buildPath(levels, index) }
}

/** `levels` holds the nodes of each level, beginning with the leaves. */
function buildPath(levels: readonly Uint8Array[][], leafIndex: number): Uint8Array {
  const siblings: Uint8Array[] = []
  let position = leafIndex

  for (const level of levels) {
    // The root has no sibling, and neither has a node that moves up unchanged.
    const sibling = level[siblingIndex(position)]
    if (sibling !== undefined) {
      siblings.push(sibling)
    }

    position = parentIndex(position)
  }

  return concat(siblings)
}

function parentIndex(index: number): number {
  return index >> 1
}

/** Nodes are paired as 0 and 1, 2 and 3, and so on. */
function siblingIndex(index: number): number {
  return index ^ 1
}

/** Returns true if `path` proves that the key is at this index in a tree of `count` keys. */
export function isInTree(
  { root, count }: { readonly root: Uint8Array; readonly count: number },
  key: Uint8Array,
  index: number,
  path: Uint8Array,
): boolean {
  const isValidIndex = Number.isInteger(index) && index >= 0 && index < count
  if (key.length !== HASH_BYTES || !isValidIndex) {
    return false
  }

  let node = hashLeaf(key)
  let position = index
  let levelWidth = count
  let offset = 0

  // Climb from the leaf to the root, and take each sibling from the path.
  while (levelWidth > 1) {
    const hasSibling = siblingIndex(position) < levelWidth
    if (hasSibling) {
      const sibling = path.subarray(offset, offset + HASH_BYTES)
      if (sibling.length < HASH_BYTES) {
        return false
      }

      const isRightChild = position % 2 === 1
      node = isRightChild ? hashNode(sibling, node) : hashNode(node, sibling)
      offset += HASH_BYTES
    }

    position = parentIndex(position)
    levelWidth = (levelWidth + 1) >> 1 // Half as many nodes, rounded up.
  }

  const hasUsedWholePath = offset === path.length
  return hasUsedWholePath && equalBytes(node, root)
}

/** Returns SHA-256(LEAF ‖ key). */
function hashLeaf(key: Uint8Array): Uint8Array {
  input.fill(0)
  input[0] = LEAF
  input.set(key, 1)

  return hashInput(1 + HASH_BYTES, BLOCK_BYTES)
}

/** Returns SHA-256(NODE ‖ left ‖ right). */
function hashNode(left: Uint8Array, right: Uint8Array): Uint8Array {
  input.fill(0)
  input[0] = NODE
  input.set(left, 1)
  input.set(right, 1 + HASH_BYTES)

  return hashInput(1 + 2 * HASH_BYTES, 2 * BLOCK_BYTES)
}

/** Hashes the first `length` bytes of `input`. The bytes after them must be zero. */
function hashInput(length: number, paddedLength: number): Uint8Array {
  // SHA-256 pads its input with a one bit, then zeros, then the input's length in bits.
  input[length] = 0x80
  view.setUint32(paddedLength - 4, 8 * length)

  sha256 ??= sha256Block()
  for (let offset = 0; offset < paddedLength; offset += BLOCK_BYTES) {
    // Load the block into `w` as 32-bit words, and mix it into the state.
    for (let i = 0; i < BLOCK_BYTES / 4; i++) {
      sha256.w[i] = view.getInt32(offset + 4 * i)
    }

    const previousState = offset === 0 ? sha256.initial : state
    sha256.compress(previousState, state)
  }

  // The final state is the hash. We reuse `input` to convert its words to bytes.
  for (let i = 0; i < state.length; i++) {
    view.setInt32(4 * i, state[i] as number)
  }

  return input.slice(0, HASH_BYTES)
}
