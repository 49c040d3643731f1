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
const EXCHANGE_CONTENTS_MAX = 4

interface DownloadParts {
  readonly host: FeatureHost
  readonly queries: DhtQueries
  readonly findRooms: FindRooms
  /** Called whenever bytes arrive for any download. */
  readonly progressed: () => void
}

export interface Download {
  /** Resolves to the verified block. The first call starts the download. */
  block(name: BlockName): Promise<Uint8Array>
  /** Rejects the outstanding blocks with the reason, and lets the next download start. */
  end(reason: unknown): void
}

export class Downloads {
  readonly #parts: DownloadParts
  /** Number of downloads that are running or queued. */
  #count = 0
  readonly #queued = new Queue<() => void>()

  constructor(parts: DownloadParts) {
    this.#parts = parts
  }

  /** Prepares a download, which costs nothing until a block is requested. It must be ended. */
  prepare(root: ContentAddress, signal: AbortSignal): Download {
    let openingFetcher: Promise<BlockFetcher> | undefined

    return {
      block: (name) => {
        openingFetcher ??= this.#openFetcher(root, signal)
        const downloading = openingFetcher.then((fetcher) => fetcher.block(name))
        return orAborted(downloading, signal)
      },
      end: (reason) => {
        // The fetcher may still be opening, and the caller does not wait for that.
        void openingFetcher
          ?.then(
            (fetcher) => fetcher.close(reason),
            () => {}, // `block` has already rejected with this error.
          )
          .finally(() => this.#startNext())
      },
    }
  }

  /** Waits for a free slot, and then looks up the providers of the content. */
  async #openFetcher(root: ContentAddress, signal: AbortSignal): Promise<BlockFetcher> {
    this.#count++
    if (this.#count > EXCHANGE_CONTENTS_MAX) {
      await new Promise<void>((resolve) => this.#queued.push(resolve))
    }

    signal.throwIfAborted()

    const { host, queries, findRooms, progressed } = this.#parts
    const providers = await queries.providers(root.block.digest, EXCHANGE_PEERS_MAX, signal)
    const others = providers.map(({ peer }) => peer).filter((peer) => peer !== host.self.id)
    if (others.length === 0) {
      const hint = 'It may not exist yet, or its peers may be offline.'
      throw new WaypostError('not-found', `no peer provides ${root.cid}`, { hint })
    }

    // Start with the providers that we already have a link to. Only if blocks are still missing do
    // we reach the others, by joining the rooms that they have announced.
    const rendezvous = new Rendezvous(host, findRooms)
    const reachable = others.filter((peer) => rendezvous.isReachable(peer))
    const findMore = () => {
      const unreachable = others.filter((peer) => !rendezvous.isReachable(peer))
      return rendezvous.meet(unreachable, signal)
    }

    const options = { host, findMore, progressed, closed: () => rendezvous.end() }
    return new BlockFetcher(options, reachable)
  }

  #startNext(): void {
    this.#count--
    this.#queued.shift()?.()
  }
}
