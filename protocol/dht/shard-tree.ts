// Tracks which shards take writes. A shard knows the splits below it, and a caller remembers the splits in answers.
// Shards never merge, so more known splits mean newer knowledge.

import { DHT_SPLITS_KNOWN_MAX } from './limits.ts'
import { bitOf, bitsOf, ROOTS, rootOf } from './shard-name.ts'
import type { ShardSite } from './sites.ts'
import type { Key, Moved } from './types.ts'

export function leavesBelow(prefix: string, splits: ReadonlySet<string>): string[] {
  if (!splits.has(prefix)) return [prefix]
  return [...leavesBelow(`${prefix}0`, splits), ...leavesBelow(`${prefix}1`, splits)]
}

/** Returns a shard's answer to a request for a key that it does not hold. */
export function movedTo(prefix: string, splits: ReadonlySet<string>): Moved {
  let version = 0
  for (const split of splits) if (split.startsWith(prefix)) version++
  return { kind: 'moved', prefix, version, leaves: leavesBelow(prefix, splits) }
}

/**
 * Networks and regions whose splits are remembered. Each takes some hundred bytes until it has many splits. Above this, all are forgotten.
 */
const TRIES_KNOWN_MAX = 256

/** The leaves that an isolate knows, for each network and region. They may be outdated. The answers of shards correct them. */
export class KnownTries {
  readonly #tries = new Map<string, ShardTreeCache>()

  /** Returns the known leaves of each site, in the order of the sites. */
  of(network: string, sites: readonly ShardSite[]): readonly [ShardTreeCache, ...ShardTreeCache[]] {
    return sites.map(({ region }) => this.#trie(`${network}/${region}`)) as [
      ShardTreeCache,
      ...ShardTreeCache[],
    ]
  }

  #trie(name: string): ShardTreeCache {
    const known = this.#tries.get(name)
    if (known !== undefined) return known
    if (this.#tries.size >= TRIES_KNOWN_MAX) this.#tries.clear()
    const leaves = new ShardTreeCache()
    this.#tries.set(name, leaves)
    return leaves
  }
}

/** The known splits of one network in one region. Without any, each root shard counts as a leaf. */
export class ShardTreeCache {
  readonly #splits = new Set<string>()

  leafOf(key: Key): string {
    let prefix = rootOf(key)
    while (this.#splits.has(prefix)) prefix = bitsOf(key, prefix.length + 1)
    return prefix
  }

  /** Adds the splits in an answer. Returns false if all were known. */
  note({ prefix, leaves }: Moved): boolean {
    let isNews = false
    if (this.#splits.size >= DHT_SPLITS_KNOWN_MAX) this.#splits.clear()
    for (const leaf of leaves)
      for (let length = prefix.length; length < leaf.length; length++) {
        const split = leaf.slice(0, length)
        if (this.#splits.has(split)) continue
        this.#splits.add(split)
        isNews = true
      }
    // The shard counts this prefix as a leaf, but splits below it are known. Forget them. Later answers name those that exist.
    if (leaves.length === 1 && leaves[0] === prefix && this.#splits.has(prefix)) {
      for (const split of [...this.#splits]) if (split.startsWith(prefix)) this.#splits.delete(split)
      isNews = true
    }
    return isNews
  }

  below(prefix: string): string[] {
    return leavesBelow(prefix, this.#splits)
  }

  /** Returns all leaves, those nearest to the target first. */
  nearest(target: Key): readonly string[] {
    const away = (leaf: string) => [...leaf].map((bit, at) => Number(bit) ^ bitOf(target, at)).join('')
    const leaves = ROOTS.flatMap((root) => this.below(root))
    return leaves
      .map((leaf) => ({ leaf, away: away(leaf) }))
      .sort((a, b) => (a.away < b.away ? -1 : 1))
      .map(({ leaf }) => leaf)
  }
}
