// Stores identities in a browser, each in its own IndexedDB database.
//
// A browser can close a connection at any time, and iOS does so in background tabs
// (https://github.com/dexie/Dexie.js/issues/2008). We then open it again and repeat the
// transaction, which is safe because each one only sets or deletes rows.
//
// The connection also closes when the site's data is evicted or cleared. By the time we reopen it,
// another tab may have created a new database of the same name, with other keys. To recognize that,
// each database has an empty object store with a random name, which we compare after reopening.
//
// The database's version is `DEVICE_FORMAT`. When a newer tab raises it, we give up our connection,
// and the browser refuses to open it again.

import type { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import { PEER_ID_BYTES } from '../../../../protocol/core/identity/peer-id.ts'
import type { Changes, LockOptions } from '../storage.ts'
import {
  type Database,
  DEVICE_FORMAT,
  type Device,
  FENCE_ROW,
  type Fence,
  IDENTITY_ROW,
  type Row,
  type RowRange,
  type StoredIdentity,
  throwDeleted,
  throwNewerFormat,
  wrapStorageErrors,
} from './database.ts'

const NAME_PREFIX = 'waypost identity '
const NO_RETRIES = 0

/** The errors with which browsers report a closed or broken connection. */
const CONNECTION_ERRORS = ['InvalidStateError', 'UnknownError', 'AbortError']

/**
 * How long we wait after losing the connection before we check for an eviction. Signing out in
 * another tab also deletes the database, and that tab's announcement should reach us first.
 */
const EVICTION_CHECK_DELAY_MS = 250

export const browserDevice: Device = {
  where: 'in this browser',
  extractable: false,
  names: async () => {
    const all = await wrapStorageErrors('IndexedDB', () => indexedDB.databases())
    return all.flatMap(({ name }) =>
      name?.startsWith(NAME_PREFIX) ? [name.slice(NAME_PREFIX.length)] : [],
    )
  },
  open: (name) =>
    wrapStorageErrors('IndexedDB', async () => {
      const request = indexedDB.open(NAME_PREFIX + name, DEVICE_FORMAT)
      request.onupgradeneeded = ({ oldVersion }) => {
        if (oldVersion === 0) {
          createStores(request.result)
        }
      }

      const connection = await waitForConnection(request)
      return connection === 'newer' ? throwNewerFormat() : new IndexedDb(name, connection)
    }),
  erase: async (name) => {
    await wrapStorageErrors('IndexedDB', () =>
      waitForRequest(indexedDB.deleteDatabase(NAME_PREFIX + name)),
    )
  },
}

/** Resolves to undefined, and creates nothing, if the identity has no database in our format. */
export async function openExistingDatabase(name: string): Promise<Database | undefined> {
  const connection = await wrapStorageErrors('IndexedDB', () =>
    openExisting(NAME_PREFIX + name, NO_RETRIES),
  )
  return connection === 'newer' ? undefined : connection && new IndexedDb(name, connection)
}

class IndexedDb implements Database {
  readonly #name: string
  /** Tells this database apart from a later one of the same name. */
  readonly #instanceId: string
  /** Undefined while the connection is lost. */
  #connection: IDBDatabase | undefined
  #reopening: Promise<IDBDatabase> | undefined
  #isClosed = false

  constructor(name: string, connection: IDBDatabase) {
    this.#name = name
    this.#instanceId = readInstanceId(connection)
    this.#adopt(connection)
  }

  async identity(): Promise<StoredIdentity | 'damaged' | undefined> {
    const found = await this.#transactWithRetry('readonly', (store) => store.get(IDENTITY_ROW))
    return found && parseIdentity(found)
  }

  add(identity: StoredIdentity, overwrites = false): Promise<boolean> {
    const row = { rowKey: IDENTITY_ROW, ...identity }
    const writing = this.#transactWithRetry('readwrite', (store) =>
      overwrites ? store.put(row) : store.add(row),
    )

    return passesConstraints(writing)
  }

  async read(from: string, to: string, limit?: number): Promise<readonly Row[]> {
    const range = IDBKeyRange.bound(from, to, false, true)
    const rows: unknown[] = await this.#transactWithRetry('readonly', (store) =>
      store.getAll(range, limit),
    )
    return rows.filter(isRow)
  }

  async readTogether(ranges: readonly RowRange[]): Promise<readonly Row[]> {
    let requests: IDBRequest<unknown[]>[] = []
    await this.#transactWithRetry('readonly', (store) => {
      requests = ranges.map(([from, to]) => store.getAll(IDBKeyRange.bound(from, to, false, true)))
      return requests.at(-1)
    })

    return requests.flatMap(({ result }) => result).filter(isRow)
  }

  /** Resolves to false, and changes nothing, if the fence has passed to another token. */
  write(changes: Changes, fence?: Fence): Promise<boolean> {
    const writing = this.#transactWithRetry('readwrite', (store) => {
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
    await this.#transactWithRetry('readwrite', (store) => {
      store.delete(toTokenRowRange(fence))
      return store.put(toFenceRow(fence))
    })
  }

  lock(name: string, options: LockOptions & { signal: AbortSignal }): Promise<() => void> {
    return acquireWebLock(`${NAME_PREFIX}${this.#name} ${name}`, options)
  }

  close(): void {
    this.#isClosed = true
    this.#connection?.close()
  }

  // ---- the connection ---------------------------------------------------------------------------

  #adopt(connection: IDBDatabase): void {
    const onLost = () => {
      this.#discard(connection)
      setTimeout(() => this.#checkStillUsable(), EVICTION_CHECK_DELAY_MS)
    }

    connection.onclose = onLost
    connection.onversionchange = onLost
    this.#connection = connection
  }

  /**
   * Reopens the connection, which reports it if the database is gone or newer. Otherwise the
   * application would learn of that only at its next read or write.
   */
  #checkStillUsable(): void {
    if (!this.#isClosed) {
      // After any other failure, the next transaction tries again and reports the error.
      this.#ensureOpen().catch(() => {})
    }
  }

  #discard(connection: IDBDatabase): void {
    connection.close()
    if (this.#connection === connection) {
      this.#connection = undefined
    }
  }

  /** Resolves to an open connection. Concurrent callers share one attempt. */
  async #ensureOpen(): Promise<IDBDatabase> {
    if (this.#connection !== undefined) {
      return this.#connection
    }

    this.#reopening ??= this.#openSameDatabase().finally(() => {
      this.#reopening = undefined
    })
    return this.#reopening
  }

  async #openSameDatabase(): Promise<IDBDatabase> {
    const connection = await wrapStorageErrors('IndexedDB', () =>
      openExisting(NAME_PREFIX + this.#name),
    )

    if (connection === 'newer') {
      throwNewerFormat(this)
    }

    // The database has been deleted, and another tab may have created a new one of the same name.
    if (connection === undefined || readInstanceId(connection) !== this.#instanceId) {
      connection?.close()
      throwDeleted(this)
    }

    this.#adopt(connection)

    // `close` was called while we were opening the connection.
    if (this.#isClosed) {
      connection.close()
    }

    return connection
  }

  /** Runs a transaction, and repeats it once on a new connection if the old one was lost. */
  async #transactWithRetry<Result>(
    mode: IDBTransactionMode,
    act: StoreAction<Result>,
  ): Promise<Result> {
    const connection = this.#connection ?? (await this.#ensureOpen())
    try {
      return await transact(connection, mode, act)
    } catch (problem) {
      if (this.#isClosed || !CONNECTION_ERRORS.includes(causeName(problem))) {
        throw problem
      }
    }

    this.#discard(connection)
    return transact(await this.#ensureOpen(), mode, act)
  }
}

