// Tracks how the DHT's shards have split. Each shard knows the splits below it, and callers learn
// them from its redirects.

import { BoundedMap } from '../core/base/containers/bounded-map.ts'
import { bitAt, leadingBits, ROOTS, rootPrefix } from './key-space.ts'
import type { ShardSite } from './sites.ts'
import type { Key, Moved } from './types.ts'

/**
 * Maximum number of splits that are cached per network. That many shards hold about two billion
 * records. When the limit is reached, the cache is cleared and then refilled from redirects.
 */
const DHT_SPLITS_KNOWN_MAX = 4_096

/** Returns the shards at or below `prefix` that have not split. */
function leavesBelow(prefix: string, splits: ReadonlySet<string>): string[] {
  if (!splits.has(prefix)) {
    return [prefix]
  }

  return [...leavesBelow(`${prefix}0`, splits), ...leavesBelow(`${prefix}1`, splits)]
}

/** Builds the redirect that a shard returns for keys that have moved to its descendants. */
export function createRedirect(prefix: string, splits: ReadonlySet<string>): Moved {
  // The version is the number of splits in this subtree, which only grows.
  let version = 0
  for (const split of splits) {
    if (split.startsWith(prefix)) {
      version++
    }
  }

  return { kind: 'moved', prefix, version, leaves: leavesBelow(prefix, splits) }
}

/**
 * The known splits of one network in one region. Initially, every root shard is assumed to be a
 * leaf.
 */
export class ShardTree {
  readonly #splits = new Set<string>()

  /** Returns the prefix of the shard that holds the key, as far as this cache knows. */
  findLeaf(key: Key): string {
    let prefix = rootPrefix(key)
    while (this.#splits.has(prefix)) {
      prefix = leadingBits(key, prefix.length + 1)
    }

    return prefix
  }

  /** Updates the tree from a shard's redirect. Returns true if that added or corrected a split. */
  applyRedirect({ prefix, leaves }: Moved): boolean {
    let hasChanged = false
    if (this.#splits.size >= DHT_SPLITS_KNOWN_MAX) {
      this.#splits.clear()
    }

    // Every shard on the way from `prefix` down to a leaf must have split.
    for (const leaf of leaves) {
      for (let length = prefix.length; length < leaf.length; length++) {
        const split = leaf.slice(0, length)
        if (this.#splits.has(split)) {
          continue
        }

        this.#splits.add(split)
        hasChanged = true
      }
    }

    // Shards never merge, but a redirect may still call a prefix a leaf that we believe to be
    // split: a shard that gets another's key redirects to that key's root, whose splits it does not
    // know. We start again from there, and later redirects restore the splits.
    const isLeaf = leaves.length === 1 && leaves[0] === prefix
    if (isLeaf && this.#splits.has(prefix)) {
      this.#forgetSplitsFrom(prefix)
      hasChanged = true
    }

    return hasChanged
  }

  #forgetSplitsFrom(prefix: string): void {
    for (const split of this.#splits) {
      if (split.startsWith(prefix)) {
        this.#splits.delete(split)
      }
    }
  }

  /** Returns the leaves at or below `prefix`. */
  below(prefix: string): string[] {
    return leavesBelow(prefix, this.#splits)
  }

  /** Returns all leaves, those nearest to the target first. */
  nearest(target: Key): readonly string[] {
    // The XOR of a prefix and the target, as a string of bits that sorts by distance.
    const distance = (leaf: string) =>
      [...leaf].map((bit, index) => Number(bit) ^ bitAt(target, index)).join('')

    const leaves = ROOTS.flatMap((root) => this.below(root))
    return leaves
      .map((leaf) => ({ leaf, distance: distance(leaf) }))
      .sort((a, b) => (a.distance < b.distance ? -1 : 1))
      .map(({ leaf }) => leaf)
  }
}

/**
 * Maximum number of trees that an isolate caches. Beyond it, the least recently used is evicted.
 */
const TREES_CACHED_MAX = 256

/** An isolate's tree for each network and region. If one is out of date, redirects correct it. */
export class CachedShardTrees {
  readonly #trees = new BoundedMap<string, ShardTree>(TREES_CACHED_MAX)

  get(network: string, site: ShardSite): ShardTree {
    const key = `${network}/${site.regionInNames}`
    const tree = this.#trees.get(key) ?? new ShardTree()
    this.#trees.set(key, tree) // This also marks the tree as recently used.

    return tree
  }
}
