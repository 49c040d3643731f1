// Makes this client a provider. For the content that is stored on this device (block-store.ts), it
// serves the blocks to other peers, and renews our entries in the DHT until the content expires.

import type { Signer } from '../../../protocol/core/identity/keys.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  type BlockName,
  createWantReader,
  encodeBlockHead,
  encodeMissing,
  isFrameProblem,
} from '../../../protocol/dht/block-exchange/frames.ts'
import { signProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { toTtlSeconds } from '../../../protocol/dht/crypto/record-signature.ts'
import type { DhtDrop } from '../../../protocol/dht/types.ts'
import type { FeatureHost, WaypostStream } from '../../host/index.ts'
import type { DhtQueries } from '../queries.ts'
import { type Republisher, renewAtMs } from '../republisher.ts'
import type { BlockStore } from './block-store.ts'
import type { ContentAddress } from './cids.ts'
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
    await host.edge.clock.ready()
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

// ---- serving blocks -----------------------------------------------------------------------------

/**
 * Limits on incoming block streams, per peer and in total. A peer opens one stream per download,
 * and its earlier streams may still be open. A stream that exceeds the per-peer limit is reset.
 * When the total limit is reached, the least recently used idle stream is reset. If no stream is
 * idle, the new one is reset instead.
 */
export const STREAMS_PER_PEER_MAX = 8
export const BLOCK_STREAMS_MAX = 64

interface StreamState {
  readonly peer: PeerId
  /** True while every request on the stream has been answered. */
  isIdle: boolean
}

/**
 * Serves stored blocks to any peer that knows their hashes. It holds only one block per stream in
 * memory, however slowly the peer reads.
 */
export class BlockServer {
  readonly #findBlock: (name: BlockName) => Promise<Uint8Array | undefined>
  readonly #reportDrop: (reason: DhtDrop) => void
  /** Open streams, ordered from least to most recently used. */
  readonly #streams = new Map<WaypostStream, StreamState>()

  constructor(
    findBlock: (name: BlockName) => Promise<Uint8Array | undefined>,
    reportDrop: (reason: DhtDrop) => void,
  ) {
    this.#findBlock = findBlock
    this.#reportDrop = reportDrop
  }

  /** Answers the requests on a new stream, or resets the stream if it exceeds a limit. */
  accept(stream: WaypostStream): void {
    const peerStreams = [...this.#streams.values()].filter(({ peer }) => peer === stream.peer)
    if (peerStreams.length >= STREAMS_PER_PEER_MAX || !this.#freeStreamSlot()) {
      this.#reportDrop('rate-limited')
      return stream.reset()
    }

    const state = { peer: stream.peer, isIdle: true }
    this.#streams.set(stream, state)

    void this.#serve(stream, state)
      .catch(() => {
        // The peer broke off or sent a malformed frame, or `findBlock` failed and has reported why.
        // The reset makes the peer retry or turn to another provider.
        return stream.reset()
      })
      .finally(() => this.#streams.delete(stream))
  }

  /**
   * Makes room for a new stream, resetting the least recently used idle one if necessary. Returns
   * false if all streams are busy.
   */
  #freeStreamSlot(): boolean {
    if (this.#streams.size < BLOCK_STREAMS_MAX) {
      return true
    }

    for (const [stream, { isIdle }] of this.#streams) {
      if (!isIdle) {
        continue
      }

      this.#streams.delete(stream)
      stream.reset()
      return true
    }

    return false
  }

  /** Answers the peer's requests in order, until the peer closes the stream. */
  async #serve(stream: WaypostStream, state: StreamState): Promise<void> {
    const reader = stream.readable.getReader()
    const writer = stream.writable.getWriter()
    writer.closed.catch(() => {}) // The next write fails too.

    const readWants = createWantReader()
    for (;;) {
      const { done, value } = await reader.read()
      if (done) {
        return writer.close()
      }

      const namesOrProblem = readWants(value)
      if (isFrameProblem(namesOrProblem)) {
        this.#reportDrop(namesOrProblem)
        throw new TypeError(`malformed frame: ${namesOrProblem}`)
      }

      state.isIdle = false
      for (const name of namesOrProblem) {
        const bytes = await this.#findBlock(name)
        await this.#answer(writer, bytes)
      }
      state.isIdle = true

      // Move the stream to the end of the order, unless it has been evicted.
      if (this.#streams.delete(stream)) {
        this.#streams.set(stream, state)
      }
    }
  }

  async #answer(
    writer: WritableStreamDefaultWriter<Uint8Array>,
    bytes: Uint8Array | undefined,
  ): Promise<void> {
    if (bytes === undefined) {
      return writer.write(encodeMissing())
    }

    writer.write(encodeBlockHead(bytes.length)).catch(() => {}) // The next write fails too.
    await writer.write(bytes)
  }
}
