// Collects the bytes of a file for `accept()`. A persistent identity also stores each complete
// part, so that a reloaded page can continue.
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
const KEEP_MS = 7 * 24 * 3_600_000
const INDEX = 'files/index/'

interface IndexEntry {
  readonly writtenAtMs: number
  /** How many parts of this file may be stored. */
  readonly storedMax: number
  /** How many parts are stored. */
  readonly stored: number
  /** The name and type under which the user accepted the file. */
  readonly label: string
}

export interface FileStorage {
  readonly storage: Storage
  onFailure(error: unknown): undefined
}

export class PartialFile {
  readonly #store: FileStorage | undefined
  readonly #id: string
  readonly #size: number
  readonly #label: string
  /** How many parts may be stored. The last part never is, because it completes the file. */
  readonly #storedMax: number
  readonly #parts: Blob[] = []
  #buffer: Uint8Array<ArrayBuffer> | undefined
  #filled = 0
  #writing: Promise<void> | undefined

  constructor(store: FileStorage | undefined, id: string, { name, type, size }: FileOffer) {
    this.#storedMax = Math.min(STORED_PARTS_MAX, Math.ceil(size / PART_BYTES) - 1)
    this.#store = this.#storedMax > 0 ? store : undefined
    this.#id = id
    this.#size = size
    this.#label = JSON.stringify([name, type])
  }

  /**
   * Applications take a result above 0 for the user's consent, so parts that were accepted under
   * another name or type do not count.
   */
  async storedBytes(): Promise<number> {
    const entry = await this.#readEntry()
    return entry?.label === this.#label ? entry.stored * PART_BYTES : 0
  }

  /** Loads the stored parts, and resolves to their size. */
  async load(): Promise<number> {
    while (this.#parts.length < this.#storedMax) {
      const key = partKey(this.#id, this.#parts.length)
      const part = await this.#store?.storage.get(key).catch(this.#store.onFailure)
      if (part === undefined) {
        break
      }

      this.#parts.push(new Blob([part as Uint8Array<ArrayBuffer>]))
    }

    return this.#parts.length * PART_BYTES
  }

  async append(bytes: Uint8Array): Promise<void> {
    this.#buffer ??= new Uint8Array(Math.min(PART_BYTES, this.#size))

    const fits = bytes.subarray(0, PART_BYTES - this.#filled)
    this.#buffer.set(fits, this.#filled)
    this.#filled += fits.length

    if (this.#filled < PART_BYTES) {
      return
    }

    this.#filled = 0

    const part = this.#buffer
    if (this.#store !== undefined) {
      // The storage is still reading this buffer while the next part arrives. A Blob makes a copy.
      this.#buffer = undefined
    }

    const index = this.#parts.length
    this.#parts.push(new Blob([part]))
    await this.#writing

    if (this.#store !== undefined && index < this.#storedMax) {
      this.#writing = this.#write(this.#store.storage, index, part).catch(this.#store.onFailure)
    }

    return this.append(bytes.subarray(fits.length))
  }

  async finish(name: string, type: string): Promise<File> {
    const lastPart = this.#buffer?.subarray(0, this.#filled) ?? ''
    const file = new File([...this.#parts, lastPart], name, { type })

    // A browser that has no room for a Blob says so only when the Blob is read.
    const lastByte = file.slice(-1)
    await lastByte.arrayBuffer().catch((cause: unknown) => {
      const problem = 'this device has no room for the file'
      const hint = 'Use `file.stream()` for files that do not fit into memory.'
      throw new WaypostError('storage-failed', problem, { cause, hint })
    })

    await this.#writing
    await this.#store?.storage
      .commit(removal(this.#id, this.#storedMax))
      .catch(this.#store.onFailure)

    return file
  }

  async #readEntry(): Promise<IndexEntry | undefined> {
    const bytes = await this.#store?.storage.get(INDEX + this.#id).catch(this.#store.onFailure)
    return bytes && decodeEntry(bytes)
  }

  /**
   * Stores a part, and then enforces the limits. They count stored parts rather than announced
   * sizes, and so cover concurrent downloads.
   */
  async #write(storage: Storage, index: number, part: Uint8Array): Promise<void> {
    const previous = await this.#readEntry()
    const stored = previous?.stored ?? 0
    if (index > stored) {
      // The earlier parts have been deleted, so this one would be useless.
      return
    }

    const entry = encodeEntry({
      writtenAtMs: wallClockMs(),
      storedMax: this.#storedMax,
      stored: Math.max(stored, index + 1),
      label: this.#label,
    })
    await storage.commit(
      new Map([
        [partKey(this.#id, index), part],
        [INDEX + this.#id, entry],
      ]),
    )

    await deleteOldFiles(storage)
  }
}

/** Keeps the most recently written files that fit into the limit and have not expired. */
async function deleteOldFiles(storage: Storage): Promise<void> {
  const entries = await storage.list(INDEX)
  const newestFirst = entries
    .map(([key, bytes]) => ({ id: key.slice(INDEX.length), ...decodeEntry(bytes) }))
    .sort((a, b) => b.writtenAtMs - a.writtenAtMs)

  let totalParts = 0
  for (const { id, writtenAtMs, storedMax, stored } of newestFirst) {
    totalParts += stored
    if (totalParts > STORED_PARTS_MAX || wallClockMs() > writtenAtMs + KEEP_MS) {
      await storage.commit(removal(id, storedMax))
    }
  }
}

function encodeEntry({ writtenAtMs, storedMax, stored, label }: IndexEntry): Uint8Array {
  return encodeCbor([writtenAtMs, storedMax, stored, label], 'index')
}

function decodeEntry(bytes: Uint8Array): IndexEntry {
  const [writtenAtMs, storedMax, stored, label] = tryDecodeCbor(bytes)
  return { writtenAtMs, storedMax, stored, label } as IndexEntry
}

function partKey(id: string, index: number): string {
  return `files/${id}/${index}`
}

/** Returns the changes that delete a file's parts and its index entry. */
function removal(id: string, parts: number): Map<string, undefined> {
  const partKeys = Array.from({ length: parts }, (_, index) => partKey(id, index))
  const keys = [INDEX + id, ...partKeys]

  return new Map(keys.map((key) => [key, undefined]))
}
