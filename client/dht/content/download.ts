// One download of content from its providers, whose blocks a `BlockFetcher` then gets.
//
// A download can only use providers with which we share a room. To reach the others, it joins the
// rooms that they have announced in the DHT, and stays there until it ends. These rooms are hidden
// from the application unless it joins them itself.

import { Queue } from '../../../protocol/core/base/containers/queue.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { BlockName } from '../../../protocol/dht/block-exchange/frames.ts'
import { EXCHANGE_PEERS_MAX } from '../../../protocol/dht/limits.ts'
import { type FeatureHost, getLinks, type Meeting, meet } from '../../host/index.ts'
import { skipMissingOrInvalid } from '../errors.ts'
import type { DhtQueries } from '../queries.ts'
import { BlockFetcher } from './block-fetcher.ts'
import type { ContentAddress } from './cids.ts'

interface DownloadParts {
  readonly host: FeatureHost
  readonly queries: DhtQueries
  readonly findRooms: FindRooms
  /** Shared by all downloads of the client. */
  readonly slots: Semaphore
  /** Called whenever bytes arrive for any download. */
  readonly onProgress: () => void
}

type DownloadState =
  | { readonly kind: 'prepared' }
  | { readonly kind: 'started'; readonly opening: Promise<BlockFetcher> }
  | { readonly kind: 'ended'; readonly reason: unknown }

/**
 * Maximum number of rooms that a download joins in order to reach providers. Further rooms are
 * ignored.
 */
export const PROVIDER_ROOMS_MAX = 4

/** How long the client stays in a provider's room after a download has finished. */
export const PROVIDER_ROOM_LINGER_MS = 2_000

/**
 * Maximum number of providers whose announcements are looked up, since each needs its own DHT
 * query.
 */
const PROVIDER_LOOKUPS_MAX = 8
/** Timeout for joining a provider's room, after which the providers in it count as unreachable. */
const JOIN_TIMEOUT_MS = 10_000

/** Resolves to the rooms that the peer announced. Rejects if there is no announcement. */
export type FindRooms = (peer: PeerId, signal: AbortSignal) => Promise<readonly string[]>

/** It costs nothing until a block is requested, and then occupies a slot until it is ended. */
export class Download {
  readonly #parts: DownloadParts
  readonly #root: ContentAddress
  readonly #signal: AbortSignal
  #state: DownloadState = { kind: 'prepared' }
  readonly #joinedRooms: Meeting[] = []

  constructor(parts: DownloadParts, root: ContentAddress, signal: AbortSignal) {
    this.#parts = parts
    this.#root = root
    this.#signal = signal
  }

