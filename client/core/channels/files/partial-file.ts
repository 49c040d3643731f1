// Collects the bytes of an incoming file for `file.accept()`, in parts of `PART_BYTES`. If the
// client has a persistent identity, and therefore a storage, each complete part is also stored, so
// that a reloaded page can continue the download.
//
// Part n is stored under `files/ID/n`, and `files/index/ID` holds an `IndexEntry`. The id includes
// the file's size. The storage is only a cache: if it fails, the transfer goes on, and the failure
// is counted. Tabs need no lock, because the id determines the contents of every part, and a file's
// parts are always written and deleted together with its index entry.

import { encodeCbor } from '../../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { wallClockMs } from '../../base/clock.ts'
import type { Storage } from '../../identity/storage.ts'
import { tryDecodeCbor } from '../messages.ts'
import { type FileOffer, PART_BYTES } from './offer.ts'

/**
 * Incomplete files may occupy 2 GiB together, so that a sender cannot fill the disk. Older ones are
 * deleted to make room.
 */
const STORED_PARTS_MAX = 512
const EXPIRY_MS = 7 * 24 * 3_600_000
const INDEX_PREFIX = 'files/index/'

interface IndexEntry {
  readonly writtenAtMs: number
  /** How many parts of this file may be stored. */
  readonly storedPartsMax: number
  /** How many parts are stored. */
  readonly storedParts: number
  /** The name and type under which the user accepted the file. */
  readonly nameAndType: string
}

export interface FileStorage {
  readonly storage: Storage
  onFailure(error: unknown): undefined
}

export class PartialFile {
  /** Undefined if nothing is stored: the identity is ephemeral, or the file has a single part. */
  readonly #cache: FileStorage | undefined
  readonly #id: string
  readonly #size: number
  readonly #nameAndType: string
  /** How many parts may be stored. The last part never is, because it completes the file. */
  readonly #storedPartsMax: number
  /** The complete parts so far. */
  readonly #parts: Blob[] = []
  /** The part that is being filled. */
  #buffer: Uint8Array<ArrayBuffer> | undefined
  #bufferedBytes = 0
  /** The write of the latest part. The next write waits for it. */
  #writing: Promise<void> | undefined

  constructor(cache: FileStorage | undefined, id: string, { name, type, size }: FileOffer) {
    this.#storedPartsMax = Math.min(STORED_PARTS_MAX, Math.ceil(size / PART_BYTES) - 1)
    this.#cache = this.#storedPartsMax > 0 ? cache : undefined
    this.#id = id
    this.#size = size
    this.#nameAndType = JSON.stringify([name, type])
  }

  /**
   * Returns how much of the file an earlier page has stored. If the result is above 0, applications
   * assume that the user has accepted this file before, and do not ask again. A sender could abuse
   * that by offering the same bytes under another name or type, so such parts do not count.
   */
  async storedBytes(): Promise<number> {
    const entry = await this.#readEntry()
    return entry?.nameAndType === this.#nameAndType ? entry.storedParts * PART_BYTES : 0
  }

  /** Loads the stored parts, and resolves to their size. */
  async load(): Promise<number> {
    while (this.#parts.length < this.#storedPartsMax) {
      const key = partKey(this.#id, this.#parts.length)
      const part = await this.#cache?.storage.get(key).catch(this.#cache.onFailure)
      if (part === undefined) {
        break
      }

      this.#parts.push(new Blob([part as Uint8Array<ArrayBuffer>]))
    }

    return this.#parts.length * PART_BYTES
  }

  async append(bytes: Uint8Array): Promise<void> {
    this.#buffer ??= new Uint8Array(Math.min(PART_BYTES, this.#size))

    const fitting = bytes.subarray(0, PART_BYTES - this.#bufferedBytes)
    this.#buffer.set(fitting, this.#bufferedBytes)
    this.#bufferedBytes += fitting.length

    if (this.#bufferedBytes < PART_BYTES) {
      return
    }

    // The part is complete. Store it, and then continue with the bytes that did not fit.
    const part = this.#buffer
    this.#bufferedBytes = 0

    if (this.#cache !== undefined) {
      // The storage will still be reading this buffer while the next part arrives. Without a
      // storage, we can reuse it, because the Blob makes a copy.
      this.#buffer = undefined
    }

    const index = this.#parts.length
    this.#parts.push(new Blob([part]))
    await this.#writing

    if (this.#cache !== undefined && index < this.#storedPartsMax) {
      this.#writing = this.#write(this.#cache.storage, index, part).catch(this.#cache.onFailure)
    }

    return this.append(bytes.subarray(fitting.length))
  }

  /** Returns the complete file, and deletes its stored parts. */
  async finish(name: string, type: string): Promise<File> {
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
    await this.#cache?.storage
      .commit(deletionChanges(this.#id, this.#storedPartsMax))
      .catch(this.#cache.onFailure)

    return file
  }

  async #readEntry(): Promise<IndexEntry | undefined> {
    const bytes = await this.#cache?.storage
      .get(INDEX_PREFIX + this.#id)
      .catch(this.#cache.onFailure)
    return bytes && decodeEntry(bytes)
  }

  /**
   * Stores a part, and then deletes old files if the total exceeds the limit. The total is computed
   * from the parts that are really stored, so it also covers downloads that run at the same time.
   */
  async #write(storage: Storage, index: number, part: Uint8Array): Promise<void> {
    const previous = await this.#readEntry()
    const storedParts = previous?.storedParts ?? 0
    if (index > storedParts) {
      // A download can only continue from parts that have no gap. Some earlier parts of this file
      // are not in the storage, so this one would be useless.
      return
    }

    const entry = encodeEntry({
      writtenAtMs: wallClockMs(),
      storedPartsMax: this.#storedPartsMax,
      storedParts: Math.max(storedParts, index + 1),
      nameAndType: this.#nameAndType,
    })
    await storage.commit(
      new Map([
        [partKey(this.#id, index), part],
        [INDEX_PREFIX + this.#id, entry],
      ]),
    )

    await deleteOldFiles(storage)
  }
}

/** Keeps the most recently written files that fit into the limit and have not expired. */
async function deleteOldFiles(storage: Storage): Promise<void> {
  const entries = await storage.list(INDEX_PREFIX)
  const newestFirst = entries
    .map(([key, bytes]) => ({ id: key.slice(INDEX_PREFIX.length), ...decodeEntry(bytes) }))
    .sort((a, b) => b.writtenAtMs - a.writtenAtMs)

  let totalParts = 0
  for (const { id, writtenAtMs, storedPartsMax, storedParts } of newestFirst) {
    totalParts += storedParts
    const hasExpired = wallClockMs() > writtenAtMs + EXPIRY_MS
    if (totalParts > STORED_PARTS_MAX || hasExpired) {
      await storage.commit(deletionChanges(id, storedPartsMax))
    }
  }
}

function encodeEntry({
  writtenAtMs,
  storedPartsMax,
  storedParts,
  nameAndType,
}: IndexEntry): Uint8Array {
  return encodeCbor([writtenAtMs, storedPartsMax, storedParts, nameAndType], 'index')
}

function decodeEntry(bytes: Uint8Array): IndexEntry {
  const [writtenAtMs, storedPartsMax, storedParts, nameAndType] = tryDecodeCbor(bytes)
  return { writtenAtMs, storedPartsMax, storedParts, nameAndType } as IndexEntry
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
