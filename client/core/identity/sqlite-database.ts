// The SQLite file of one identity in Node. The identity's key is stored next to the data that it
// encrypts, because Node has nowhere to hide it. Only a passphrase really protects the key.
//
// Whoever can read the file can therefore decrypt it, so deleted rows must not linger there: an old
// ratchet key or the plaintext of sent mail would undo forward secrecy. SQLite overwrites them in
// the database (`secure_delete`), and we *purge* its write-ahead log shortly after each write.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import {
  type Database,
  FENCE_ROW,
  type Fence,
  IDENTITY_ROW,
  type Row,
  type RowRange,
  type StoredIdentity,
  throwDeleted,
  wrapStorageErrors,
} from './database.ts'
import { decodeIdentity, encodeIdentity } from './identity-row.ts'
import {
  type Files,
  type SqliteConnection,
  type SqliteConnectionClass,
  sqliteErrorCode,
} from './node-modules.ts'
import { FileLocks, openFileSignal, watchCommits } from './sqlite-processes.ts'
import type { Changes, LockOptions, Processes } from './storage.ts'

/** How long a call waits for the transaction of another process. */
const BUSY_TIMEOUT_MS = 5_000
/**
 * How long old rows stay in the write-ahead log. Emptying it waits for the disk, so the writes of
 * this period share that cost.
 */
const PURGE_DELAY_MS = 1_000
/** SQLite's error codes for a corrupt file and for a file that is not a database. */
const DAMAGED_CODES = [11, 26]
const NO_LIMIT = -1

const SETUP_SQL = `
  PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS};
  PRAGMA journal_mode = WAL;
  PRAGMA synchronous = FULL;
  PRAGMA secure_delete = ON;
  CREATE TABLE IF NOT EXISTS rows (rowKey TEXT PRIMARY KEY, bytes BLOB NOT NULL);`

export class SqliteDatabase implements Database {
  /** How this process coordinates with the others that have the file open. */
  readonly processes: Processes = {
    watch: (onChange) => watchCommits(this.#connection, onChange),
    tryLock: (name) => this.#locks.tryAcquire(name),
    openSignal: (name, onSignal) => openFileSignal(this.#files, this.#path, name, onSignal),
  }
  readonly #files: Files
  /** Identifies the file that we have opened, so that we notice if it is deleted or replaced. */
  readonly #inode: number | undefined
  readonly #path: string
  readonly #subtle: Subtle
  readonly #connection: SqliteConnection
  readonly #locks: FileLocks
  readonly #isDamaged: boolean = false
  /** Set while the write-ahead log holds rows that we have yet to purge. */
  #purgeAlarm: Alarm | undefined

  constructor(DatabaseSync: SqliteConnectionClass, files: Files, path: string, subtle: Subtle) {
    this.#files = files
    this.#path = path
    this.#subtle = subtle
    this.#connection = new DatabaseSync(path)
    this.#inode = this.#currentInode()
    this.#locks = new FileLocks({
      DatabaseSync,
      files,
      path,
      connection: this.#connection,
      assertExists: () => this.#assertSameFile(this.#currentInode()),
    })

    try {
      this.#connection.exec(SETUP_SQL)
    } catch (problem) {
      if (!DAMAGED_CODES.includes(sqliteErrorCode(problem))) {
        throw problem
      }

      this.#isDamaged = true
    }
  }

