// Collects the bytes of an incoming file for `file.accept()`, in parts of `PART_BYTES`. If the
// client has a storage, each complete part is also stored there, so that a reloaded page can
// continue the download.
//
// Part n is stored under `files/ID/n`, and `files/index/ID` holds an `IndexEntry`. The storage is
// only a cache: if it fails, the failure is counted, and the transfer goes on. Tabs need no lock,
// because a download compares the parts with the sender's before it uses them, and a file's parts
// are always written and deleted together with its index entry.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { encodeCbor, tryDecodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { MIB } from '../../../../protocol/core/base/units.ts'
import { wallClockMs } from '../../base/clock.ts'
import type { Storage } from '../../identity/storage.ts'
import { type FileOffer, PART_BYTES } from './offer.ts'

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

/** What we have kept from an earlier transfer, and believe to be the beginning of the file. */
export interface Beginning {
  readonly contents: Blob
  /** The range at this position is not the sender's. Discard everything from there, or throw. */
  truncate(position: number): void
}

export class PartialFile {
  readonly #offer: FileOffer
  /** Undefined if nothing is stored: there is no storage, or the file has a single part. */
  readonly #stored: StoredParts | undefined
  /** The complete parts so far. */
  readonly #parts: Blob[] = []
  /** The part that is being filled. */
  #buffer: Uint8Array<ArrayBuffer> | undefined
  #bufferedBytes = 0
  /** The write of the latest part. The next write waits for it. */
  #writing: Promise<void> | undefined

  constructor(storage: FileStorage | undefined, fileId: string, offer: FileOffer) {
    this.#offer = offer

    if (storage !== undefined && capacityFor(offer.size) > 0) {
      this.#stored = new StoredParts(storage, fileId, offer.size)
    }
  }

  /** Returns how much of the file an earlier page has stored. */
  async storedBytes(): Promise<number> {
    const partCount = (await this.#stored?.count()) ?? 0
    return partCount * PART_BYTES
  }

  /** Loads the stored parts. The download checks them before it appends anything. */
  async load(): Promise<Beginning> {
    let part = await this.#stored?.get(0)

    while (part !== undefined) {
      this.#parts.push(new Blob([part as Uint8Array<ArrayBuffer>]))
      part = await this.#stored?.get(this.#parts.length)
    }

    return {
      contents: new Blob(this.#parts),
      truncate: (position) => void this.#parts.splice(position / PART_BYTES),
    }
  }

  async append(bytes: Uint8Array): Promise<void> {
    let rest = bytes

    while (rest.length > 0) {
      this.#buffer ??= new Uint8Array(Math.min(PART_BYTES, this.#offer.size))

      const fitting = rest.subarray(0, PART_BYTES - this.#bufferedBytes)
      this.#buffer.set(fitting, this.#bufferedBytes)
      this.#bufferedBytes += fitting.length
      rest = rest.subarray(fitting.length)

      if (this.#bufferedBytes === PART_BYTES) {
        await this.#completePart(this.#buffer)
      }
    }
  }

  async #completePart(part: Uint8Array<ArrayBuffer>): Promise<void> {
    const index = this.#parts.length
    this.#parts.push(new Blob([part]))
    this.#bufferedBytes = 0

    if (this.#stored !== undefined) {
      // The Blob has made a copy, but the storage reads the buffer while the next part arrives.
      this.#buffer = undefined

      await this.#writing
      this.#writing = this.#stored.put(index, part)
    }
  }

  /** Returns the complete file, and deletes its stored parts. */
  async finish(): Promise<File> {
    const { name, type } = this.#offer
    const lastPart = this.#buffer?.subarray(0, this.#bufferedBytes) ?? ''
    const file = new File([...this.#parts, lastPart], name, { type })

    // A browser that has no room for a Blob says so only when the Blob is read.
    const lastByte = file.slice(-1)
    await lastByte.arrayBuffer().catch((cause: unknown) => {
      const problem = 'this device has no room for the file'
      const hint = 'Use `file.stream()` for files that do not fit into memory.'
      throw new WaypostError('storage-failed', problem, { cause, hint })
    })

    await this.#writing
    await this.#stored?.deleteAll()

    return file
  }
}

// ---- storage ------------------------------------------------------------------------------------

/** Returns how many parts of a file may be stored. The last never is, because it ends the file. */
function capacityFor(size: number): number {
  return Math.min(QUOTA_PARTS, Math.ceil(size / PART_BYTES) - 1)
}

/** The stored parts of one file. No method rejects. */
class StoredParts {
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
