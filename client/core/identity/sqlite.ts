// Stores identities in Node, each in its own SQLite file that only the user may read. The key is
// stored next to the data that it encrypts, because Node has nowhere to hide it. Only a passphrase
// really protects the key.
//
// For the same reason, deleted rows must not linger in the files: an old ratchet key or the
// plaintext of sent mail would undo forward secrecy. SQLite overwrites them in the database
// (`secure_delete`), and we empty its write-ahead log shortly after each write.
//
// Node's modules are taken from `process`, so that bundlers for web pages have nothing to resolve.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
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
import { decodeIdentity, encodeIdentity } from './identity-row.ts'
import type { Connection, Files, Process, Sqlite } from './node-modules.ts'
import type { Processes } from './storage.ts'

const FILE_SUFFIX = '.sqlite'
/** How long a call waits for the transaction of another process. */
const BUSY_TIMEOUT_MS = 5_000
/** How often a process retries a lock that another process holds. */
const LOCK_RETRY_MS = 100
/** How often a client checks for the commits of others. The check reads no rows. */
const WATCH_INTERVAL_MS = 100
/**
 * How long old rows stay in the write-ahead log. Emptying it waits for the disk, so the writes of
 * this period share that cost.
 */
const PURGE_DELAY_MS = 1_000
/** SQLite's error codes for a corrupt file and for a file that is not a database. */
const DAMAGED_CODES = [11, 26]
const BUSY_CODE = 5
const NO_LIMIT = -1

const SETUP_SQL = `
  PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS};
  PRAGMA journal_mode = WAL;
  PRAGMA synchronous = FULL;
  PRAGMA secure_delete = ON;
  CREATE TABLE IF NOT EXISTS rows (rowKey TEXT PRIMARY KEY, bytes BLOB NOT NULL);`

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
  return createDevice(sqlite, files, subtle, directory ?? `${homedir()}/.waypost/identities`)
}

function createDevice(
  { DatabaseSync }: Sqlite,
  files: Files,
  subtle: Subtle,
  directory: string,
): Device {
  const listFiles = () => (files.existsSync(directory) ? files.readdirSync(directory) : [])
  return {
    where: `in ${directory}`,
    extractable: true,
    names: () =>
      attempt('SQLite', () =>
        listFiles()
          .filter((file) => file.endsWith(FILE_SUFFIX))
          .map((file) => unescapeName(file.slice(0, -FILE_SUFFIX.length))),
      ),
    open: (name) =>
      attempt('SQLite', () => {
        const path = `${directory}/${escapeName(name)}${FILE_SUFFIX}`
        files.mkdirSync(directory, { recursive: true, mode: 0o700 })

        // Closing any descriptor of a file drops all of this process's locks on it, so we must not
        // touch a database that may be open: https://sqlite.org/howtocorrupt.html, section 2.2.
        if (!files.existsSync(path)) {
          files.closeSync(files.openSync(path, 'a', 0o600))
        }

        return new SqliteDatabase(DatabaseSync, files, path, subtle)
      }),
    erase: (name) =>
      attempt('SQLite', () => {
        // The prefix also matches the write-ahead log and the lock files.
        const prefix = escapeName(name) + FILE_SUFFIX
        for (const file of listFiles()) {
          if (file.startsWith(prefix)) {
            files.rmSync(`${directory}/${file}`, { force: true })
          }
        }
      }),
  }
}

class SqliteDatabase implements Database {
  readonly processes: Processes = {
    watch: (onChange) => this.#watch(onChange),
    tryLock: (name) => this.#tryLock(name),
  }
  readonly #files: Files
  /** Identifies the file that we have opened, so that we notice if it is deleted or replaced. */
  readonly #inode: number | undefined
  readonly #DatabaseSync: Sqlite['DatabaseSync']
  readonly #path: string
  readonly #subtle: Subtle
  readonly #connection: Connection
  readonly #isDamaged: boolean = false
  /** Set while the write-ahead log holds rows that we have yet to purge. */
  #purgeAlarm: Alarm | undefined

