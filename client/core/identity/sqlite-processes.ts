// Lets the Node processes that share an identity's SQLite file coordinate. They have no channel to
// each other, so they lock files, and poll the database for each other's commits.

import { escapeName } from './file-names.ts'
import { type Connection, type Sqlite, sqliteErrorCode } from './node-modules.ts'

/** How often a client checks for the commits of others. The check reads no rows. */
const WATCH_INTERVAL_MS = 100
/** SQLite's error code for a file that another connection has locked. */
const BUSY_CODE = 5

/**
 * Returns a function that releases the lock, or undefined if someone else holds it. A lock is an
 * exclusive transaction on a separate file, so it is also released when the process exits.
 */
export function tryFileLock(
  DatabaseSync: Sqlite['DatabaseSync'],
  databasePath: string,
  name: string,
): (() => void) | undefined {
  const connection = new DatabaseSync(`${databasePath}-lock-${escapeName(name)}`)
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

/** Calls `onChange` soon after another connection commits. Returns a function that stops that. */
export function watchCommits(connection: Connection, onChange: () => void): () => void {
  let knownVersion = readDataVersion(connection)
  const timer = setInterval(() => {
    const version = readDataVersion(connection)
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
function readDataVersion(connection: Connection): number | undefined {
  try {
    const [row] = connection.prepare('PRAGMA data_version').all()
    return (row as Record<string, number>).data_version
  } catch {
    // This counts as a change, so the watcher reads the database and gets the error itself.
    return undefined
  }
}
