// Lets the Node processes that share an identity's SQLite file coordinate. They have no channel to
// each other, so they lock files, and poll the database for each other's commits. They can also
// send each other *signals*, by changing the modification time of an empty file.
//
// Nobody can take a file's lock from a process that has been suspended. To *steal* a lock, we
// therefore move it to another file. A row in the database holds the lock's *generation*, which is
// part of the name of its current file. A lock on an earlier file counts for nothing.

import { toHex } from '../../../protocol/core/base/encoding.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { type Row, wrapStorageErrors } from './database.ts'
import { escapeName } from './file-names.ts'
import {
  type Files,
  type SqliteConnection,
  type SqliteConnectionClass,
  sqliteErrorCode,
} from './node-modules.ts'
import type { LockOptions, ProcessSignal } from './storage.ts'

/** How often a client checks for the commits and signals of others. The check reads no rows. */
const WATCH_INTERVAL_MS = 100
/** SQLite's error code for a file that another connection has locked. */
const BUSY_CODE = 5
/** How often a process retries a lock that another process holds. */
const LOCK_RETRY_MS = 100
/** The prefix of the rows that hold generations. '~' sorts after the keys of ordinary rows. */
const GENERATION_ROW = '~lock '

/** The open database of an identity, next to which the files of its locks are kept. */
interface LockedDatabase {
  readonly DatabaseSync: SqliteConnectionClass
  readonly files: Files
  readonly path: string
  readonly connection: SqliteConnection
  /** Throws if the database has been deleted. */
  assertExists(): void
}

export class FileLocks {
  readonly #database: LockedDatabase

  constructor(database: LockedDatabase) {
    this.#database = database
  }

  /** Resolves to a function that releases the lock. Rejects if the signal is aborted first. */
  async acquire(name: string, { signal, steal, onLost }: LockOptions): Promise<() => void> {
    signal?.throwIfAborted()

    if (steal) {
      await wrapStorageErrors('SQLite', () => this.#beginGeneration(name))
    }

    while (true) {
      signal?.throwIfAborted()

      const release = this.tryAcquire(name, onLost)
      if (release !== undefined) {
        return release
      }

      await sleep(LOCK_RETRY_MS)
    }
  }

  /** Returns a function that releases the lock, or undefined if someone else holds it. */
  tryAcquire(name: string, onLost?: () => void): (() => void) | undefined {
    this.#database.assertExists()

    const generation = this.#readGeneration(name)
    const unlock = tryFileLock(this.#database.DatabaseSync, this.#filePath(name, generation))
    if (unlock === undefined) {
      return undefined
    }

    const isLost = () => !this.#isCurrent(name, generation)
    const stopWatching = onLost && this.#watchForLoss(isLost, onLost)
    const release = () => {
      stopWatching?.()
      unlock()
    }

    // The file may have been free only because the lock has just moved on.
    if (isLost()) {
      release()
      return undefined
    }

    return release
  }

  /** Calls `onLost` at most once. Returns a function that stops watching. */
  #watchForLoss(isLost: () => boolean, onLost: () => void): () => void {
    const stopWatching = watchCommits(this.#database.connection, () => {
      if (isLost()) {
        stopWatching()
        onLost()
      }
    })

    return stopWatching
  }

  #isCurrent(name: string, generation: string): boolean {
    try {
      return this.#readGeneration(name) === generation
    } catch {
      // We cannot be sure that we have the lock. The next attempt to acquire it gets the error.
      return false
    }
  }

  /** A lock that has never been stolen has no row, and its generation is empty. */
  #readGeneration(name: string): string {
    const sql = 'SELECT bytes FROM rows WHERE rowKey = ?'
    const [row] = this.#database.connection.prepare(sql).all(GENERATION_ROW + name) as Row[]

    return row === undefined ? '' : toHex(row.bytes)
  }

  #beginGeneration(name: string): void {
    const { connection, files } = this.#database
    const formerPath = this.#filePath(name, this.#readGeneration(name))

    const sql = 'INSERT OR REPLACE INTO rows VALUES (?, randomblob(8))'
    connection.prepare(sql).run(GENERATION_ROW + name)

    try {
      files.rmSync(formerPath, { force: true })
    } catch {
      // Windows cannot delete an open file. It is empty, and is erased with the identity.
    }
  }

  #filePath(name: string, generation: string): string {
    return `${this.#database.path}-lock-${escapeName(name)}${generation}`
  }
}

/**
 * Returns a function that releases the lock, or undefined if someone else holds it. A lock is an
 * exclusive transaction on a separate file, so it is also released when the process exits.
 */
function tryFileLock(DatabaseSync: SqliteConnectionClass, path: string): (() => void) | undefined {
  const connection = new DatabaseSync(path)
  try {
    connection.exec('BEGIN EXCLUSIVE')
    return () => connection.close()
  } catch (problem) {
    connection.close()

    if (sqliteErrorCode(problem) === BUSY_CODE) {
      return undefined
    }

    throw problem
  }
}

/** Calls `onSignal` soon after another client of this database sends the signal. */
export function openFileSignal(
  files: Files,
  databasePath: string,
  name: string,
  onSignal: () => void,
): ProcessSignal {
  const path = `${databasePath}-signal-${escapeName(name)}`
  const readSentAtMs = () => readModifiedAtMs(files, path)
  let ownSentAtMs: number | undefined

  const stopWatching = watchVersion(readSentAtMs, () => {
    const sentAtMs = readSentAtMs()
    if (sentAtMs !== undefined && sentAtMs !== ownSentAtMs) {
      onSignal()
    }
  })

  const send = () => {
    files.closeSync(files.openSync(path, 'a', 0o600))

    const now = new Date()
    files.utimesSync(path, now, now)

    // The file system may have rounded the time.
    ownSentAtMs = readSentAtMs()
  }

  return { send, close: stopWatching }
}

function readModifiedAtMs(files: Files, path: string): number | undefined {
  try {
    return files.statSync(path, { throwIfNoEntry: false })?.mtimeMs
  } catch {
    // The file is out of reach, so the next attempt to send a signal gets the error.
    return undefined
  }
}

/** Calls `onChange` soon after another connection commits. Returns a function that stops that. */
export function watchCommits(connection: SqliteConnection, onChange: () => void): () => void {
  return watchVersion(() => readDataVersion(connection), onChange)
}

/** Calls `onChange` whenever the version has changed. Returns a function that stops that. */
function watchVersion(readVersion: () => number | undefined, onChange: () => void): () => void {
  let knownVersion = readVersion()
  const timer = setInterval(() => {
    const version = readVersion()
    if (version !== knownVersion) {
      knownVersion = version
      onChange()
    }
  }, WATCH_INTERVAL_MS)

  // Watching must not keep the process alive.
  const nodeTimer = timer as { unref?(): void }
  nodeTimer.unref?.()

  return () => clearInterval(timer)
}

/** SQLite changes this number whenever another connection commits. */
function readDataVersion(connection: SqliteConnection): number | undefined {
  try {
    const [row] = connection.prepare('PRAGMA data_version').all()
    return (row as Record<string, number>).data_version
  } catch {
    // This counts as a change, so the watcher reads the database and gets the error itself.
    return undefined
  }
}