  async identity(): Promise<StoredIdentity | 'damaged' | undefined> {
    if (this.#isDamaged) {
      return 'damaged'
    }

    const sql = 'SELECT rowKey, bytes FROM rows WHERE rowKey = ?'
    const [row] = await this.#select(sql, IDENTITY_ROW)
    return row && decodeIdentity(this.#subtle, row.bytes)
  }

  async add(identity: StoredIdentity, overwrites = false): Promise<boolean> {
    const bytes = await encodeIdentity(this.#subtle, identity)
    const sql = `INSERT OR ${overwrites ? 'REPLACE' : 'IGNORE'} INTO rows VALUES (?, ?)`

    return wrapStorageErrors('SQLite', () => {
      const { changes } = this.#connection.prepare(sql).run(IDENTITY_ROW, bytes)
      return Number(changes) > 0
    })
  }

  read(from: string, to: string, limit = NO_LIMIT): Promise<readonly Row[]> {
    const sql =
      'SELECT rowKey, bytes FROM rows WHERE rowKey >= ? AND rowKey < ? ORDER BY rowKey LIMIT ?'
    return this.#select(sql, from, to, limit)
  }

  readTogether(ranges: readonly RowRange[]): Promise<readonly Row[]> {
    const isInRange = ranges.map(() => 'rowKey >= ? AND rowKey < ?').join(' OR ')
    const sql = `SELECT rowKey, bytes FROM rows WHERE ${isInRange} ORDER BY rowKey`
    return this.#select(sql, ...ranges.flat())
  }

  #select(sql: string, ...values: unknown[]): Promise<readonly Row[]> {
    return wrapStorageErrors(
      'SQLite',
      () => this.#connection.prepare(sql).all(...values) as readonly Row[],
    )
  }

  /**
   * Stores a fencing token. From now on, `write` refuses changes that come with any other token of
   * the same name.
   */
  async setFence({ name, token }: Fence): Promise<void> {
    await this.write(new Map([[FENCE_ROW + name, utf8(token)]]))
  }

  /** Resolves to false if the changes were refused, because the fencing token is outdated. */
  async write(changes: Changes, fence?: Fence): Promise<boolean> {
    const isAccepted = await this.#commit(changes, fence)

    this.#assertSameFile(await wrapStorageErrors('SQLite', () => this.#currentInode()))

    return isAccepted
  }

  /**
   * If our file has been deleted or replaced, writes to it still succeed, but nobody reads them.
   */
  #assertSameFile(currentInode: number | undefined): void {
    if (currentInode !== this.#inode) {
      throwDeleted(this)
    }
  }

  #currentInode(): number | undefined {
    return this.#files.statSync(this.#path, { throwIfNoEntry: false })?.ino
  }

  /** Checks the fencing token and applies the changes, in one transaction. */
  #commit(changes: Changes, fence?: Fence): Promise<boolean> {
    return wrapStorageErrors('SQLite', () => {
      this.#connection.exec('BEGIN IMMEDIATE')
      try {
        const isAccepted = fence === undefined || this.#isCurrent(fence)
        if (isAccepted) {
          this.#applyChanges(changes)
        }

        this.#connection.exec('COMMIT')
        this.#purgeSoon()
        return isAccepted
      } catch (problem) {
        this.#rollBack()
        throw problem
      }
    })
  }

  #rollBack(): void {
    try {
      this.#connection.exec('ROLLBACK')
    } catch {
      // After some errors, such as a full disk, SQLite has rolled back by itself. The caller
      // reports that error.
    }
  }

  #applyChanges(changes: Changes): void {
    const put = this.#connection.prepare('INSERT OR REPLACE INTO rows VALUES (?, ?)')
    const remove = this.#connection.prepare('DELETE FROM rows WHERE rowKey = ?')

    for (const [rowKey, bytes] of changes) {
      if (bytes === undefined) {
        remove.run(rowKey)
      } else {
        put.run(rowKey, bytes)
      }
    }
  }

  /**
   * Empties the write-ahead log after a delay. While another connection uses the log, we try again
   * later, because waiting for it would block the thread.
   */
  #purgeSoon(): void {
    this.#purgeAlarm ??= setAlarm(nowMs() + PURGE_DELAY_MS, () => {
      this.#connection.exec('PRAGMA busy_timeout = 0')

      if (this.#purgeLog() === 'busy') {
        this.#purgeSoon()
      }

      this.#connection.exec(`PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS}`)
    })
  }

  /**
   * Moves the write-ahead log into the database and truncates it. Returns `busy` if another
   * connection prevents that.
   */
  #purgeLog(): 'purged' | 'busy' | 'failed' {
    this.#purgeAlarm?.cancel()
    this.#purgeAlarm = undefined

    try {
      const [result] = this.#connection.prepare('PRAGMA wal_checkpoint(TRUNCATE)').all()
      return (result as { readonly busy: number }).busy ? 'busy' : 'purged'
    } catch {
      // The log still holds every commit. The next write reports a failing disk to its caller, or
      // else tries this again.
      return 'failed'
    }
  }

  #isCurrent({ name, token }: Fence): boolean {
    const sql = 'SELECT 1 FROM rows WHERE rowKey = ? AND bytes = ?'
    return this.#connection.prepare(sql).all(FENCE_ROW + name, utf8(token)).length > 0
  }

  lock(name: string, options: LockOptions): Promise<() => void> {
    return this.#locks.acquire(name, options)
  }

  close(): void {
    if (this.#purgeAlarm !== undefined) {
      this.#purgeLog()
    }

    this.#connection.close()
  }
}
