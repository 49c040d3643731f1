// Stores identities in Node, in a directory where each identity has a SQLite file that only the
// user may read. The identity's key is stored next to the data that it encrypts, because Node has
// nowhere to hide it. Only a passphrase really protects the key.
//
// Whoever can read the file can therefore decrypt it, so deleted rows must not linger there: an old
// ratchet key or the plaintext of sent mail would undo forward secrecy. SQLite overwrites them in
// the database (`secure_delete`), and we purge its write-ahead log shortly after each write.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { concat, Reader, utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { toHex } from '../../../../protocol/core/base/formats/encoding.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import type { Subtle } from '../../../../protocol/core/crypto/subtle-crypto.ts'
import { PEER_ID_BYTES } from '../../../../protocol/core/identity/peer-id.ts'
import { type Alarm, nowMs, setAlarm } from '../../base/clock.ts'
import type { Changes, LockOptions, Processes, ProcessSignal } from '../storage.ts'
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

const FILE_SUFFIX = '.sqlite'

/** Returns undefined outside Node. */
export function nodeDevice(subtle: Subtle, directory?: string): Device | undefined {
  const { process } = globalThis as { process?: Process }
  if (process?.versions?.node === undefined) {
    return undefined
  }

  const builtin = (name: string) => process.getBuiltinModule?.(name)
  const sqlite = builtin('node:sqlite') as Sqlite | undefined
  if (sqlite === undefined) {
    throw new WaypostError('unsupported', 'this version of Node has no built-in SQLite')
  }

  const files = builtin('node:fs') as Files
  const { homedir } = builtin('node:os') as { homedir(): string }
  return directoryDevice(sqlite, files, subtle, directory ?? `${homedir()}/.waypost/identities`)
}

function directoryDevice(
  { DatabaseSync }: Sqlite,
  files: Files,
  subtle: Subtle,
  directory: string,
): Device {
  const listFiles = () => (files.existsSync(directory) ? files.readdirSync(directory) : [])
  return {
    where: `in ${directory}`,
    // A browser stores a `CryptoKey` as it is, but a file can hold only the key's exported bytes.
    extractable: true,
    names: () =>
      wrapStorageErrors('SQLite', () =>
        listFiles()
          .filter((file) => file.endsWith(FILE_SUFFIX))
          .map((file) => unescapeName(file.slice(0, -FILE_SUFFIX.length))),
      ),
    open: (name) =>
      wrapStorageErrors('SQLite', () => {
        const path = `${directory}/${escapeName(name)}${FILE_SUFFIX}`
        files.mkdirSync(directory, { recursive: true, mode: 0o700 })

        // We create the file ourselves, because SQLite would let other users read it.
        //
        // Closing any descriptor of a file drops all of this process's locks on it, so we must not
        // touch a database that may be open: https://sqlite.org/howtocorrupt.html, section 2.2.
        if (!files.existsSync(path)) {
          files.closeSync(files.openSync(path, 'a', 0o600))
        }

        return new SqliteDatabase(DatabaseSync, files, path, subtle)
      }),
    erase: (name) =>
      wrapStorageErrors('SQLite', () => {
        // The prefix also matches the write-ahead log, and the files of locks and signals.
        const prefix = escapeName(name) + FILE_SUFFIX
        for (const file of listFiles()) {
          if (file.startsWith(prefix)) {
            files.rmSync(`${directory}/${file}`, { force: true })
          }
        }
      }),
  }
}

/**
 * File systems may ignore case, and forbid many characters. So we replace each character that is
 * not safe with '%' and its code in hexadecimal.
 */
function escapeName(name: string): string {
  return name.replace(/[^a-z0-9_-]/g, (character) => `%${character.charCodeAt(0).toString(16)}`)
}

/**
 * Use this only for the name of an identity. That is printable ASCII, so each code has two digits.
 */
function unescapeName(name: string): string {
  return name.replace(/%([0-9a-f]{2})/g, (_, code) =>
    String.fromCharCode(Number.parseInt(code, 16)),
  )
}

// ---- one identity's file ------------------------------------------------------------------------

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

/** How often a client checks for the commits and signals of others. The check reads no rows. */
const WATCH_INTERVAL_MS = 100
/** SQLite's error code for a file that another connection has locked. */
const BUSY_CODE = 5
/** How often a process retries a lock that another process holds. */
const LOCK_RETRY_MS = 100
/** The prefix of the rows that hold generations. '~' sorts after the keys of ordinary rows. */
const GENERATION_ROW = '~lock '

