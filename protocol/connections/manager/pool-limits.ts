// Keeps the pool of direct links within its size. It decides whether another link may be opened,
// and which one to evict if there are too many.
//
// A *holder* is a feature that has asked for a link to stay open. Each holder is guaranteed a few
// links even in a full pool. A link is *needed* if it is held, or if the application is using it.

import { CONNECTING_MAX } from '../limits.ts'
import type { PooledLink } from './pooled-link.ts'
import type { ManagerConfig } from './types.ts'

/** Links of the pool, oldest first. */
type Links = readonly PooledLink[]

export class PoolLimits {
  readonly #config: ManagerConfig

  constructor(config: ManagerConfig) {
    this.#config = config
  }

  get linksMax(): number {
    const { linksMax, serverLinksMax } = this.#config.settings
    return this.#config.isServer ? serverLinksMax : linksMax
  }

  get #guaranteedPerHolder(): number {
    const { linksMin, serverLinksMin } = this.#config.settings
    return this.#config.isServer ? serverLinksMin : linksMin
  }

  /**
   * Returns true if one more link of this holder would not have to wait for space. The links that
   * are already waiting count, because they are served first.
   */
  hasSpaceFor(holder: string, links: Links): boolean {
    const needed = links.filter(({ isNeeded }) => isNeeded)
    return this.#hasSpace(needed, [holder])
  }

  /**
   * Returns true if a waiting link may start to connect. Attempts in progress count as if they had
   * succeeded, so that we do not open more links than we can keep.
   */
  mayConnect(link: PooledLink, links: Links): boolean {
    const started = links.filter(({ state, isNeeded }) => state !== 'waiting' && isNeeded)

    // Opening a link blocks the main thread briefly, so holders may open only a few at a time.
    const heldAttempts = started.filter(({ state, isHeld }) => state === 'connecting' && isHeld)

    return heldAttempts.length < CONNECTING_MAX && this.#hasSpace(started, [...link.holders])
  }

  /**
   * Returns a link to evict if too many are open. Attempts do not count here, because they may
   * fail. A link that the application is using is never chosen.
   */
  findSurplus(links: Links, nowMs: number): PooledLink | undefined {
    const open = links.filter((link) => link.countsTowardsLimit(nowMs))
    if (open.length <= this.linksMax) {
      return undefined
    }

    const unused = open.filter(({ isUsed }) => !isUsed)
    const unheld = unused.filter(({ isHeld }) => !isHeld)
    const heldByNeitherSide = unheld.find(({ isHeldByPeer }) => !isHeldByPeer)

    // We prefer the oldest link that neither side holds, and then the oldest that only the peer
    // holds. Failing that, one of our own holders must give up a link.
    return heldByNeitherSide ?? unheld[0] ?? this.#askLargestHolder(unused, links)
  }

  /** Lets the holder with the most links choose one of the candidates to give up. */
  #askLargestHolder(candidates: Links, links: Links): PooledLink | undefined {
    const allHolders = new Set(candidates.flatMap(({ holders }) => [...holders]))
    const largestFirst = [...allHolders]
      .map((holder) => ({ holder, count: countHeldBy(holder, links) }))
      .filter(({ count }) => count > this.#guaranteedPerHolder)
      .sort((a, b) => b.count - a.count)

    for (const { holder } of largestFirst) {
      // A link that another feature also holds would not be freed, so it is not offered.
      const exclusivePeers = candidates
        .filter(({ holders }) => holders.size === 1 && holders.has(holder))
        .map(({ peer }) => peer)
      const chosenPeer = this.#config.leastUseful(holder, exclusivePeers)
      if (chosenPeer !== undefined) {
        return links.find(({ peer }) => peer === chosenPeer)
      }
    }

    return undefined
  }

  /** A new link fits if the pool is not full, or if one of its holders is below its guarantee. */
  #hasSpace(existing: Links, holders: readonly string[]): boolean {
    if (existing.length < this.linksMax) {
      return true
    }

    return holders.some((holder) => countHeldBy(holder, existing) < this.#guaranteedPerHolder)
  }
}

function countHeldBy(holder: string, links: Links): number {
  return links.filter(({ holders }) => holders.has(holder)).length
}
