// Keeps the saved vectors (*checkpoints*) that this device holds for itself and for other peers
// within a size limit. Their content is in the DHT's local storage, where it is identified by its
// hash (its CID). This file keeps a list of whose they are, from which it chooses what to evict.

import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import { DHT_VALUE_BYTES_MAX } from '../../protocol/dht/limits.ts'
import { type CallOptions, type Storage, withLock } from '../core/index.ts'
import type { DhtCalls } from '../dht/index.ts'

/**
 * Maximum total size of the checkpoints on one device. It is below the DHT's storage limit of 64
 * MiB. Old checkpoints are evicted to stay within this limit.
 */
const CHECKPOINTS_BYTES_MAX = 50 * MIB

/** A checkpoint stored on this device. */
interface StoredCheckpoint {
  readonly cid: string
  /** The peer that saved it. */
  readonly owner: string
  readonly size: number
}

/** The form in which a `StoredCheckpoint` is encoded in storage. */
type CheckpointRow = readonly [cid: string, owner: string, size: number]

export class CheckpointStore {
  readonly #storage: Storage
  readonly #dht: DhtCalls

  constructor(storage: Storage, dht: DhtCalls) {
    this.#storage = storage
    this.#dht = dht
  }

  /**
   * Stores a checkpoint. To make room, it evicts the oldest checkpoints of whichever owner uses the
   * most space. Callers accept no checkpoint above 16 MiB, so there is always enough to evict.
   */
  async add(bytes: Uint8Array, owner: string, limits: CallOptions): Promise<string> {
    if (bytes.length <= DHT_VALUE_BYTES_MAX) {
      throw new RangeError(
        'this checkpoint is small enough for the edge to store, so peers do not replicate it',
      )
    }

    return withLock(this.#storage, 'checkpoints', async () => {
      const stored = await this.#list()
      // The new checkpoint already counts towards its owner's share.
      const bytesUsedBy = (peer: string) => {
        const owned = stored.filter((checkpoint) => checkpoint.owner === peer)
        return totalSize(owned) + (peer === owner ? bytes.length : 0)
      }

      while (totalSize(stored) + bytes.length > CHECKPOINTS_BYTES_MAX) {
        // The list is oldest first, and a tie keeps the earlier entry.
        const evicted = stored.reduce((chosen, next) =>
          bytesUsedBy(next.owner) > bytesUsedBy(chosen.owner) ? next : chosen,
        )
        stored.splice(stored.indexOf(evicted), 1)
        await this.#dht.forget(evicted.cid)
        // `put` may fail, and the list must not go on naming content that is gone.
        await this.#saveList(stored)
      }

      const cid = await this.#dht.put(bytes, limits)
      if (!stored.some((checkpoint) => checkpoint.cid === cid)) {
        stored.push({ cid, owner, size: bytes.length })
      }

      await this.#saveList(stored)
      return cid
    })
  }

  /**
   * The DHT is loaded on its first use, and serves no stored content until then. If an earlier
   * session has stored checkpoints, we make an arbitrary query, so that peers can download them.
   */
  async resumeServing(): Promise<void> {
    const [first] = await this.#list()
    if (first !== undefined) {
      await this.#dht.providers(first.cid)
    }
  }

  async #saveList(checkpoints: readonly StoredCheckpoint[]): Promise<void> {
    const rows = checkpoints.map(({ cid, owner, size }): CheckpointRow => [cid, owner, size])
    await this.#storage.commit(new Map([['checkpoints', encodeCbor(rows, 'checkpoints')]]))
  }

  /** Returns the stored checkpoints, oldest first. */
  async #list(): Promise<StoredCheckpoint[]> {
    const bytes = await this.#storage.get('checkpoints')
    const rows = bytes === undefined ? [] : (decodeCbor(bytes) as readonly CheckpointRow[])

    return rows.map(([cid, owner, size]) => ({ cid, owner, size }))
  }
}

function totalSize(checkpoints: readonly StoredCheckpoint[]): number {
  return checkpoints.reduce((sum, { size }) => sum + size, 0)
}
