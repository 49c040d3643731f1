// Collects the bytes of an incoming file for `file.accept()`, in parts of `PART_BYTES`. If the
// client has a storage, each complete part is also stored there (stored-parts.ts), so that a
// reloaded page can continue the download.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type { Beginning } from './download.ts'
import { type FileOffer, PART_BYTES } from './offer.ts'
import { capacityFor, type FileStorage, StoredParts } from './stored-parts.ts'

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