const SETUP_SQL = `
  PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS};
  PRAGMA journal_mode = WAL;
  PRAGMA synchronous = FULL;
  PRAGMA secure_delete = ON;`

const UPGRADE_SQL = `
  PRAGMA user_version = ${DEVICE_FORMAT};
  CREATE TABLE IF NOT EXISTS rows (rowKey TEXT PRIMARY KEY, bytes BLOB NOT NULL);`

class SqliteDatabase implements Database {
  /** How this process coordinates with the others that have the file open. */
  readonly processes: Processes = {
    watch: (onChange) => watchCommits(this.#connection, onChange),
    tryLock: (name) => this.#tryLock(name),
    openSignal: (name, onSignal) => openFileSignal(this.#files, this.#path, name, onSignal),
  }
  readonly #files: Files
  /** Identifies the file that we have opened, so that we notice if it is deleted or replaced. */
  readonly #inode: number | undefined
  readonly #path: string
  readonly #subtle: Subtle
  readonly #connection: SqliteConnection
  readonly #DatabaseSync: SqliteConnectionClass
  readonly #isDamaged: boolean = false
  /** Set while the write-ahead log holds rows that we have yet to purge. */
  #purgeAlarm: Alarm | undefined

  constructor(DatabaseSync: SqliteConnectionClass, files: Files, path: string, subtle: Subtle) {
    this.#DatabaseSync = DatabaseSync
    this.#files = files
    this.#path = path
    this.#subtle = subtle
    this.#connection = new DatabaseSync(path)
    this.#inode = this.#currentInode()

    try {
      this.#connection.exec(SETUP_SQL)

      if (this.#checkFormat() < DEVICE_FORMAT) {
        this.#transact(() => this.#connection.exec(UPGRADE_SQL))
      }
    } catch (problem) {
      if (!DAMAGED_CODES.includes(sqliteErrorCode(problem))) {
        this.#connection.close()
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
      const insert = () => this.#connection.prepare(sql).run(IDENTITY_ROW, bytes)
      return Number(this.#transact(insert).changes) > 0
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
    return wrapStorageErrors('SQLite', () => this.#readRows(sql, ...values))
  }

  /** We check the format last, because another process may upgrade the file at any time. */
  #readRows(sql: string, ...values: unknown[]): readonly Row[] {
    try {
      return this.#connection.prepare(sql).all(...values) as readonly Row[]
    } finally {
      this.#checkFormat()
    }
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
      const isAccepted = this.#transact(() => {
        if (fence !== undefined && !this.#isCurrent(fence)) {
          return false
        }

        this.#applyChanges(changes)
        return true
      })

      this.#purgeSoon()
      return isAccepted
    })
  }

  /** Every write runs in here, so that none can follow another process's upgrade of the file. */
  #transact<Result>(work: () => Result): Result {
    this.#connection.exec('BEGIN IMMEDIATE')
    try {
      this.#checkFormat()
      const result = work()
      this.#connection.exec('COMMIT')
      return result
    } catch (problem) {
      this.#rollBack()
      throw problem
    }
  }

  /** Returns the file's format, which is 0 for a new file. Throws if it is newer than ours. */
  #checkFormat(): number {
    const [row] = this.#connection.prepare('PRAGMA user_version').all()
    const format = (row as { readonly user_version: number }).user_version

    return format > DEVICE_FORMAT ? throwNewerFormat(this) : format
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

  close(): void {
    if (this.#purgeAlarm !== undefined) {
      this.#purgeLog()
    }

    this.#connection.close()
  }

  // ---- locks ------------------------------------------------------------------------------------
  //
  // Nobody can take a file's lock from a process that has been suspended. To steal a lock, we
  // therefore move it to another file. A row in the database holds the lock's *generation*, which
  // is part of the name of its current file. A lock on an earlier file counts for nothing.

  /** Resolves to a function that releases the lock. Rejects if the signal is aborted first. */
  async lock(name: string, { signal, steal, onLost }: LockOptions): Promise<() => void> {
    signal?.throwIfAborted()

    if (steal) {
      await wrapStorageErrors('SQLite', () => this.#beginGeneration(name))
    }

    while (true) {
      signal?.throwIfAborted()

      const release = this.#tryLock(name, onLost)
      if (release !== undefined) {
        return release
      }

      await sleep(LOCK_RETRY_MS)
    }
  }

  /** Returns a function that releases the lock, or undefined if someone else holds it. */
  #tryLock(name: string, onLost?: () => void): (() => void) | undefined {
    this.#assertSameFile(this.#currentInode())

    const generation = this.#readGeneration(name)
    const unlock = tryFileLock(this.#DatabaseSync, this.#lockPath(name, generation))
    if (unlock === undefined) {
      return undefined
    }

    const isLost = () => !this.#hasGeneration(name, generation)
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
    const stopWatching = watchCommits(this.#connection, () => {
      if (isLost()) {
        stopWatching()
        onLost()
      }
    })

    return stopWatching
  }

