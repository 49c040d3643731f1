// Stores identities in a browser, each in its own IndexedDB database.
//
// A browser can close a connection at any time, and iOS does so in background tabs
// (https://github.com/dexie/Dexie.js/issues/2008). We then open it again and repeat the
// transaction, which is safe because each one only sets or deletes rows.
//
// The connection also closes when the site's data is evicted or cleared. By the time we reopen it,
// another tab may have created a new database of the same name, with other keys. To recognize that,
// each database has an empty object store with a random name, which we compare after reopening.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { PEER_ID_BYTES } from '../../../protocol/core/identity/peer-id.ts'
import {
  attempt,
  type Database,
  type Device,
  FENCE_ROW,
  type Fence,
  IDENTITY_ROW,
  type Row,
  reportEviction,
  type StoredIdentity,
} from './database.ts'
import type { LockOptions } from './storage.ts'

const NAME_PREFIX = 'waypost identity '
const ROW_STORE = 'rows'

/** The errors with which browsers report a closed or broken connection. */
const CONNECTION_ERRORS = ['InvalidStateError', 'UnknownError', 'AbortError']

/**
 * We retry a failed reopening, because Chromium refuses to open a database while it is deleting the
 * site's data (December 2026).
 */
const REOPEN_RETRIES = 8
const REOPEN_RETRY_MS = 250
const NO_RETRIES = 0

/**
 * How long we wait after losing the connection before we check for an eviction. Signing out in
 * another tab also deletes the database, and that tab's announcement should reach us first.
 */
const EVICTION_CHECK_DELAY_MS = 250

export const browserDevice: Device = {
  where: 'in this browser',
  extractable: false,
  names: async () => {
    const all = await attempt('IndexedDB', () => indexedDB.databases())
    return all.flatMap(({ name }) =>
      name?.startsWith(NAME_PREFIX) ? [name.slice(NAME_PREFIX.length)] : [],
    )
  },
  open: (name) =>
    attempt('IndexedDB', async () => {
      const request = indexedDB.open(NAME_PREFIX + name)
      request.onupgradeneeded = () => {
        request.result.createObjectStore(`tag ${Math.random()}`)
        request.result
          .createObjectStore(ROW_STORE, { keyPath: 'rowKey' })
          .createIndex('fence', 'fence', { unique: true })
      }

      return new IndexedDb(name, await waitForRequest(request))
    }),
  erase: async (name) => {
    await attempt('IndexedDB', () => waitForRequest(indexedDB.deleteDatabase(NAME_PREFIX + name)))
  },
}

/** Resolves to undefined, and creates nothing, if the identity has no database. */
export async function openExistingDatabase(name: string): Promise<Database | undefined> {
  const connection = await attempt('IndexedDB', () => openExisting(NAME_PREFIX + name, NO_RETRIES))
  return connection && new IndexedDb(name, connection)
}

class IndexedDb implements Database {
  readonly #name: string
  /** Includes the store with the random name, and so identifies this database. */
  readonly #storeNames: string
  /** Undefined while the connection is lost. */
  #connection: IDBDatabase | undefined
  #reopening: Promise<IDBDatabase> | undefined
  #isClosed = false

  constructor(name: string, connection: IDBDatabase) {
    this.#name = name
    this.#storeNames = listStores(connection)
    this.#adopt(connection)
  }

  async identity(): Promise<StoredIdentity | 'damaged' | undefined> {
    const found = await this.#transact('readonly', (store) => store.get(IDENTITY_ROW))
    return found && parseIdentity(found)
  }

  add(identity: StoredIdentity, overwrites = false): Promise<boolean> {
    const row = { rowKey: IDENTITY_ROW, ...identity }
    const writing = this.#transact('readwrite', (store) =>
      overwrites ? store.put(row) : store.add(row),
    )

