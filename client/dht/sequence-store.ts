// Remembers the highest sequence number that this identity has seen of each name and announcement, so that an old record is never taken for
// the newest. The last records themselves are in memory. Numbers of this identity's own records are stored apart from those of others, which
// would otherwise push them out.
//
//   a page  1 version ‖ (32 key ‖ 8 sequence) each, the last used at the end

import { Reader, WireError, Writer } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { SEEN_OF_PAGE_MAX, SEEN_RECORDS_MAX } from '../../protocol/dht/content-limits.ts'
import { KEY_BYTES, readU64, writeU64 } from '../../protocol/dht/records/layout.ts'
import { compareRecords } from '../../protocol/dht/records/precedence.ts'
import type { SignedRecord, Verified } from '../../protocol/dht/types.ts'
import type { Storage } from '../core/index.ts'

const VERSION = 1
const ENTRY_BYTES = KEY_BYTES + 8

type Page = Map<string, { readonly key: Uint8Array; readonly sequence: bigint }>
export type SequenceOrigin = 'own' | 'seen'

export class SequenceStore {
  readonly #storage: Storage
  readonly #pages = new Map<string, Promise<Page>>()
  readonly #records = new Map<string, Verified<SignedRecord>>()
  #saving: Promise<unknown> = Promise.resolve()

  constructor(storage: Storage) {
    this.#storage = storage
  }

  async sequence(origin: SequenceOrigin, key: Uint8Array): Promise<bigint | undefined> {
    return (await this.#page(origin, key)).get(toBase64url(key))?.sequence
  }

  /** Resolves when the number is stored. A number below the known one changes nothing. */
  async note(origin: SequenceOrigin, key: Uint8Array, sequence: bigint): Promise<void> {
    const page = await this.#page(origin, key)
    const name = toBase64url(key)
    const known = page.get(name)
    page.delete(name)
    page.set(name, {
      key: key.slice(),
      sequence: known && known.sequence > sequence ? known.sequence : sequence,
    })
    for (const oldest of page.keys()) {
      if (page.size <= SEEN_OF_PAGE_MAX) break
      page.delete(oldest)
    }
    if (known !== undefined && known.sequence >= sequence) return
    // The caller of an earlier save has got its error.
    this.#saving = this.#saving.catch(() => {}).then(() => this.#save(storageKey(origin, key), page))
    await this.#saving
  }

  /** Returns the newer of this record and the last one seen under its key. */
  newest(record: Verified<SignedRecord>, nowMs: number): Verified<SignedRecord> {
    const name = toBase64url(record.key)
    const known = this.#records.get(name)
    this.#records.delete(name)
    const isKnown = known !== undefined && endOf(known) > nowMs && compareRecords(known, record) > 0
    const newest = isKnown ? known : record
    this.#records.set(name, newest)
    for (const oldest of this.#records.keys()) {
      if (this.#records.size <= SEEN_RECORDS_MAX) break
      this.#records.delete(oldest)
    }
    return newest
  }

  #page(origin: SequenceOrigin, key: Uint8Array): Promise<Page> {
    const place = storageKey(origin, key)
    const page = this.#pages.get(place) ?? this.#read(place)
    this.#pages.set(place, page)
    page.catch(() => this.#pages.delete(place))
    return page
  }

  async #read(place: string): Promise<Page> {
    const bytes = await this.#storage.get(place)
    const page: Page = new Map()
    if (bytes === undefined) return page
    try {
      const from = new Reader(bytes)
      // The storage is encrypted, so another version can only be a later one.
      if (from.u8() !== VERSION) return page
      while (from.remaining > 0) {
        const key = from.bytes(KEY_BYTES).slice()
        page.set(toBase64url(key), { key, sequence: readU64(from) })
      }
    } catch (error) {
      if (!(error instanceof WireError)) throw error
    }
    return page
  }

  /** Keeps the higher sequence of this tab and of others. */
  async #save(place: string, page: Page): Promise<void> {
    const release = await this.#storage.lock(place)
    try {
      for (const [name, stored] of await this.#read(place)) {
        const known = page.get(name)
        if (known === undefined ? page.size < SEEN_OF_PAGE_MAX : known.sequence < stored.sequence)
          page.set(name, stored)
      }
      const to = new Writer(1 + page.size * ENTRY_BYTES).u8(VERSION)
      for (const { key, sequence } of page.values()) writeU64(to.bytes(key), sequence)
      await this.#storage.commit(new Map([[place, to.done()]]))
    } finally {
      release()
    }
  }
}

function storageKey(origin: SequenceOrigin, key: Uint8Array): string {
  return `${origin}/${(key[0] as number) >> 4}`
}

function endOf({ createdMs, ttlSeconds }: SignedRecord): number {
  return createdMs + ttlSeconds * 1_000
}
