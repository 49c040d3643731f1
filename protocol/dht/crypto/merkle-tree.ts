// The Merkle tree over the keys of a provider list, following RFC 6962. Leaves and inner nodes are hashed with different
// prefixes, so a node cannot be passed off as a leaf. If a level has an odd number of nodes, the last one moves up unchanged.
// The number of leaves is signed along with the root; together with a leaf's index, it determines the length of the path and
// the side of each sibling.
//
// SHA-256 runs in JavaScript here, because for two thousand short inputs WebCrypto's promises cost more than the hashing (see
// README.md).

import { sha256Block } from '../../core/admission/proof-of-work-solver.ts'
import { equalBytes } from '../../core/base/bytes.ts'

const HASH_BYTES = 32
const WORDS = HASH_BYTES / 4

/**
 * Hashes leaves and inner nodes that are given as 32-bit words. The one-byte prefix shifts the input, so each word of a
 * SHA-256 block combines parts of two input words.
 */
interface TreeHash {
  leaf(key: Int32Array): Int32Array
  node(left: Int32Array, right: Int32Array): Int32Array
}

const LEAF = 0
const NODE = 1 << 24
/** The padding of SHA-256: a one bit after the message, and the length in bits in the last word. */
const END = 0x80 << 16
const LEAF_BITS = 8 * (1 + HASH_BYTES)
const NODE_BITS = 8 * (1 + 2 * HASH_BYTES)

function treeHash(): TreeHash {
  const { initial, w, compress } = sha256Block()
  /**
   * Writes `words` into the block at index `at`, preceded by the carried byte `before`. Returns the byte to carry into the
   * next word.
   */
  const put = (at: number, before: number, words: Int32Array): number => {
    let carried = before
    for (let i = 0; i < WORDS; i++) {
      const word = words[i] as number
      w[at + i] = carried | (word >>> 8)
      carried = word << 24
    }
    return carried
  }
  const end = (at: number, carried: number, bits: number) => {
    w[at] = carried | END
    for (let t = at + 1; t < 15; t++) w[t] = 0
    w[15] = bits
  }
  return {
    leaf: (key) => {
      const out = new Int32Array(WORDS)
      end(WORDS, put(0, LEAF, key), LEAF_BITS)
      compress(initial, out)
      return out
    },
    node: (left, right) => {
      const out = new Int32Array(WORDS)
      const carried = put(WORDS, put(0, NODE, left), right)
      compress(initial, out)
      end(0, carried, NODE_BITS)
      compress(out, out)
      return out
    },
  }
}

let shared: TreeHash | undefined

/**
 * Returns a shared instance, because computing the SHA-256 constants takes longer than checking a path. Sharing is safe since
 * hashing is synchronous.
 */
function sharedHash(): TreeHash {
  shared ??= treeHash()
  return shared
}

function wordsOf(bytes: Uint8Array): Int32Array {
  const view = new DataView(bytes.buffer, bytes.byteOffset, HASH_BYTES)
  const words = new Int32Array(WORDS)
  for (let t = 0; t < WORDS; t++) words[t] = view.getInt32(4 * t)
  return words
}

function writeWords(to: DataView, at: number, words: Int32Array): void {
  for (let t = 0; t < WORDS; t++) to.setInt32(at + 4 * t, words[t] as number)
}

function bytesOf(hashes: readonly Int32Array[]): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(hashes.length * HASH_BYTES)
  const view = new DataView(bytes.buffer)
  for (const [i, words] of hashes.entries()) writeWords(view, i * HASH_BYTES, words)
  return bytes
}

export interface Tree {
  readonly root: Uint8Array
  /** Returns a copy of the siblings, from the leaf up. */
  path(index: number): Uint8Array
}

/** Builds the tree over one or more 32-byte keys. */
export function treeOf(keys: readonly Uint8Array[]): Tree {
  if (keys.length === 0) throw new RangeError('a tree needs at least one leaf')
  const hash = sharedHash()
  const levels = [keys.map((key) => hash.leaf(wordsOf(key)))]
  for (let level = levels[0] as Int32Array[]; level.length > 1; levels.push(level)) {
    const above: Int32Array[] = []
    for (let i = 0; i < level.length; i += 2) {
      const [left, right] = [level[i] as Int32Array, level[i + 1]]
      above.push(right === undefined ? left : hash.node(left, right))
    }
    level = above
  }
  const path = (index: number) => {
    const siblings: Int32Array[] = []
    for (let height = 0; height < levels.length; height++) {
      const sibling = levels[height]?.[(index >> height) ^ 1]
      if (sibling !== undefined) siblings.push(sibling)
    }
    return bytesOf(siblings)
  }
  return { root: bytesOf(levels.at(-1) ?? []), path }
}

export function isInTree(
  { root, count }: { readonly root: Uint8Array; readonly count: number },
  key: Uint8Array,
  index: number,
  path: Uint8Array,
): boolean {
  if (key.length !== HASH_BYTES || !Number.isInteger(index) || index < 0 || index >= count) return false
  const hash = sharedHash()
  let node = hash.leaf(wordsOf(key))
  let at = 0
  for (let place = index, width = count; width > 1; place >>= 1, width = (width + 1) >> 1) {
    if ((place ^ 1) >= width) continue
    const sibling = path.subarray(at, at + HASH_BYTES)
    at += HASH_BYTES
    if (sibling.length < HASH_BYTES) return false
    const beside = wordsOf(sibling)
    node = place % 2 === 1 ? hash.node(beside, node) : hash.node(node, beside)
  }
  return at === path.length && equalBytes(bytesOf([node]), root)
}