    return passesConstraints(writing)
  }

  async read(from: string, to: string, limit?: number): Promise<readonly Row[]> {
    const range = IDBKeyRange.bound(from, to, false, true)
    const rows: unknown[] = await this.#transact('readonly', (store) => store.getAll(range, limit))
    return rows.filter((row): row is Row => (row as Partial<Row>).bytes instanceof Uint8Array)
  }

  /**
   * A fence lets only the holder of its latest token write (see `Storage.fence`).
   *
   * We check the fence without reading it from the database. Reading would keep the transaction
   * open until this page has seen the result, and a page that freezes just then would block all
   * other tabs. Instead, each token has a row of its own, and a unique index allows one row per
   * fence. Rewriting our row succeeds while our token is the current one. If another token has
   * replaced ours, the write aborts the transaction.
   */
  write(changes: ReadonlyMap<string, Uint8Array | undefined>, fence?: Fence): Promise<boolean> {
    const writing = this.#transact('readwrite', (store) => {
      for (const [rowKey, bytes] of changes) {
        if (bytes === undefined) {
          store.delete(rowKey)
        } else {
          store.put({ rowKey, bytes })
        }
      }

      return fence && store.put(toFenceRow(fence))
    })

    return passesConstraints(writing)
  }

  /** Replaces the row of the fence's previous token with that of this one. */
  async setFence(fence: Fence): Promise<void> {
    await this.#transact('readwrite', (store) => {
      const prefix = `${FENCE_ROW}${fence.name} `
      store.delete(IDBKeyRange.bound(prefix, `${prefix}~`))
      return store.put(toFenceRow(fence))
    })
  }

  lock(
    name: string,
    { signal, steal, onLost }: LockOptions & { signal: AbortSignal },
  ): Promise<() => void> {
    return new Promise((resolve, reject) => {
      let isGranted = false
      // The browser holds the lock until the promise from this callback resolves, so the caller
      // gets its `resolve` as the function that releases the lock.
      const hold = () => {
        isGranted = true
        return new Promise<void>((release) => resolve(release))
      }

      // The request can also reject after the lock was granted: when the lock is stolen, or in
      // WebKit when the page enters the back/forward cache.
      navigator.locks
        .request(`${NAME_PREFIX}${this.#name} ${name}`, steal ? { steal } : { signal }, hold)
        .catch((problem) => (isGranted ? onLost?.() : reject(problem)))
    })
  }

  close(): void {
    this.#isClosed = true
    this.#connection?.close()
  }

  // ---- the connection ---------------------------------------------------------------------------

  #adopt(connection: IDBDatabase): void {
    const onLost = () => {
      this.#discard(connection)
      setTimeout(() => this.#checkForEviction(), EVICTION_CHECK_DELAY_MS)
    }

    connection.onclose = onLost
    connection.onversionchange = onLost
    this.#connection = connection
  }

  /**
   * Reopens the connection, which reports an eviction if the database is gone. Otherwise the
   * application would learn of that only at its next read or write.
   */
  #checkForEviction(): void {
    if (!this.#isClosed) {
      // After any other failure, the next transaction tries again and reports the error.
      this.#reopen().catch(() => {})
    }
  }

  #discard(connection: IDBDatabase): void {
    connection.close()
    if (this.#connection === connection) {
      this.#connection = undefined
    }
  }

  /** Resolves to an open connection. Concurrent callers share one attempt. */
  async #reopen(): Promise<IDBDatabase> {
    if (this.#connection !== undefined) {
      return this.#connection
    }

    this.#reopening ??= this.#openSameDatabase().finally(() => {
      this.#reopening = undefined
    })
    return this.#reopening
  }

  async #openSameDatabase(): Promise<IDBDatabase> {
    const connection = await attempt('IndexedDB', () => openExisting(NAME_PREFIX + this.#name))

    // The database has been deleted, and another tab may have created a new one of the same name.
    if (connection === undefined || listStores(connection) !== this.#storeNames) {
      connection?.close()
      throw reportEviction(this)
    }

    this.#adopt(connection)

    // `close` was called while we were opening the connection.
    if (this.#isClosed) {
      connection.close()
    }

    return connection
  }

  /** Runs a transaction, and repeats it once on a new connection if the old one was lost. */
  async #transact<Result>(mode: IDBTransactionMode, act: StoreAction<Result>): Promise<Result> {
    const connection = this.#connection ?? (await this.#reopen())
    try {
      return await transact(connection, mode, act)
    } catch (problem) {
      if (this.#isClosed || !CONNECTION_ERRORS.includes(causeName(problem))) {
        throw problem
      }
    }

    this.#discard(connection)
    return transact(await this.#reopen(), mode, act)
  }
}

