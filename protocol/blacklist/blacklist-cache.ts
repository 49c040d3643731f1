// Caches the blacklists of registries in a Worker or a Durable Object. The caller fetches the lists. The cache
// decides when to fetch one again, and gives the verdict on a peer.

import { type PeerId, peerIdText } from '../core/peer-id.ts'
import { LISTED_FRESH_MS, LISTED_KEPT_MS, LISTED_LISTS_MAX, LISTED_STALE_MS } from './limits.ts'
import type { ListedPeers } from './types.ts'

/** `unknown`: the cache has no list that is younger than `LISTED_KEPT_MS`. */
export type BlacklistVerdict =
  | { readonly kind: 'clear' }
  | { readonly kind: 'listed'; readonly untilMs: number | null }
  | { readonly kind: 'unknown' }

export const CLEAR: BlacklistVerdict = { kind: 'clear' }

/** When to fetch the list again: not now, in the background (`meanwhile`), or before the verdict (`first`). */
export type RefreshMode = 'no' | 'meanwhile' | 'first'

interface Known {
  readonly version: string
  readonly untilMs: ReadonlyMap<PeerId, number | null>
  readonly atMs: number
  /** Another caller is fetching the list. Until this time, no further fetch starts. */
  askedUntilMs: number
}

/** Lists by the name of their registry. */
export class BlacklistCache {
  readonly #lists = new Map<string, Known>()

  /** Returns `meanwhile` to one caller, which must fetch the list. Others get `no` for the next `LISTED_FRESH_MS`. */
  asking(registry: string, nowMs: number): RefreshMode {
    const known = this.#lists.get(registry)
    if (known === undefined || nowMs - known.atMs >= LISTED_STALE_MS) return 'first'
    if (nowMs - known.atMs < LISTED_FRESH_MS || nowMs < known.askedUntilMs) return 'no'
    known.askedUntilMs = nowMs + LISTED_FRESH_MS
    return 'meanwhile'
  }

  versionOf(registry: string): string | undefined {
    return this.#lists.get(registry)?.version
  }

  /** Stores a fetched list. `list` is undefined if it has not changed. */
  told(registry: string, list: ListedPeers | undefined, nowMs: number): void {
    const before = this.#lists.get(registry)
    if (this.#lists.size >= LISTED_LISTS_MAX && before === undefined) this.#lists.clear()
    const heard = { atMs: nowMs, askedUntilMs: 0 }
    if (list !== undefined) {
      const untilMs = new Map(list.peers.map((peer) => [peer.id, peer.untilMs]))
      this.#lists.set(registry, { version: list.version, untilMs, ...heard })
    } else if (before !== undefined) this.#lists.set(registry, { ...before, ...heard })
  }

  verdict(registry: string, peer: Uint8Array, nowMs: number): BlacklistVerdict {
    const known = this.#lists.get(registry)
    if (known === undefined || nowMs - known.atMs >= LISTED_KEPT_MS) return { kind: 'unknown' }
    if (known.untilMs.size === 0) return CLEAR
    const untilMs = known.untilMs.get(peerIdText(peer))
    return untilMs === undefined || (untilMs !== null && untilMs <= nowMs)
      ? CLEAR
      : { kind: 'listed', untilMs }
  }
}

/** Returns the wait for a refusal on a socket, or 0 if the listing has no end. The field has 32 bits, so it holds 49 days. */
export function retryAfterMsOf(untilMs: number | null, nowMs: number): number {
  return untilMs === null ? 0 : Math.min(Math.max(1, Math.ceil(untilMs - nowMs)), 2 ** 32 - 1)
}