function isRow(row: unknown): row is Row {
  return (row as Partial<Row>).bytes instanceof Uint8Array
}

function createStores(connection: IDBDatabase): void {
  const randomName = `tag ${Math.random()}`
  connection.createObjectStore(randomName)

  const rows = connection.createObjectStore(ROW_STORE, { keyPath: 'rowKey' })
  allowOneTokenPerFence(rows)
}

/** The names of the stores identify a database, because one of them is random. */
function readInstanceId(connection: IDBDatabase): string {
  return Array.from(connection.objectStoreNames).join()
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

// ---- fences -------------------------------------------------------------------------------------
//
// A fence lets only the holder of its latest token write (see `Storage.fence`). We check it without
// reading from the database. Reading would keep the transaction open until this page has seen the
// result, and a page that freezes just then would block all other tabs.
//
// Instead, each token has a row of its own, which every write puts again. That succeeds while our
// token is the current one. If another has replaced it, a unique index aborts the transaction.

function allowOneTokenPerFence(rows: IDBObjectStore): void {
  rows.createIndex('fence', 'fence', { unique: true })
}

function toFenceRow({ name, token }: Fence): object {
  return { rowKey: `${FENCE_ROW}${name} ${token}`, fence: name }
}

/** Covers the row of any token of this fence. Tokens are base64url, so '~' sorts after them all. */
function toTokenRowRange({ name }: Fence): IDBKeyRange {
  const prefix = `${FENCE_ROW}${name} `
  return IDBKeyRange.bound(prefix, `${prefix}~`)
}

// ---- promises for requests, with the workarounds that browsers need -----------------------------

/** The object store that holds all of a database's rows. */
const ROW_STORE = 'rows'

/**
 * We retry a failed reopening, because Chromium refuses to open a database while it is deleting the
 * site's data (December 2026).
 */
const REOPEN_RETRIES = 8
const REOPEN_RETRY_MS = 250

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

  return wrapStorageErrors('IndexedDB', () => new Promise(run))
}

