// A Merkle tree that lets one signature cover many prekeys. It always has 64 leaves, so all paths
// have the same length. Leaves and inner nodes are hashed with different prefixes, so that a node
// cannot be passed off as a leaf. Unused leaves are filled with zeros, because nobody knows an
// input that hashes to zero.

import { concat, equalBytes } from '../../core/base/bytes.ts'
import { type Hash, SIZES } from '../../core/crypto/suite.ts'
import { MAIL_ONE_TIME_MAX } from '../limits.ts'

const TREE_DEPTH = Math.log2(MAIL_ONE_TIME_MAX)
export const PATH_BYTES = TREE_DEPTH * SIZES.hash
const LEAF = Uint8Array.of(0)
const NODE = Uint8Array.of(1)
const NONE = new Uint8Array(SIZES.hash)

export function leafOf(hash: Hash, id: Uint8Array, publicKey: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(LEAF, id, publicKey)
}

export interface Tree {
  readonly root: Uint8Array
  /** Returns the sibling at each level, from the leaf up. */
  path(index: number): Uint8Array
}

/** Builds the tree over at most 64 leaves. */
export async function treeOf(hash: Hash, leaves: readonly Uint8Array[]): Promise<Tree> {
  const levels: (readonly Uint8Array[])[] = [
    Array.from({ length: MAIL_ONE_TIME_MAX }, (_, i) => leaves[i] ?? NONE),
  ]

  for (let depth = 0; depth < TREE_DEPTH; depth++) {
    const below = levels[depth] ?? []
    const pairs = Array.from({ length: below.length / 2 }, (_, i) => [
      below[2 * i],
      below[2 * i + 1],
    ])
    levels.push(
      await Promise.all(pairs.map(([left = NONE, right = NONE]) => hash.sha256(NODE, left, right))),
    )
  }

  const sibling = (level: number, index: number) => levels[level]?.[(index >> level) ^ 1] ?? NONE
  return {
    root: levels[TREE_DEPTH]?.[0] ?? NONE,
    path: (index) =>
      concat(Array.from({ length: TREE_DEPTH }, (_, level) => sibling(level, index))),
  }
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
    node = await (isRight ? hash.sha256(NODE, sibling, node) : hash.sha256(NODE, node, sibling))
  }

  return equalBytes(node, root)
}
