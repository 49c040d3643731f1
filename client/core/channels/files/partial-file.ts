// Collects the bytes of a file for `accept()`. A persistent identity also stores each complete part, so that a reloaded page can continue.
//
// Part n is stored under `files/ID/n`, and `files/index/ID` holds the date of the last write, the number of parts that may be stored, and the
// number that have been.
// The storage is only a cache: if it fails, the transfer goes on, and the failure is counted. Tabs need no lock, because the id determines
// the contents of every part.

import { encodeCbor } from '../../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { wallClockMs } from '../../base/clock.ts'
import type { Storage } from '../../identity/storage.ts'
import { tryDecodeCbor } from '../messages.ts'
import { PART_BYTES } from './offer.ts'

/** Incomplete files may occupy 2 GiB together, so that a sender cannot fill the disk. Older ones are deleted to make room. */
const STORED_PARTS_MAX = 512
const KEEP_MS = 7 * 24 * 3_600_000
const INDEX = 'files/index/'

export interface FileStorage {
  readonly storage: Storage
  onFailure(error: unknown): undefined
}

export class PartialFile {
  readonly #store: FileStorage | undefined
  readonly #id: string
  readonly #size: number
  /** How many parts may be stored. The last part never is, because it completes the file. */
  readonly #storedMax: number
  readonly #parts: Blob[] = []
  #buffer: Uint8Array<ArrayBuffer> | undefined
  #filled = 0
  #writing: Promise<void> | undefined

  constructor(store: FileStorage | undefined, id: string, size: number) {
    this.#storedMax = Math.min(STORED_PARTS_MAX, Math.ceil(size / PART_BYTES) - 1)
    this.#store = this.#storedMax > 0 ? store : undefined
    this.#id = id
    this.#size = size
  }

  async storedBytes(): Promise<number> {
    const entry = await this.#store?.storage.get(INDEX + this.#id).catch(this.#store.onFailure)
    return entry === undefined ? 0 : (tryDecodeCbor(entry)[2] as number) * PART_BYTES
  }

  /** Loads the stored parts, and resolves to their size. */
  async load(): Promise<number> {
    while (this.#parts.length < this.#storedMax) {
      const key = `files/${this.#id}/${this.#parts.length}`
      const part = await this.#store?.storage.get(key).catch(this.#store.onFailure)
      if (part === undefined) break
      this.#parts.push(new Blob([part as Uint8Array<ArrayBuffer>]))
    }
    this.#writing = this.#store && this.#makeRoom(this.#store.storage).catch(this.#store.onFailure)
    return this.#parts.length * PART_BYTES
  }

  async append(bytes: Uint8Array): Promise<void> {
    this.#buffer ??= new Uint8Array(Math.min(PART_BYTES, this.#size))
    const fits = bytes.subarray(0, PART_BYTES - this.#filled)
    this.#buffer.set(fits, this.#filled)
    this.#filled += fits.length
    if (this.#filled < PART_BYTES) return
    this.#filled = 0
    const number = this.#parts.push(new Blob([this.#buffer])) - 1
    await this.#writing
    if (number < this.#storedMax) {
      const changes = new Map([
        [`files/${this.#id}/${number}`, this.#buffer],
        [INDEX + this.#id, encodeCbor([wallClockMs(), this.#storedMax, number + 1], 'index')],
      ])
      this.#writing = this.#store?.storage.commit(changes).catch(this.#store.onFailure) // `commit` copies the buffer.
    }
    return this.append(bytes.subarray(fits.length))
  }

  async finish(name: string, type: string): Promise<File> {
    const file = new File([...this.#parts, this.#buffer?.subarray(0, this.#filled) ?? ''], name, { type })
    // A browser that has no room for a Blob says so only when the Blob is read.
    await file
      .slice(-1)
      .arrayBuffer()
      .catch((cause: unknown) => {
        const hint = 'Use `file.stream()` for files that do not fit into memory.'
        throw new WaypostError('storage-failed', 'this device has no room for the file', { cause, hint })
      })
    await this.#writing
    await this.#store?.storage.commit(removal(this.#id, this.#storedMax)).catch(this.#store.onFailure)
    return file
  }

  async #makeRoom(storage: Storage): Promise<void> {
    const others = (await storage.list(INDEX))
      .map(([key, value]) => [key.slice(INDEX.length), ...tryDecodeCbor(value)] as [string, number, number])
      .filter(([id]) => id !== this.#id)
    let total = this.#storedMax
    for (const [id, atMs, parts] of others.sort((a, b) => b[1] - a[1])) {
      total += parts
      if (total > STORED_PARTS_MAX || wallClockMs() > atMs + KEEP_MS) await storage.commit(removal(id, parts))
    }
  }
}

function removal(id: string, parts: number): Map<string, undefined> {
  const keys = [INDEX + id, ...Array.from({ length: parts }, (_, number) => `files/${id}/${number}`)]
  return new Map(keys.map((key) => [key, undefined]))
}
