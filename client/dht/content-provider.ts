// Makes this client a *provider*: a peer that the DHT lists as a source of some content. For the
// content that is stored on this device (block-store.ts), it serves the blocks to other peers, and
// renews our entries in the DHT until the content expires.

import type { Signer } from '../../protocol/core/identity/keys.ts'
import type { BlockName } from '../../protocol/dht/block-exchange/frames.ts'
import { signProviderList } from '../../protocol/dht/crypto/provider-list.ts'
import type { FeatureHost } from '../core/index.ts'
import { toTtlSeconds } from './arguments.ts'
import { BlockServer } from './block-server.ts'
import type { BlockStore } from './block-store.ts'
import type { ContentAddress } from './cids.ts'
import type { DhtQueries } from './queries.ts'
import { type Republisher, renewAtMs } from './republisher.ts'
import type { FileTree } from './unixfs.ts'

/** A provider list's entry in the table of maximum lifetimes, `DHT_TTL_SECONDS_MAX`. */
const TTL_KIND = 'provided'
/** A renewal time that has already passed. */
const IMMEDIATELY = 0

interface ProviderParts {
  readonly host: FeatureHost
  readonly identity: Signer
  readonly queries: DhtQueries
  readonly republisher: Republisher
  /** Opens the block store on first use. */
  readonly openStore: () => Promise<BlockStore>
}

export class ContentProvider {
  readonly #parts: ProviderParts

  constructor(parts: ProviderParts) {
    this.#parts = parts
  }

  /** Starts serving blocks, and resumes providing the content that earlier sessions stored. */
  async start(): Promise<void> {
    const { host, openStore } = this.#parts
    const server = new BlockServer((name) => this.#readBlock(name), host.report.dropped)
    host.peers.onStream((stream) => server.accept(stream))

    const store = await openStore()
    if (store.contents.length > 0) {
      this.#scheduleRenewal(IMMEDIATELY)
    }
  }

  /** Publishes one signed provider list for all the addresses, and resolves to its expiry time. */
  async provide(
    addresses: readonly ContentAddress[],
    ttlMs: number,
    signal: AbortSignal,
  ): Promise<number> {
    const { identity, queries, host } = this.#parts
    const edgeInfo = await host.edge.info()

    const keys = addresses.map(({ block }) => block.digest)
    const list = await signProviderList(identity, keys, {
      ttlSeconds: toTtlSeconds(TTL_KIND, ttlMs),
      region: edgeInfo?.region ?? '',
      createdMs: host.edge.clock.dateMs(),
    })

    return queries.provide(list, signal)
  }

  /** Stores the content on this device, and provides it for `ttlMs`. */
  async storeAndProvide(tree: FileTree, ttlMs: number, signal: AbortSignal): Promise<void> {
    const { host, openStore } = this.#parts
    const keepUntilMs = host.edge.clock.dateMs() + ttlMs

    const store = await openStore()
    await store.add(tree, keepUntilMs, signal)

    const startMs = host.edge.clock.dateMs()
    const entryExpiresAtMs = await this.provide([tree.root], keepUntilMs - startMs, signal)
    this.#scheduleRenewal(Math.min(keepUntilMs, renewAtMs(startMs, entryExpiresAtMs)))
  }

  async #readBlock(name: BlockName): Promise<Uint8Array | undefined> {
    const { host, openStore } = this.#parts
    try {
      const store = await openStore()
      return await store.get(name)
    } catch (error) {
      // The server only resets the peer's stream, so we report the cause here.
      host.report.failure('reading a block for a peer')(error)
      throw error
    }
  }

  /** The entries of all stored content are renewed together, when the first of them is due. */
  #scheduleRenewal(atMs: number): void {
    this.#parts.republisher.setNoLaterThan('contents', atMs, () => this.#renewAll())
  }

  /**
   * Deletes expired content and renews the entries of the rest. Resolves to the time of the next
   * renewal, or to undefined if no content is left.
   */
  async #renewAll(): Promise<number | undefined> {
    const { host, openStore } = this.#parts
    const store = await openStore()
    const startMs = host.edge.clock.dateMs()

    for (const { root, untilMs } of store.contents) {
      if (untilMs <= startMs) {
        await store.forget(root)
      }
    }

    const keepUntilTimes = store.contents.map(({ untilMs }) => untilMs)
    if (keepUntilTimes.length === 0) {
      return undefined
    }

    const roots = store.contents.map(({ root }) => root)
    const ttlMs = Math.max(...keepUntilTimes) - startMs
    const entriesExpireAtMs = await this.provide(roots, ttlMs, host.signal)

    // We also run at the end of each content's time, in order to delete it.
    return Math.min(renewAtMs(startMs, entriesExpireAtMs), ...keepUntilTimes)
  }
}