  #hasGeneration(name: string, generation: string): boolean {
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
    const [row] = this.#readRows(sql, GENERATION_ROW + name)

    return row === undefined ? '' : toHex(row.bytes)
  }

  #beginGeneration(name: string): void {
    const formerPath = this.#lockPath(name, this.#readGeneration(name))

    const sql = 'INSERT OR REPLACE INTO rows VALUES (?, randomblob(8))'
    this.#transact(() => this.#connection.prepare(sql).run(GENERATION_ROW + name))

    try {
      this.#files.rmSync(formerPath, { force: true })
    } catch {
      // Windows cannot delete an open file. It is empty, and is erased with the identity.
    }
  }

  #lockPath(name: string, generation: string): string {
    return `${this.#path}-lock-${escapeName(name)}${generation}`
  }
}

const KEY_BYTES = 32

/**
 * SQLite cannot hold a `CryptoKey`, so an identity is one row of bytes, with four parts: a byte
 * that says whether a passphrase is needed (`locked`), the peer id, an AES key, and the identity's
 * encrypted secrets (`sealed`).
 */
async function encodeIdentity(
  subtle: Subtle,
  { id, locked, sealed, key }: StoredIdentity,
): Promise<Uint8Array> {
  const raw = await subtle.exportKey('raw', key)
  if (!(raw instanceof ArrayBuffer)) {
    throw new TypeError('a raw key must be bytes')
  }

  return concat([Uint8Array.of(locked ? 1 : 0), id, new Uint8Array(raw), sealed])
}

async function decodeIdentity(
  subtle: Subtle,
  bytes: Uint8Array,
): Promise<StoredIdentity | 'damaged'> {
  if (bytes.length < 1 + PEER_ID_BYTES + KEY_BYTES) {
    return 'damaged'
  }

  const reader = new Reader(bytes)
  const locked = reader.u8()
  const id = reader.bytes(PEER_ID_BYTES)
  const key = reader.bytes(KEY_BYTES)
  const algorithm = { name: 'AES-GCM' }

  return {
    id,
    locked: locked === 1,
    key: await subtle.importKey('raw', key, algorithm, false, ['encrypt', 'decrypt']),
    sealed: reader.rest(),
  }
}

// ---- processes that share the file --------------------------------------------------------------
//
// They have no channel to each other, so they lock files, and poll the database for each other's
// commits. They can also send each other signals, by changing the modification time of an empty
// file.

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
function openFileSignal(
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
function watchCommits(connection: SqliteConnection, onChange: () => void): () => void {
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

// ---- Node's modules -----------------------------------------------------------------------------
//
// We take these from `process`, so that bundlers for web pages have nothing to resolve. The client
// is compiled without Node's types.

interface Sqlite {
  readonly DatabaseSync: SqliteConnectionClass
}

type SqliteConnectionClass = new (path: string) => SqliteConnection

interface SqliteConnection {
  exec(sql: string): void
  prepare(sql: string): Statement
  close(): void
}

interface Statement {
  all(...values: unknown[]): readonly unknown[]
  run(...values: unknown[]): { readonly changes: number | bigint }
}

interface Files {
  existsSync(path: string): boolean
  mkdirSync(path: string, options: { recursive: true; mode: number }): unknown
  openSync(path: string, flags: string, mode: number): number
  closeSync(file: number): void
  readdirSync(path: string): string[]
  statSync(path: string, options: { throwIfNoEntry: false }): FileStats | undefined
  utimesSync(path: string, accessedAt: Date, modifiedAt: Date): void
  rmSync(path: string, options: { force: true }): void
}

interface FileStats {
  readonly ino: number
  readonly mtimeMs: number
}

interface Process {
  readonly versions?: { readonly node?: string }
  getBuiltinModule?(name: string): unknown
}

/** Returns SQLite's own code for an error that `node:sqlite` has thrown, or 0 for any other. */
function sqliteErrorCode(problem: unknown): number {
  return (problem as { errcode?: number } | null)?.errcode ?? 0
}