  /** Resolves to the verified block. The first call starts the download. */
  fetchBlock(name: BlockName): Promise<Uint8Array> {
    if (this.#state.kind === 'ended') {
      return Promise.reject(this.#state.reason)
    }

    if (this.#state.kind === 'prepared') {
      this.#state = { kind: 'started', opening: this.#takeSlotAndOpen() }
    }

    const downloading = this.#state.opening.then((fetcher) => fetcher.fetchBlock(name))
    return orAborted(downloading, this.#signal)
  }

  /** Rejects the outstanding blocks with the reason, as well as later ones, and frees the slot. */
  end(reason: unknown): void {
    if (this.#state.kind === 'ended') {
      return
    }

    if (this.#state.kind === 'started') {
      void this.#closeAndReleaseSlot(this.#state.opening, reason)
    }

    this.#state = { kind: 'ended', reason }
  }

  /** Looks up the providers of the content, and returns a fetcher that downloads from them. */
  async #takeSlotAndOpen(): Promise<BlockFetcher> {
    const { host, queries, slots, onProgress } = this.#parts
    const signal = this.#signal
    await slots.acquire()
    signal.throwIfAborted()

    const { block, cid } = this.#root
    const providers = await queries.findProviders(block.digest, EXCHANGE_PEERS_MAX, { signal })
    const others = providers.map(({ peer }) => peer).filter((peer) => peer !== host.self.id)
    if (others.length === 0) {
      const hint = 'It may not exist yet, or its peers may be offline.'
      throw new WaypostError('not-found', `no peer provides ${cid}`, { hint })
    }

    // Start with the providers that we already have a link to. Only if blocks are still missing do
    // we reach the others, through the rooms that they have announced.
    const reachable = others.filter((peer) => this.#isReachable(peer))
    const findMoreProviders = () =>
      this.#reachThroughRooms(others.filter((peer) => !this.#isReachable(peer)))

    return new BlockFetcher({ host, findMoreProviders, onProgress }, reachable)
  }

  async #closeAndReleaseSlot(opening: Promise<BlockFetcher>, reason: unknown): Promise<void> {
    try {
      // If the fetcher has failed to open, `fetchBlock` has already rejected with the error.
      const fetcher = await opening.catch(() => undefined)
      fetcher?.close(reason)
      this.#leaveRooms()
    } finally {
      this.#parts.slots.release()
    }
  }

  // ---- the providers' rooms ---------------------------------------------------------------------

  #isReachable(peer: PeerId): boolean {
    return getLinks(this.#parts.host).find(peer) !== undefined
  }

  /**
   * Joins the rooms that these peers have announced, and resolves to the peers that are now
   * reachable. A download calls this at most once.
   */
  async #reachThroughRooms(peers: readonly PeerId[]): Promise<readonly PeerId[]> {
    const roomNames = await this.#chooseRooms(peers)
    if (this.#state.kind === 'ended' || this.#signal.aborted) {
      return []
    }

    const meetings = roomNames.map((name) => meet(this.#parts.host, name))
    this.#joinedRooms.push(...meetings)

    // A failure needs no handling, because we return only the peers that are reachable.
    const deadline = AbortSignal.any([this.#signal, AbortSignal.timeout(JOIN_TIMEOUT_MS)])
    await Promise.allSettled(meetings.map((meeting) => meeting.wait(deadline)))
    return peers.filter((peer) => this.#isReachable(peer))
  }

  /** Leaves the rooms after a short delay. */
  #leaveRooms(): void {
    // Messages may still be in flight, and the next download often uses the same peers.
    for (const meeting of this.#joinedRooms.splice(0)) {
      setTimeout(() => meeting.leave(), PROVIDER_ROOM_LINGER_MS)
    }
  }

  /**
   * Returns the rooms that the peers have announced, starting with those shared by the most peers.
   */
  async #chooseRooms(peers: readonly PeerId[]): Promise<readonly string[]> {
    const sample = peers.slice(0, PROVIDER_LOOKUPS_MAX)
    const announced = await Promise.all(sample.map((peer) => this.#findRoomsOrNone(peer)))

    const peerCounts = new Map<string, number>()
    for (const rooms of announced) {
      for (const name of new Set(rooms)) {
        // Reserved names belong to Waypost's own rooms, which a provider must not send us to.
        if (!isReservedName(name)) {
          peerCounts.set(name, (peerCounts.get(name) ?? 0) + 1)
        }
      }
    }

    const mostSharedFirst = [...peerCounts].sort(([, a], [, b]) => b - a)
    return mostSharedFirst.slice(0, PROVIDER_ROOMS_MAX).map(([name]) => name)
  }

  /** If a provider's announcement cannot be read, the download goes on with the others. */
  async #findRoomsOrNone(peer: PeerId): Promise<readonly string[]> {
    try {
      const rooms = await this.#parts.findRooms(peer, this.#signal).catch(skipMissingOrInvalid)
      return rooms ?? []
    } catch (error) {
      if (!this.#signal.aborted) {
        this.#parts.host.report.failure("finding a provider's rooms")(error)
      }

      return []
    }
  }
}

/** Lets a limited number of callers proceed at a time, in the order of their arrival. */
export class Semaphore {
  readonly #waiting = new Queue<() => void>()
  #freeCount: number

  constructor(count: number) {
    this.#freeCount = count
  }

  async acquire(): Promise<void> {
    if (this.#freeCount > 0) {
      this.#freeCount--
    } else {
      await new Promise<void>((resolve) => this.#waiting.push(resolve))
    }
  }

  release(): void {
    const wakeNext = this.#waiting.shift()
    if (wakeNext === undefined) {
      this.#freeCount++
    } else {
      wakeNext()
    }
  }
}
