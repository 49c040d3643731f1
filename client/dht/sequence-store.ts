// Each version of a signed DHT record has a sequence number. This file stores the highest one that
// this identity has seen for each key, so that signed-records.ts can reject a rollback to an older
// version. The numbers of our own records are stored separately, so that reading many other records
// cannot evict them.
//
// The numbers are grouped into pages, each of which is one value in storage. A page consists of a
// version byte and a list of entries, with the most recently used last. An entry is a record's key
// (32 bytes) and its sequence number (8 bytes).

import { BoundedMap } from '../../protocol/core/base/containers/bounded-map.ts'
import * as t from '../../protocol/core/base/formats/codec.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { KEY_BYTES } from '../../protocol/dht/key-space.ts'
import { bigU64 } from '../../protocol/dht/records/layout.ts'
import { type Storage, withLock } from '../host/index.ts'

/**
 * Maximum number of entries in a 10 KiB storage page. When a page is full, its least recently used
 * entry is evicted. There are sixteen pages for other peers' records, and sixteen for our own.
 */
export const SEQUENCES_PER_PAGE_MAX = 256

const PAGE = t.prefixed(1, t.list(t.record({ key: t.bytes(KEY_BYTES), sequence: bigU64 })))

type Page = Map<string, { readonly key: Uint8Array; readonly sequence: bigint }>
/** `own` is for records that this identity published, and `seen` for those that it looked up. */
type SequenceOrigin = 'own' | 'seen'

export class SequenceStore {
  readonly #storage: Storage
  readonly #pages = new Map<string, Promise<Page>>()
  /** The pages whose last save has failed, so that memory is ahead of storage. */
  readonly #unsavedPages = new Set<Page>()
  readonly #saving = new SerialQueue()

  constructor(storage: Storage) {
    this.#storage = storage
  }

  async getSequence(origin: SequenceOrigin, key: Uint8Array): Promise<bigint | undefined> {
    const page = await this.#loadPage(origin, key)
    return page.get(toBase64url(key))?.sequence
  }

  /**
   * Records a sequence number, and resolves once it is stored. A number lower than the known one is
   * ignored.
   */
  async remember(origin: SequenceOrigin, key: Uint8Array, sequence: bigint): Promise<void> {
    const page = await this.#loadPage(origin, key)
    const keyText = toBase64url(key)
    const known = page.get(keyText)
    const isNewer = known === undefined || sequence > known.sequence

    // Setting an unchanged entry still marks it as recently used.
    page.set(keyText, { key: key.slice(), sequence: isNewer ? sequence : known.sequence })

    // An earlier call may have recorded the same number, and its save may still be running or may
    // have failed. So even a call that changes nothing waits in the queue, and saves if necessary.
    await this.#saving.run(async () => {
      if (isNewer || this.#unsavedPages.has(page)) {
        // If the save throws, the page stays marked as unsaved.
        this.#unsavedPages.add(page)
        await this.#save(pageKeyFor(origin, key), page)
        this.#unsavedPages.delete(page)
      }
    })
  }

  /** Reads a page only once. A failed read is not cached. */
  #loadPage(origin: SequenceOrigin, key: Uint8Array): Promise<Page> {
    const pageKey = pageKeyFor(origin, key)
    const page = this.#pages.get(pageKey) ?? this.#readPage(pageKey)
    this.#pages.set(pageKey, page)

    // The caller gets the error, and the next call reads the page again.
    page.catch(() => this.#pages.delete(pageKey))

    return page
  }

  async #readPage(pageKey: string): Promise<Page> {
    const bytes = await this.#storage.get(pageKey)
    const page: Page = new BoundedMap(SEQUENCES_PER_PAGE_MAX)

    // A page that cannot be decoded is treated as empty. Storage is authenticated, so only a newer
    // release can have written such a page.
    const entries = bytes === undefined ? undefined : t.tryDecode(PAGE, bytes)
    for (const entry of entries ?? []) {
      page.set(toBase64url(entry.key), entry)
    }

    return page
  }

  /**
   * Merges the page with what other browser tabs have stored, keeping the higher sequence numbers,
   * and writes it back.
   */
  async #save(pageKey: string, page: Page): Promise<void> {
    await withLock(this.#storage, pageKey, async () => {
      const storedPage = await this.#readPage(pageKey)
      for (const [keyText, stored] of storedPage) {
        const known = page.get(keyText)
        const fitsAsNew = known === undefined && page.size < SEQUENCES_PER_PAGE_MAX
        const isNewer = known !== undefined && stored.sequence > known.sequence
        if (fitsAsNew || isNewer) {
          page.set(keyText, stored)
        }
      }

      await this.#storage.commit(new Map([[pageKey, t.encode(PAGE, [...page.values()])]]))
    })
  }
}

/** The first four bits of a key select one of the sixteen pages. */
function pageKeyFor(origin: SequenceOrigin, key: Uint8Array): string {
  return `${origin}/${(key[0] as number) >> 4}`
}
