// Tracks how the DHT's shards have split. A *shard* is the Durable Object that stores the keys with
// one prefix. It splits into two children when it grows, so the shards form a tree, whose leaves
// accept writes. Each shard knows the splits below it, and callers cache the splits that they learn
// from redirects. Shards never merge, so a view with more splits is always the newer one.

import { BoundedMap } from '../core/base/bounded-map.ts'
import type { Region } from '../core/edge/regions.ts'
import { bitAt, leadingBits, ROOTS, rootPrefix } from './key-space.ts'
import type { Key, Moved } from './types.ts'

/**
 * Maximum number of splits that are cached per network. That many shards hold about two billion
 * records. When the limit is reached, the cache is cleared and then refilled from redirects.
 */
const DHT_SPLITS_KNOWN_MAX = 4_096

/** A region that holds a copy of the DHT. */
export interface ShardSite {
  /**
   * The region's name as it appears in the names of its shards. It is an empty string for the first
   * region, so that adding regions does not rename existing shards.
   */
  readonly region: Region | ''
  /**
   * Location hint for the site's Durable Objects. Without one, each object is created near its
   * first caller.
   */
  readonly hint: Region | undefined
}

/** Returns the shards at or below `prefix` that have not split. */
export function leavesBelow(prefix: string, splits: ReadonlySet<string>): string[] {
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
 * Maximum number of shard trees that an isolate caches, one per network and region. Beyond this,
 * the least recently used is evicted.
 */
const TREES_CACHED_MAX = 256

/**
 * An isolate's cached shard trees for each network and region. They may be out of date, in which
 * case redirects correct them.
 */
export class ShardTreeCaches {
  readonly #trees = new BoundedMap<string, ShardTreeCache>(TREES_CACHED_MAX)

  /** Returns the cached tree of each site, in the order of the sites. */
  forSites(
    network: string,
    sites: readonly ShardSite[],
  ): readonly [ShardTreeCache, ...ShardTreeCache[]] {
    const trees = sites.map(({ region }) => {
      const key = `${network}/${region}`
      const tree = this.#trees.get(key) ?? new ShardTreeCache()
      this.#trees.set(key, tree)
      return tree
    })

    return trees as [ShardTreeCache, ...ShardTreeCache[]]
  }
}

/**
 * The known splits of one network in one region. Initially, every root shard is assumed to be a
 * leaf.
 */
export class ShardTreeCache {
  readonly #splits = new Set<string>()

  /** Returns the prefix of the shard that holds the key, as far as this cache knows. */
  findLeaf(key: Key): string {
    let prefix = rootPrefix(key)
    while (this.#splits.has(prefix)) {
      prefix = leadingBits(key, prefix.length + 1)
    }

    return prefix
  }

  /** Learns the splits that a redirect reveals. Returns false if all of them were already known. */
  learn({ prefix, leaves }: Moved): boolean {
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

    // The shard says that this prefix is a leaf, which contradicts our cached splits. Discard them;
    // later redirects will restore any that exist.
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
