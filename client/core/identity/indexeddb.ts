// Identities in a browser: one IndexedDB database for each. Clearing the site's data or forgetting the identity closes
// the database in all tabs.

import type { WaypostError } from '../../../protocol/core/errors.ts'
import { lateError } from '../../../protocol/core/late-errors.ts'
import { PEER_ID_BYTES } from '../../../protocol/core/peer-id.ts'
import type { Database, Device, Row, StoredIdentity } from './encrypted-storage.ts'

const PREFIX = 'waypost identity '
const STORE = 'rows'
/** Sorts after the places of all entries. */
const IDENTITY = '~identity'

export const browserDevice: Device = {
  where: 'in this browser',
  extractable: false,
  names: async () => {
    const all = await attempt(() => indexedDB.databases())
    return all.flatMap(({ name }) => (name?.startsWith(PREFIX) ? [name.slice(PREFIX.length)] : []))
  },
  open: (name) =>
    attempt(async () => {
      const request = indexedDB.open(PREFIX + name, 1)
      request.onupgradeneeded = () => request.result.createObjectStore(STORE, { keyPath: 'place' })
      return new IndexedDb(name, await resultOf(request))
    }),
  erase: async (name) => {
    await attempt(() => resultOf(indexedDB.deleteDatabase(PREFIX + name)))
  },
}

class IndexedDb implements Database {
  readonly #name: string
  readonly #database: IDBDatabase

  constructor(name: string, database: IDBDatabase) {
    this.#name = name
    this.#database = database
    database.onversionchange = () => database.close()
  }

  async identity(): Promise<StoredIdentity | 'damaged' | undefined> {
    const found = await this.#transact('readonly', (store) => store.get(IDENTITY))
    return found && asIdentity(found)
  }

  add(identity: StoredIdentity): Promise<boolean> {
    return this.#transact('readwrite', (store) => store.add({ place: IDENTITY, ...identity })).then(
      () => true,
      (problem: WaypostError) => {
        if ((problem.cause as DOMException | null)?.name === 'ConstraintError') return false
        throw problem
      },
    )
  }

  async read(from: string, to: string, limit?: number): Promise<readonly Row[]> {
    const range = IDBKeyRange.bound(from, to, false, true)
    const rows: unknown[] = await this.#transact('readonly', (store) => store.getAll(range, limit))
    return rows.filter((row): row is Row => (row as Partial<Row>).bytes instanceof Uint8Array)
  }

  async write(changes: ReadonlyMap<string, Uint8Array | undefined>): Promise<void> {
    await this.#transact('readwrite', (store) => {
      for (const [place, bytes] of changes) {
        if (bytes === undefined) store.delete(place)
        else store.put({ place, bytes })
      }
      return undefined
    })
  }

  lock(name: string, signal: AbortSignal): Promise<() => void> {
    return new Promise((resolve, reject) => {
      const hold = () => new Promise<void>((release) => resolve(release))
      navigator.locks.request(`${PREFIX}${this.#name} ${name}`, { signal }, hold).catch(reject)
    })
  }

  close(): void {
    this.#database.close()
  }

  /** Resolves to the result of the request when the transaction is complete and on the disk. */
  #transact<Result>(
    mode: IDBTransactionMode,
    act: (store: IDBObjectStore) => IDBRequest<Result> | undefined,
  ): Promise<Result> {
    const transact = (resolve: (result: Result) => void, reject: (problem: unknown) => void) => {
      const transaction = this.#database.transaction(STORE, mode, { durability: 'strict' })
      transaction.onabort = () => reject(transaction.error)
      try {
        const request = act(transaction.objectStore(STORE))
        transaction.oncomplete = () => resolve(request?.result as Result)
        // Without this, a page that ends before it hears of each request would have written nothing.
        if (mode === 'readwrite') transaction.commit()
      } catch (problem) {
        reject(problem) // A value was too large, for example.
        transaction.abort()
      }
    }
    return attempt(() => new Promise(transact))
  }
}

function resultOf<Result>(request: IDBRequest<Result>): Promise<Result> {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result)
    request.onerror = () => reject(request.error)
  })
}

function asIdentity(found: unknown): StoredIdentity | 'damaged' {
  const { id, locked, sealed, key } = found as Partial<Record<keyof StoredIdentity, unknown>>
  const isWhole =
    id instanceof Uint8Array &&
    id.length === PEER_ID_BYTES &&
    typeof locked === 'boolean' &&
    sealed instanceof Uint8Array &&
    key instanceof CryptoKey
  return isWhole ? { id, locked, sealed, key } : 'damaged'
}

async function attempt<Result>(work: () => Promise<Result>): Promise<Result> {
  try {
    return await work()
  } catch (cause) {
    throw lateError('storage-failed', `IndexedDB failed: ${String(cause)}`, { cause })
  }
}
