// A Merkle tree that lets one signature cover a whole batch of one-time prekeys (the public keys
// with which senders start a session). The owner signs the root, and a sender checks the one prekey
// that it gets against that root. It always has 64 leaves, so all paths have the same length.
// Leaves and inner nodes are hashed with different prefixes, so that a node cannot be passed off as
// a leaf. Unused leaves are filled with zeros, because nobody knows an input that hashes to zero.

import { concat, equalBytes } from '../../core/base/bytes.ts'
import { type Hash, SIZES } from '../../core/crypto/suite.ts'
import { MAIL_ONE_TIME_PREKEYS_MAX } from '../limits.ts'

const TREE_DEPTH = Math.log2(MAIL_ONE_TIME_PREKEYS_MAX)
export const PATH_BYTES = TREE_DEPTH * SIZES.hash
const LEAF_PREFIX = Uint8Array.of(0)
const NODE_PREFIX = Uint8Array.of(1)
const EMPTY_HASH = new Uint8Array(SIZES.hash)

export function hashLeaf(hash: Hash, id: Uint8Array, publicKey: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(LEAF_PREFIX, id, publicKey)
}

export interface MerkleTree {
  readonly root: Uint8Array
  /** Returns the sibling at each level, from the leaf up. */
  path(index: number): Uint8Array
}

/** Builds the tree over at most 64 leaves. */
export async function buildTree(hash: Hash, leaves: readonly Uint8Array[]): Promise<MerkleTree> {
  let row = Array.from(
    { length: MAIL_ONE_TIME_PREKEYS_MAX },
    (_, index) => leaves[index] ?? EMPTY_HASH,
  )
  const levels = [row]

  while (row.length > 1) {
    const parents: Promise<Uint8Array>[] = []
    for (let left = 0; left < row.length; left += 2) {
      parents.push(hash.sha256(NODE_PREFIX, row[left] ?? EMPTY_HASH, row[left + 1] ?? EMPTY_HASH))
    }

    row = await Promise.all(parents)
    levels.push(row)
  }

  function path(index: number): Uint8Array {
    // Siblings differ only in the lowest bit of their index.
    const belowRoot = levels.slice(0, TREE_DEPTH)
    return concat(belowRoot.map((nodes, level) => nodes[(index >> level) ^ 1] ?? EMPTY_HASH))
  }

  return { root: row[0] ?? EMPTY_HASH, path }
}

export async function isInTree(
  hash: Hash,
  root: Uint8Array,
  index: number,
  leaf: Uint8Array,
  path: Uint8Array,
): Promise<boolean> {
  let node = leaf
  for (let level = 0; level < TREE_DEPTH; level++) {
    const sibling = path.subarray(level * SIZES.hash, (level + 1) * SIZES.hash)
    const isRight = ((index >> level) & 1) === 1
    node = await (isRight
      ? hash.sha256(NODE_PREFIX, sibling, node)
      : hash.sha256(NODE_PREFIX, node, sibling))
  }

  return equalBytes(node, root)
}
