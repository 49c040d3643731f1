// Stores the parts of an incomplete file, so that a reloaded page can continue its download.
//
// Part n is stored under `files/ID/n`, and `files/index/ID` holds an `IndexEntry`. The storage is
// only a cache: if it fails, the failure is counted, and the transfer goes on. Tabs need no lock,
// because a download compares the parts with the sender's before it uses them, and a file's parts
// are always written and deleted together with its index entry.

import { encodeCbor, tryDecodeCbor } from '../../../../protocol/core/base/cbor.ts'
import { MIB } from '../../../../protocol/core/base/units.ts'
import { wallClockMs } from '../../base/clock.ts'
import type { Storage } from '../../identity/storage.ts'
import { PART_BYTES } from './offer.ts'

/** All incomplete files share this quota, so that a sender cannot fill the disk. */
const QUOTA_PARTS = (2_048 * MIB) / PART_BYTES
const EXPIRY_MS = 7 * 24 * 3_600_000
const INDEX_PREFIX = 'files/index/'

interface IndexEntry {
  readonly writtenAtMs: number
  /** How many parts of this file may be stored. */
  readonly capacity: number
  /** How many parts are stored. */
  readonly partCount: number
}

export interface FileStorage {
  readonly storage: Storage
  onFailure(error: unknown): undefined
}

/** Returns how many parts of a file may be stored. The last never is, because it ends the file. */
export function capacityFor(size: number): number {
  return Math.min(QUOTA_PARTS, Math.ceil(size / PART_BYTES) - 1)
}

/** The stored parts of one file. No method rejects. */
export class StoredParts {
  readonly #storage: Storage
  readonly #onFailure: FileStorage['onFailure']
  readonly #fileId: string
  readonly #capacity: number

  constructor({ storage, onFailure }: FileStorage, fileId: string, size: number) {
    this.#storage = storage
    this.#onFailure = onFailure
    this.#fileId = fileId
    this.#capacity = capacityFor(size)
  }

  async count(): Promise<number> {
    const entry = await this.#read(INDEX_PREFIX + this.#fileId)
    return entry === undefined ? 0 : decodeEntry(entry).partCount
  }

  async get(index: number): Promise<Uint8Array | undefined> {
    return index < this.#capacity ? this.#read(partKey(this.#fileId, index)) : undefined
  }

  /** Does nothing if the index is beyond the file's capacity. */
  async put(index: number, part: Uint8Array): Promise<void> {
    if (index < this.#capacity) {
      await this.#write(index, part).catch(this.#onFailure)
    }
  }

  async deleteAll(): Promise<void> {
    await this.#storage.commit(deletionChanges(this.#fileId, this.#capacity)).catch(this.#onFailure)
  }

  #read(key: string): Promise<Uint8Array | undefined> {
    return this.#storage.get(key).catch(this.#onFailure)
  }

  /**
   * Stores a part, and then deletes old files if the total exceeds the quota. The total is computed
   * from the parts that are really stored, so it also covers downloads that run at the same time.
   */
  async #write(index: number, part: Uint8Array): Promise<void> {
    const partCount = await this.count()
    if (index > partCount) {
      // A download can only continue from parts that have no gap. Some earlier parts of this file
      // are not in the storage, so this one would be useless.
      return
    }

    const entry = encodeEntry({
      writtenAtMs: wallClockMs(),
      capacity: this.#capacity,
      partCount: Math.max(partCount, index + 1),
    })
    await this.#storage.commit(
      new Map([
        [partKey(this.#fileId, index), part],
        [INDEX_PREFIX + this.#fileId, entry],
      ]),
    )

    await deleteOldFiles(this.#storage)
  }
}

/** Keeps the most recently written files that fit into the quota and have not expired. */
async function deleteOldFiles(storage: Storage): Promise<void> {
  const entries = await storage.list(INDEX_PREFIX)
  const newestFirst = entries
    .map(([key, bytes]) => ({ id: key.slice(INDEX_PREFIX.length), ...decodeEntry(bytes) }))
    .sort((a, b) => b.writtenAtMs - a.writtenAtMs)

  let totalParts = 0
  for (const { id, writtenAtMs, capacity, partCount } of newestFirst) {
    totalParts += partCount
    const hasExpired = wallClockMs() > writtenAtMs + EXPIRY_MS
    if (totalParts > QUOTA_PARTS || hasExpired) {
      await storage.commit(deletionChanges(id, capacity))
    }
  }
}

function encodeEntry({ writtenAtMs, capacity, partCount }: IndexEntry): Uint8Array {
  return encodeCbor([writtenAtMs, capacity, partCount], 'index')
}

function decodeEntry(bytes: Uint8Array): IndexEntry {
  const [writtenAtMs, capacity, partCount] = tryDecodeCbor(bytes)
  return { writtenAtMs, capacity, partCount } as IndexEntry
}

function partKey(id: string, index: number): string {
  return `files/${id}/${index}`
}

/** Returns the changes that delete a file's parts and its index entry. */
function deletionChanges(id: string, parts: number): Map<string, undefined> {
  const partKeys = Array.from({ length: parts }, (_, index) => partKey(id, index))
  const keys = [INDEX_PREFIX + id, ...partKeys]

  return new Map(keys.map((key) => [key, undefined]))
}