  constructor(DatabaseSync: Sqlite['DatabaseSync'], files: Files, path: string, subtle: Subtle) {
    this.#files = files
    this.#DatabaseSync = DatabaseSync
    this.#path = path
    this.#subtle = subtle
    this.#connection = new DatabaseSync(path)
    this.#inode = this.#currentInode()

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

    // `read` excludes the end of its range, so we end at the same key followed by a space.
    const [row] = await this.read(IDENTITY_ROW, `${IDENTITY_ROW} `)
    return row && decodeIdentity(this.#subtle, row.bytes)
  }

  async add(identity: StoredIdentity, overwrites = false): Promise<boolean> {
    const bytes = await encodeIdentity(this.#subtle, identity)
    const sql = `INSERT OR ${overwrites ? 'REPLACE' : 'IGNORE'} INTO rows VALUES (?, ?)`

    return attempt('SQLite', () => {
      const { changes } = this.#connection.prepare(sql).run(IDENTITY_ROW, bytes)
      return Number(changes) > 0
    })
  }

  read(from: string, to: string, limit = NO_LIMIT): Promise<readonly Row[]> {
    const sql =
      'SELECT rowKey, bytes FROM rows WHERE rowKey >= ? AND rowKey < ? ORDER BY rowKey LIMIT ?'
    return attempt(
      'SQLite',
      () => this.#connection.prepare(sql).all(from, to, limit) as readonly Row[],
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
  async write(
    changes: ReadonlyMap<string, Uint8Array | undefined>,
    fence?: Fence,
  ): Promise<boolean> {
    const isAccepted = await this.#commit(changes, fence)

    // If our file has been deleted or replaced, writes to it still succeed, but nobody will ever
    // read them. We detect that by its inode.
    const inode = await attempt('SQLite', () => this.#currentInode())
    if (inode !== this.#inode) {
      throw reportEviction(this)
    }

    return isAccepted
  }

  #currentInode(): number | undefined {
    return this.#files.statSync(this.#path, { throwIfNoEntry: false })?.ino
  }

  /** Checks the fencing token and applies the changes, in one transaction. */
  #commit(changes: ReadonlyMap<string, Uint8Array | undefined>, fence?: Fence): Promise<boolean> {
    return attempt('SQLite', () => {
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
        this.#connection.exec('ROLLBACK')
        throw problem
      }
    })
  }

  #applyChanges(changes: ReadonlyMap<string, Uint8Array | undefined>): void {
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

  async lock(name: string, { signal }: { readonly signal: AbortSignal }): Promise<() => void> {
    while (true) {
      signal.throwIfAborted()

      const release = this.#tryLock(name)
      if (release !== undefined) {
        return release
      }

      await sleep(LOCK_RETRY_MS)
    }
  }

  /**
   * Returns a function that releases the lock, or undefined if someone else holds it. A lock is an
   * exclusive transaction on a separate file, so it is also released when the process exits.
   */
  #tryLock(name: string): (() => void) | undefined {
    if (this.#inode !== this.#currentInode()) {
      throw reportEviction(this)
    }

    const connection = new this.#DatabaseSync(`${this.#path}-lock-${escapeName(name)}`)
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

  #watch(onChange: () => void): () => void {
    let knownVersion = this.#dataVersion()
    const timer = setInterval(() => {
      const version = this.#dataVersion()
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
  #dataVersion(): number | undefined {
    try {
      const [row] = this.#connection.prepare('PRAGMA data_version').all()
      return (row as Record<string, number>).data_version
    } catch {
      // This counts as a change, so the watcher reads the database and gets the error itself.
      return undefined
    }
  }

  close(): void {
    if (this.#purgeAlarm !== undefined) {
      this.#purgeLog()
    }

    this.#connection.close()
  }
}

/**
 * Escapes a name for use as a file name, because file systems may ignore case and forbid many
 * characters.
 */
function escapeName(name: string): string {
  return name.replace(/[^a-z0-9_-]/g, (character) => `%${character.charCodeAt(0).toString(16)}`)
}

function unescapeName(name: string): string {
  return name.replace(/%([0-9a-f]{2})/g, (_, code) =>
    String.fromCharCode(Number.parseInt(code, 16)),
  )
}

function sqliteErrorCode(problem: unknown): number {
  return (problem as { errcode?: number } | null)?.errcode ?? 0
}
