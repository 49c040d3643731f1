// Promises for IndexedDB's requests and transactions, with the workarounds that browsers need.
// indexeddb.ts builds an identity's database on them.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { wrapStorageErrors } from './database.ts'

/** The object store that holds all of a database's rows. */
export const ROW_STORE = 'rows'

/**
 * We retry a failed reopening, because Chromium refuses to open a database while it is deleting the
 * site's data (December 2026).
 */
const REOPEN_RETRIES = 8
const REOPEN_RETRY_MS = 250

export type StoreAction<Result> = (store: IDBObjectStore) => IDBRequest<Result> | undefined

/**
 * Resolves to the result of the request. A write resolves only when its transaction is complete and
 * on disk.
 */
export function transact<Result>(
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

/** Resolves to undefined, and creates nothing, if there is no such database. */
export async function openExisting(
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

/** Returns the name of the browser's exception behind a `storage-failed` error. */
export function causeName(problem: unknown): string {
  return ((problem as WaypostError).cause as DOMException | null)?.name ?? ''
}

/**
 * Resolves to false if the transaction was aborted because a key or an indexed value exists
 * already.
 */
export async function passesConstraints(transaction: Promise<unknown>): Promise<boolean> {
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

export function waitForRequest<Result>(request: IDBRequest<Result>): Promise<Result> {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result)
    request.onerror = () => reject(request.error)
  })
}
