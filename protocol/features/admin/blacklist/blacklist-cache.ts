// In-memory copies of the networks' blacklists. The Worker and the Durable Objects check peers
// against a copy, so that they need not call the blacklist service (machine.ts) for every request.
// A copy knows which peers are banned and when it needs refreshing, but the caller does the
// fetching.

import { type ServiceEnv, serviceClient } from '../../../core/edge/service-object.ts'
import { type PeerId, peerIdText } from '../../../core/identity/peer-id.ts'
import { FETCH_PAUSE_MS } from './limits.ts'
import { type BanList, type BannedPeer, type BlacklistService, isInForce } from './machine.ts'

/**
 * Maximum number of blacklists cached per isolate. The cache is cleared when it is full. Most
 * blacklists are empty, and one of the maximum size takes about 330 kB.
 */
export const COPIES_MAX = 256

/** A refusal with this retry delay tells the client not to come back. */
const DO_NOT_RETRY = 0
/** The delay is sent in a 32-bit field, which holds 49 days. */
const RETRY_AFTER_MS_MAX = 2 ** 32 - 1

/** Like every object name that belongs to a network, the service's starts with `network/`. */
export const blacklistClient = (env: ServiceEnv, network: string) =>
  serviceClient<BlacklistService>(env, 'blacklist', `${network}/`)

/** A copy of one network's blacklist. No peer counts as banned until the copy is first updated. */
export class BlacklistCopy {
  #version: string | undefined
  #bans = new Map<PeerId, BannedPeer>()
  #fetchedAtMs = Number.NEGATIVE_INFINITY
  #pausedUntilMs = 0

  /** The version of the list that was fetched last. */
  get version(): string | undefined {
    return this.#version
  }

  needsFetch(maxAgeMs: number, nowMs: number): boolean {
    return nowMs - this.#fetchedAtMs >= maxAgeMs && nowMs >= this.#pausedUntilMs
  }

  /** Pauses fetching after a fetch has failed. */
  pauseFetches(nowMs: number): void {
    this.#pausedUntilMs = nowMs + FETCH_PAUSE_MS
  }

  /** Applies the result of a fetch. `list` is undefined if the blacklist has not changed. */
  update(list: BanList | undefined, nowMs: number): void {
    this.#fetchedAtMs = nowMs
    this.#pausedUntilMs = 0

    if (list === undefined) {
      return
    }

    this.#version = list.version
    this.#bans = new Map(list.peers.map((ban) => [ban.id, ban]))
  }

  /**
   * Returns the ids of all peers in the copy, including those whose ban has ended since the list
   * last changed.
   */
  ids(): Iterable<PeerId> {
    return this.#bans.keys()
  }

  findBan(peer: Uint8Array, nowMs: number): BannedPeer | undefined {
    // Most lists are empty, and then we need not encode the id.
    if (this.#bans.size === 0) {
      return undefined
    }

    const ban = this.#bans.get(peerIdText(peer))
    return ban !== undefined && isInForce(ban, nowMs) ? ban : undefined
  }
}

export class BlacklistCache {
  readonly #copies = new Map<string, BlacklistCopy>()

  /** Returns the network's copy, which is empty if it has not been fetched yet. */
  getOrCreate(network: string): BlacklistCopy {
    if (this.#copies.size >= COPIES_MAX && !this.#copies.has(network)) {
      this.#copies.clear()
    }

    const copy = this.#copies.get(network) ?? new BlacklistCopy()
    this.#copies.set(network, copy)
    return copy
  }
}

/** Returns how long a banned client should wait. `untilMs` is null for a permanent ban. */
export function banRetryAfterMs(untilMs: number | null, nowMs: number): number {
  if (untilMs === null) {
    return DO_NOT_RETRY
  }

  const remainingMs = Math.max(1, Math.ceil(untilMs - nowMs))
  return Math.min(remainingMs, RETRY_AFTER_MS_MAX)
}
