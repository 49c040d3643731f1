// Implements `dht.put` and `dht.get`, which store and fetch content by its CID. Small content is
// stored at the edge as a single value. Larger content is split into a tree of blocks (unixfs.ts),
// and stays on this device, which becomes its provider (content-provider.ts).
//
// To download large content, dag-reader.ts walks the tree, and download.ts gets the blocks that
// this device lacks from the providers. Both are loaded only then.

import { hasErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { makeValue, toTtlSeconds } from '../../../protocol/dht/crypto/record-signature.ts'
import { DHT_TTL_MS_MAX, DHT_VALUE_BYTES_MAX } from '../../../protocol/dht/limits.ts'
import type { HashCode } from '../../../protocol/dht/types.ts'
import { type FeatureHost, loadCode, nowMs } from '../../host/index.ts'
import type { ContentProgress } from '../api.ts'
import type { DhtQueries } from '../queries.ts'
import { BLOCK_STORE_BYTES_MAX, type BlockStore, storeFullError } from './block-store.ts'
import { type ContentAddress, contentOf, createCid, RAW } from './cids.ts'
import type { ContentProvider } from './content-provider.ts'
import type { DagSource } from './dag-reader.ts'
import type { FindRooms, Semaphore } from './download.ts'
import type { Block, FileTree } from './unixfs.ts'

/** Maximum number of concurrent downloads. Further downloads wait in a queue. */
export const PARALLEL_DOWNLOADS_MAX = 4

interface ContentParts {
  readonly host: FeatureHost
  readonly queries: DhtQueries
  readonly provider: ContentProvider
  /** Opens the block store on first use. */
  readonly openStore: () => Promise<BlockStore>
  readonly findRooms: FindRooms
}

interface Transfer {
  readonly onProgress: (progress: ContentProgress) => void
  readonly signal: AbortSignal
}

interface Upload extends Transfer {
  /** The hash function of the CID. */
  readonly code: HashCode
  readonly ttlMs: number
}

interface Retrieval extends Transfer {
  /** True if the client should then store the content and become a provider too. */
  readonly provide: boolean
}

/** Stores and fetches content for one client. */
export class ContentTransfers {
  readonly #parts: ContentParts
  /** Undefined until the first download. */
  #downloadSlots: Semaphore | undefined
  #progressAtMs = 0

  constructor(parts: ContentParts) {
    this.#parts = parts
  }

  /**
   * When any transfer last made progress. All transfers share this time, so that a download does
   * not time out while it is queued behind others.
   */
  get progressAtMs(): number {
    return this.#progressAtMs
  }

  /** Stores the content, and resolves to its CID. */
  put(bytes: Uint8Array, upload: Upload): Promise<string> {
    const fitsAtEdge = bytes.length <= DHT_VALUE_BYTES_MAX
    return fitsAtEdge ? this.#putValue(bytes, upload) : this.#putTree(bytes, upload)
  }

  async #putValue(value: Uint8Array, { code, ttlMs, onProgress, signal }: Upload): Promise<string> {
    const { host, queries } = this.#parts
    const ttlSeconds = toTtlSeconds('value', ttlMs)
    const record = await makeValue(host.suite.hash, { value, ttlSeconds, code })

    await queries.put(record.key, record.bytes, signal)
    onProgress({ bytes: value.length, total: value.length })
    return createCid(RAW, record.key, code).toString()
  }

  async #putTree(bytes: Uint8Array, { code, ttlMs, onProgress, signal }: Upload): Promise<string> {
    const total = bytes.length
    if (total > BLOCK_STORE_BYTES_MAX) {
      throw new WaypostError(
        'too-large',
        `content must not exceed ${BLOCK_STORE_BYTES_MAX} bytes`,
        { hint: 'Split the content into smaller parts.' },
      )
    }

    const { buildFileTree } = await loadCode(() => import('./unixfs.ts'))
    const onHashed = (hashedBytes: number) => {
      this.#progressAtMs = nowMs()
      onProgress({ bytes: hashedBytes, total })
    }
    const tree = await buildFileTree(this.#parts.host.suite.hash, bytes, onHashed, signal, code)

    await this.#parts.provider.storeAndProvide(tree, ttlMs, signal)
    return tree.root.cid.toString()
  }

  async forget(root: ContentAddress): Promise<void> {
    const store = await this.#parts.openStore()
    await store.forget(root)
  }

  /** Reads the content from this device, the edge or its providers. */
  async get(root: ContentAddress, retrieval: Retrieval): Promise<Uint8Array<ArrayBuffer>> {
    const { provide, onProgress, signal } = retrieval
    const store = await this.#parts.openStore()

    // Only content that consists of a single block can be a value at the edge.
    const isSingleBlock = root.codec === RAW
    const mayBeAtEdge = !store.has(root) && isSingleBlock
    let value: Uint8Array<ArrayBuffer> | undefined

    try {
      value = mayBeAtEdge ? await this.#findValue(root, signal) : undefined
    } catch (outage) {
      if (!hasErrorCode(outage, 'edge-unreachable')) {
        throw outage
      }

      // The mesh may know a provider. If there is none, the edge may still have the value.
      return this.#getTree(root, store, retrieval).catch((error) => {
        throw hasErrorCode(error, 'not-found') ? outage : error
      })
    }

    if (value === undefined) {
      return this.#getTree(root, store, retrieval)
    }

    onProgress({ bytes: value.length, total: value.length })

    if (provide) {
      await this.#storeForOthers({ root, blocks: [{ address: root, bytes: value }] }, signal)
    }

    return value
  }

  /** Assembles the content from its blocks, and downloads those that this device lacks. */
  async #getTree(
    root: ContentAddress,
    store: BlockStore,
    { provide, onProgress, signal }: Retrieval,
  ): Promise<Uint8Array<ArrayBuffer>> {
    const [{ readNode }, { readDag }, { Download, Semaphore }] = await Promise.all([
      loadCode(() => import('./unixfs.ts')),
      loadCode(() => import('./dag-reader.ts')),
      loadCode(() => import('./download.ts')),
      this.#parts.host.edge.clock.ready(),
    ])
    this.#downloadSlots ??= new Semaphore(PARALLEL_DOWNLOADS_MAX)

    const onBytes = () => {
      this.#progressAtMs = nowMs()
    }
    const parts = { ...this.#parts, slots: this.#downloadSlots, onProgress: onBytes }
    const download = new Download(parts, root, signal)

    const blocksToProvide: Block[] = []
    const source: DagSource = {
      getBlock: async ({ block: blockName }) => {
        const localBytes = await store.get(blockName)
        return localBytes ?? download.fetchBlock(blockName)
      },
      readNode,
      onProgress: (bytes, total) => {
        // Give up as soon as the size is known, instead of after the whole download.
        const willBeStored = provide && !store.has(root)
        if (willBeStored && !store.hasRoom(total)) {
          throw storeFullError(store)
        }

        onProgress({ bytes, total })
      },
      onBlock: (block) => {
        if (provide) {
          blocksToProvide.push(block)
        }
      },
    }

    try {
      const content = await readDag(root, source, signal)
      if (provide) {
        await this.#storeForOthers({ root, blocks: blocksToProvide }, signal)
      }

      // `end` needs an error even after a success, to reject any further request for a block.
      download.end(new WaypostError('closed', 'the content is complete'))
      return content
    } catch (error) {
      download.end(error)
      throw error
    }
  }

  /**
   * Returns the content if it is stored as a single value. A CID does not reveal the size of its
   * content, so `get` tries this lookup before it searches for providers.
   */
  async #findValue(
    { block: blockName }: ContentAddress,
    signal: AbortSignal,
  ): Promise<Uint8Array<ArrayBuffer> | undefined> {
    const found = await this.#parts.queries.findRecord(blockName.digest, 'value', { signal })
    return found && contentOf(found.record, blockName)
  }

  /** Stores downloaded content for the longest time that is allowed. */
  #storeForOthers(tree: FileTree, signal: AbortSignal): Promise<void> {
    return this.#parts.provider.storeAndProvide(tree, DHT_TTL_MS_MAX.value, signal)
  }
}