type StoreAction<Result> = (store: IDBObjectStore) => IDBRequest<Result> | undefined

/**
 * Resolves to the result of the request. A write resolves only when its transaction is complete and
 * on disk.
 */
function transact<Result>(
  connection: IDBDatabase,
  mode: IDBTransactionMode,
  act: StoreAction<Result>,
): Promise<Result> {
  const run = (resolve: (result: Result) => void, reject: (problem: unknown) => void) => {
    const transaction = connection.transaction(ROW_STORE, mode, { durability: 'strict' })
    transaction.onabort = () => reject(transaction.error)

    try {
      const request = act(transaction.objectStore(ROW_STORE))
      const done = () => resolve(request?.result as Result)

      // Chromium completes a committed read before it has loaded values above 64 kB, so a read
      // waits for its request instead.
      if (mode === 'readonly' && request) {
        request.onsuccess = done
        request.onerror = () => reject(request.error)
      } else {
        transaction.oncomplete = done
      }

      // Commit explicitly. Otherwise a page that closes before all requests have completed would
      // write nothing, and a frozen page would block other tabs.
      transaction.commit()
    } catch (problem) {
      reject(problem) // A value was too large, for example.
      transaction.abort()
    }
  }

  return attempt('IndexedDB', () => new Promise(run))
}

/** Resolves to undefined, and creates nothing, if there is no such database. */
async function openExisting(
  name: string,
  retriesLeft = REOPEN_RETRIES,
): Promise<IDBDatabase | undefined> {
  const request = indexedDB.open(name)

  // The browser asks for an upgrade only if it has just created the database. We undo that.
  let isMissing = false
  request.onupgradeneeded = () => {
    isMissing = true
    request.transaction?.abort()
  }

  try {
    return await waitForRequest(request)
  } catch (problem) {
    if (isMissing) {
      return undefined
    }

    if (retriesLeft === 0) {
      throw problem
    }
  }

  await sleep(REOPEN_RETRY_MS)
  return openExisting(name, retriesLeft - 1)
}

function listStores(connection: IDBDatabase): string {
  return Array.from(connection.objectStoreNames).join()
}

/** Returns the name of the browser's exception behind a `storage-failed` error. */
function causeName(problem: unknown): string {
  return ((problem as WaypostError).cause as DOMException | null)?.name ?? ''
}

function toFenceRow({ name, token }: Fence): object {
  return { rowKey: `${FENCE_ROW}${name} ${token}`, fence: name }
}

/**
 * Resolves to false if the transaction was aborted because a key or an indexed value exists
 * already.
 */
async function passesConstraints(transaction: Promise<unknown>): Promise<boolean> {
  try {
    await transaction
    return true
  } catch (problem) {
    if (causeName(problem) === 'ConstraintError') {
      return false
    }

    throw problem
  }
}

function waitForRequest<Result>(request: IDBRequest<Result>): Promise<Result> {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result)
    request.onerror = () => reject(request.error)
  })
}

function parseIdentity(found: unknown): StoredIdentity | 'damaged' {
  const { id, locked, sealed, key } = found as Partial<Record<keyof StoredIdentity, unknown>>
  const isIntact =
    id instanceof Uint8Array &&
    id.length === PEER_ID_BYTES &&
    typeof locked === 'boolean' &&
    sealed instanceof Uint8Array &&
    key instanceof CryptoKey

  return isIntact ? { id, locked, sealed, key } : 'damaged'
}
