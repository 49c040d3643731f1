// Keeps the saved vectors (*checkpoints*) that this device holds for itself and for other peers
// within a size limit. Their content is in the DHT's local storage, where it is identified by its
// hash (its CID). This file keeps a list of whose they are, from which it chooses what to evict.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { toHex } from '../../../protocol/core/base/formats/encoding.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import { DHT_VALUE_BYTES_MAX } from '../../../protocol/dht/limits.ts'
import type { DhtCalls } from '../../dht/index.ts'
import { type CallOptions, type Storage, withLock } from '../../host/index.ts'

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
  /** The SHA-256 of its bytes, in hex. The DHT tells us the CID only after it has stored them. */
  readonly digest: string
}

/** The form in which a `StoredCheckpoint` is encoded in storage. */
type CheckpointRow = readonly [cid: string, owner: string, size: number, digest: string]

export class CheckpointStore {
  readonly #storage: Storage
  readonly #dht: DhtCalls
  readonly #hash: Hash

  constructor(storage: Storage, dht: DhtCalls, hash: Hash) {
    this.#storage = storage
    this.#dht = dht
    this.#hash = hash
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

    const digest = toHex(await this.#hash.sha256(bytes))

    return withLock(this.#storage, 'checkpoints', async () => {
      const stored = await this.#list()

      // Putting a known checkpoint again takes no more space, and renews its lifetime.
      if (stored.some((checkpoint) => checkpoint.digest === digest)) {
        return this.#dht.put(bytes, limits)
      }

      const remaining = await this.#makeRoom(stored, owner, bytes.length)
      const cid = await this.#dht.put(bytes, limits)
      await this.#saveList([...remaining, { cid, owner, size: bytes.length, digest }])

      return cid
    })
  }

  /** Evicts checkpoints until the owner's new one fits. Resolves to those that remain. */
  async #makeRoom(
    stored: readonly StoredCheckpoint[],
    owner: string,
    newBytes: number,
  ): Promise<StoredCheckpoint[]> {
    const remaining = [...stored]

    // The new checkpoint already counts towards its owner's share.
    const bytesUsedBy = (peer: string) => {
      const owned = remaining.filter((checkpoint) => checkpoint.owner === peer)
      return totalSize(owned) + (peer === owner ? newBytes : 0)
    }

    while (totalSize(remaining) + newBytes > CHECKPOINTS_BYTES_MAX) {
      // The list is oldest first, and a tie keeps the earlier entry.
      const evicted = remaining.reduce((chosen, next) =>
        bytesUsedBy(next.owner) > bytesUsedBy(chosen.owner) ? next : chosen,
      )
      remaining.splice(remaining.indexOf(evicted), 1)
      await this.#dht.forget(evicted.cid)

      // A later step may fail, and the list must not go on naming content that is gone.
      await this.#saveList(remaining)
    }

    return remaining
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
    const rows = checkpoints.map(
      ({ cid, owner, size, digest }): CheckpointRow => [cid, owner, size, digest],
    )
    await this.#storage.commit(new Map([['checkpoints', encodeCbor(rows, 'checkpoints')]]))
  }

  /** Returns the stored checkpoints, oldest first. */
  async #list(): Promise<StoredCheckpoint[]> {
    const bytes = await this.#storage.get('checkpoints')
    const rows = bytes === undefined ? [] : (decodeCbor(bytes) as readonly CheckpointRow[])

    return rows.map(([cid, owner, size, digest]) => ({ cid, owner, size, digest }))
  }
}

function totalSize(checkpoints: readonly StoredCheckpoint[]): number {
  return checkpoints.reduce((sum, { size }) => sum + size, 0)
}
