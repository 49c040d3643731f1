// The copies of blacklists that a Worker or Durable Object keeps in memory. The caller fetches the lists. A copy says when that is
// necessary, and whether a peer is banned.

import { type BookkeeperEnv, bookkeeper } from '../../core/edge/bookkeeper.ts'
import { type PeerId, peerIdText } from '../../core/identity/peer-id.ts'
import { FETCH_PAUSE_MS } from './limits.ts'
import type { Ban, BlacklistService, ListedPeers } from './machine.ts'

/** Copies that an isolate keeps, each up to 4,096 × 80 bytes and mostly empty. Above it, the cache is cleared. */
export const COPIES_MAX = 256

export const blacklistClient = (env: BookkeeperEnv, network: string) =>
  bookkeeper<BlacklistService>(env, 'blacklist', `${network}/`)

/** The copy of one network's list. It bans nobody until its first update. */
export class BlacklistCopy {
  version: string | undefined
  #bans = new Map<PeerId, Ban>()
  #fetchedAtMs = Number.NEGATIVE_INFINITY
  #pausedUntilMs = 0

  needsFetch(ageMsMax: number, nowMs: number): boolean {
    return nowMs - this.#fetchedAtMs >= ageMsMax && nowMs >= this.#pausedUntilMs
  }

  /** Holds back further fetches after one has failed. */
  pauseFetches(nowMs: number): void {
    this.#pausedUntilMs = nowMs + FETCH_PAUSE_MS
  }

  /** `list` is undefined if it has not changed. */
  update(list: ListedPeers | undefined, nowMs: number): void {
    this.#fetchedAtMs = nowMs
    this.#pausedUntilMs = 0
    if (list === undefined) return
    this.version = list.version
    this.#bans = new Map(list.peers.map((ban) => [ban.id, ban]))
  }

  /** Includes peers whose ban has ended since the list last changed. */
  ids(): Iterable<PeerId> {
    return this.#bans.keys()
  }

  banOf(peer: Uint8Array, nowMs: number): Ban | undefined {
    const ban = this.#bans.size === 0 ? undefined : this.#bans.get(peerIdText(peer))
    return ban !== undefined && nowMs < (ban.untilMs ?? Number.POSITIVE_INFINITY) ? ban : undefined
  }
}

export class BlacklistCache {
  readonly #copies = new Map<string, BlacklistCopy>()

  of(network: string): BlacklistCopy {
    if (this.#copies.size >= COPIES_MAX && !this.#copies.has(network)) this.#copies.clear()
    const copy = this.#copies.get(network) ?? new BlacklistCopy()
    this.#copies.set(network, copy)
    return copy
  }
}

/** Returns the wait for a refusal on a socket, or 0 if the listing has no end. The field has 32 bits, so it holds 49 days. */
export function retryAfterMsOf(untilMs: number | null, nowMs: number): number {
  return untilMs === null ? 0 : Math.min(Math.max(1, Math.ceil(untilMs - nowMs)), 2 ** 32 - 1)
}
