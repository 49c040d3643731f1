// The key-value store of the client that backend-member.ts runs for the application's server. It
// uses that object's storage, and splits a value that is too large for one row into parts.

import { concat } from '../../protocol/core/base/bytes.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import type { BackendStore, BackendStoreEntry } from '../../protocol/server/backend-host.ts'
import { markStored } from '../core/storage-events.ts'

/** Cloudflare allows 2 MB for a key and its value. */
const PART_BYTES = MIB

const ENTRY_PREFIX = 'entry/'
const partKey = (key: string, index: number) => `part/${index}/${key}`

/** The row under a value's own key. Any further parts have rows of their own. */
interface FirstRow {
  readonly first: Uint8Array
  readonly partCount: number
}

export class ObjectStore implements BackendStore {
  readonly #storage: DurableObjectStorage

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
  }

  read(from: string, to: string, limit?: number): BackendStoreEntry[] {
    if (limit === 0) {
      return []
    }

    const { kv } = this.#storage
    const range = { start: ENTRY_PREFIX + from, end: ENTRY_PREFIX + to }

    // A missing or infinite limit means all entries.
    const options = Number.isFinite(limit) ? { ...range, limit: Number(limit) } : range
    const firstRows = [...kv.list<FirstRow>(options)]

    return firstRows.map(([storedKey, { first, partCount }]) => {
      const key = storedKey.slice(ENTRY_PREFIX.length)
      const parts = [first]

      for (let index = 1; index < partCount; index++) {
        parts.push(kv.get(partKey(key, index)) as Uint8Array)
      }

      return { key, bytes: concat(parts) }
    })
  }

  write(changes: ReadonlyMap<string, Uint8Array | undefined>): void {
    this.#storage.transactionSync(() => {
      for (const [key, bytes] of changes) {
        this.#deleteLaterParts(key)
        if (bytes === undefined) {
          this.#storage.kv.delete(ENTRY_PREFIX + key)
        } else {
          this.#put(key, bytes)
        }
      }
    })

    markStored(this.#storage)
  }

  #put(key: string, bytes: Uint8Array): void {
    const { kv } = this.#storage
    const partCount = Math.ceil(bytes.length / PART_BYTES)

    // A view would be stored together with the whole buffer behind it, so each part is a copy.
    const partAt = (index: number) => bytes.slice(index * PART_BYTES, (index + 1) * PART_BYTES)

    kv.put<FirstRow>(ENTRY_PREFIX + key, { first: partAt(0), partCount })

    for (let index = 1; index < partCount; index++) {
      kv.put(partKey(key, index), partAt(index))
    }
  }

  /** Deletes all parts of a value but the first, so that a shorter value leaves none behind. */
  #deleteLaterParts(key: string): void {
    let index = 1
    while (this.#storage.kv.delete(partKey(key, index))) {
      index++
    }
  }
}