/**
 * Resolves to undefined, and changes nothing, if the database is missing or has an older format.
 */
async function openExisting(
  name: string,
  retriesLeft = REOPEN_RETRIES,
): Promise<IDBDatabase | 'newer' | undefined> {
  const request = indexedDB.open(name, DEVICE_FORMAT)

  // The browser has begun to create or upgrade the database. We undo that.
  let isMissing = false
  request.onupgradeneeded = () => {
    isMissing = true
    request.transaction?.abort()
  }

  try {
    return await waitForConnection(request)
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

/** Returns the name of the browser's exception behind a `storage-failed` error. */
function causeName(problem: unknown): string {
  return ((problem as WaypostError).cause as DOMException | null)?.name ?? ''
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

async function waitForConnection(request: IDBOpenDBRequest): Promise<IDBDatabase | 'newer'> {
  try {
    return await waitForRequest(request)
  } catch (problem) {
    if (request.error?.name === 'VersionError') {
      return 'newer'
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

// ---- locks that all tabs of an origin share -----------------------------------------------------

/** Resolves to a function that releases the lock. Rejects if the signal is aborted before that. */
function acquireWebLock(
  name: string,
  { signal, steal, onLost }: LockOptions & { signal: AbortSignal },
): Promise<() => void> {
  const granted = Promise.withResolvers<() => void>()
  const released = Promise.withResolvers<void>()
  let isGranted = false

  // The browser holds the lock until the promise from this callback resolves.
  const hold = () => {
    isGranted = true
    granted.resolve(released.resolve)
    return released.promise
  }

  // The request can also reject after the lock was granted: when the lock is stolen, or in WebKit
  // when the page enters the back/forward cache.
  navigator.locks
    .request(name, steal ? { steal } : { signal }, hold)
    .catch((problem) => (isGranted ? onLost?.() : granted.reject(problem)))

  return granted.promise
}
