// Starts the downloads of content.ts, a few at a time. A download looks up the *providers* of the
// content, which are the peers that have it, and then gets its blocks through a `BlockFetcher`.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted } from '../../protocol/core/base/promises.ts'
import { Queue } from '../../protocol/core/base/queue.ts'
import type { BlockName } from '../../protocol/dht/block-exchange/frames.ts'
import { EXCHANGE_PEERS_MAX } from '../../protocol/dht/limits.ts'
import type { FeatureHost } from '../core/index.ts'
import { BlockFetcher } from './block-fetcher.ts'
import type { ContentAddress } from './cids.ts'
import type { DhtQueries } from './queries.ts'
import { type FindRooms, Rendezvous } from './rendezvous.ts'

/** Maximum number of concurrent downloads. Further downloads wait in a queue. */
const PARALLEL_DOWNLOADS_MAX = 4

interface DownloadParts {
  readonly host: FeatureHost
  readonly queries: DhtQueries
  readonly findRooms: FindRooms
  /** Called whenever bytes arrive for any download. */
  readonly onProgress: () => void
}

type DownloadState =
  | { readonly kind: 'prepared' }
  | { readonly kind: 'started'; readonly opening: Promise<BlockFetcher> }
  | { readonly kind: 'ended'; readonly reason: unknown }

export class Downloads {
  readonly #parts: DownloadParts
  readonly #slots = new Semaphore(PARALLEL_DOWNLOADS_MAX)

  constructor(parts: DownloadParts) {
    this.#parts = parts
  }

  /** Prepares a download, which costs nothing until a block is requested. It must be ended. */
  prepare(root: ContentAddress, signal: AbortSignal): Download {
    return new Download(this.#slots, () => this.#openFetcher(root, signal), signal)
  }

  /** Looks up the providers of the content, and returns a fetcher that downloads from them. */
  async #openFetcher(root: ContentAddress, signal: AbortSignal): Promise<BlockFetcher> {
    signal.throwIfAborted()

    const { host, queries, findRooms, onProgress } = this.#parts
    const providers = await queries.findProviders(root.block.digest, EXCHANGE_PEERS_MAX, { signal })
    const others = providers.map(({ peer }) => peer).filter((peer) => peer !== host.self.id)
    if (others.length === 0) {
      const hint = 'It may not exist yet, or its peers may be offline.'
      throw new WaypostError('not-found', `no peer provides ${root.cid}`, { hint })
    }

    // Start with the providers that we already have a link to. Only if blocks are still missing do
    // we reach the others, for which the rendezvous joins the rooms that they have announced.
    const rendezvous = new Rendezvous(host, findRooms)
    const reachable = others.filter((peer) => rendezvous.isReachable(peer))
    const findMoreProviders = () => {
      const unreachable = others.filter((peer) => !rendezvous.isReachable(peer))
      return rendezvous.reachThroughRooms(unreachable, signal)
    }

    const options = { host, findMoreProviders, onProgress, onClose: () => rendezvous.leaveRooms() }
    return new BlockFetcher(options, reachable)
  }
}

/** One download. It occupies a slot from its first request for a block until it is ended. */
class Download {
  readonly #slots: Semaphore
  readonly #openFetcher: () => Promise<BlockFetcher>
  readonly #signal: AbortSignal
  #state: DownloadState = { kind: 'prepared' }

  constructor(slots: Semaphore, openFetcher: () => Promise<BlockFetcher>, signal: AbortSignal) {
    this.#slots = slots
    this.#openFetcher = openFetcher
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

  async #takeSlotAndOpen(): Promise<BlockFetcher> {
    await this.#slots.acquire()
    return this.#openFetcher()
  }

  async #closeAndReleaseSlot(opening: Promise<BlockFetcher>, reason: unknown): Promise<void> {
    try {
      // If the fetcher has failed to open, `fetchBlock` has already rejected with the error.
      const fetcher = await opening.catch(() => undefined)
      fetcher?.close(reason)
    } finally {
      this.#slots.release()
    }
  }
}

/** Lets a limited number of callers proceed at a time, in the order of their arrival. */
class Semaphore {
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
