// Implements the `Storage` of a persistent identity. It encrypts the keys and values of entries,
// and writes them as rows to a `Database`.
//
// A key is a path such as `outbox/carol/17`. Its *row key* hides the names in that path, but keeps
// its folders and the order of its numbers, so a range of keys is also a range of rows.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { SerialQueue } from '../../../../protocol/core/base/promises.ts'
import {
  decodeEntry,
  type EntryEncryption,
  encodeEntry,
  entryEncryption,
} from '../../../../protocol/core/identity/storage/entry-encryption.ts'
import type { StorageCrypto } from '../../../../protocol/core/identity/storage/passphrase-encryption.ts'
import type { Changes, Commit, EntryRange, LockOptions, Storage, StorageEntry } from '../storage.ts'
import type { Fence, Row, Rows } from './database.ts'

/**
 * Opens the encrypted storage. Closing it waits for pending commits, releases all locks and closes
 * the database.
 */
export async function encryptedStorage(
  cryptography: StorageCrypto,
  storageKey: Uint8Array,
  database: Rows,
): Promise<Storage & { close(): Promise<void> }> {
  const encryption = await entryEncryption(cryptography, storageKey)
  const closing = new AbortController()
  const locks = new HeldLocks(database, closing.signal)

  /** Commits take effect in the order they are called, and each read sees the commits before it. */
  const commitQueue = new SerialQueue()
  const readAfterCommits = async <Result>(work: () => Promise<Result>): Promise<Result> => {
    closing.signal.throwIfAborted()
    await commitQueue.settled()
    return work().catch((problem) => {
      closing.signal.throwIfAborted() // The database was closed meanwhile.
      throw problem
    })
  }

  /** Resolves to false if the database has refused the changes, because the fence is outdated. */
  const tryCommit = async (changes: Changes, fence?: Fence): Promise<boolean> => {
    closing.signal.throwIfAborted()

    // Encryption starts at once, and overlaps with the earlier commits. We await it here too, or a
    // failure before its turn would count as an unhandled rejection.
    const encrypting = encryptChanges(encryption, changes)
    const writing = commitQueue.run(async () => database.write(await encrypting, fence))
    const [, isAccepted] = await Promise.all([encrypting, writing])

    return isAccepted
  }

  /** Sets a fence, and resolves to a function that commits changes under it. */
  const setFence = async (name: string, onLost: () => void): Promise<Commit> => {
    const fence = {
      name: await encryption.hidePath(name),
      token: toBase64url(cryptography.suite.random(16)),
    }

    closing.signal.throwIfAborted()
    await commitQueue.run(() => database.setFence(fence))

    return async (changes) => {
      const isAccepted = await tryCommit(changes, fence)
      if (!isAccepted) {
        onLost()
        const problem = `the commit was refused because another tab has taken over '${name}'`
        throw new WaypostError('storage-failed', problem)
      }
    }
  }

  const close = async () => {
    if (closing.signal.aborted) {
      return
    }

    closing.abort(new WaypostError('closed', 'this identity was closed'))
    await commitQueue.settled()
    locks.releaseAll()
    database.close()
  }

  return {
    processes: database.processes,
    get: (key) => readAfterCommits(() => readEntry(database, encryption, key)),
    list: (folder, range) =>
      readAfterCommits(() => readFolder(database, encryption, folder, range)),
    listTogether: (folders) => readAfterCommits(() => readFolders(database, encryption, folders)),
    commit: async (changes) => {
      await tryCommit(changes)
    },
    fence: setFence,
    lock: (name, options) => locks.acquire(name, options),
    close,
  }
}

/** The locks that were acquired through one storage, so that closing it can release them. */
class HeldLocks {
  readonly #database: Rows
  readonly #closed: AbortSignal
  readonly #releases = new Set<() => void>()

  constructor(database: Rows, closed: AbortSignal) {
    this.#database = database
    this.#closed = closed
  }

  async acquire(name: string, options: LockOptions = {}): Promise<() => void> {
    const signal = options.signal ? AbortSignal.any([this.#closed, options.signal]) : this.#closed
    const release = await this.#database.lock(name, { ...options, signal })
    this.#releases.add(release)

    return () => {
      if (this.#releases.delete(release)) {
        release()
      }
    }
  }

  releaseAll(): void {
    for (const release of this.#releases) {
      release()
    }

    this.#releases.clear()
  }
}

/** As `Storage` promises, a damaged entry counts as missing, here and in a list. */
async function readEntry(
  database: Rows,
  encryption: EntryEncryption,
  key: string,
): Promise<Uint8Array | undefined> {
  const rowKey = await encryption.hidePath(key)
  const [row] = await database.read(rowKey, nextRowKey(rowKey), 1)
  const plaintext = row && (await encryption.open(rowKey, row.bytes))
  if (plaintext === undefined) {
    return undefined
  }

  const [, value] = decodeEntry(plaintext)
  return value
}

async function readFolder(
  database: Rows,
  encryption: EntryEncryption,
  folder: string,
  { after, before, limit }: EntryRange = {},
): Promise<readonly StorageEntry[]> {
  // The row keys of a folder begin with its encrypted name, and '~' sorts after all of them.
  const prefix = await encryption.hidePath(folder)
  const from = after === undefined ? prefix : nextRowKey(await encryption.hidePath(after))
  const to = before === undefined ? `${prefix}~` : await encryption.hidePath(before)

  return readRange(database, encryption, { from, to, limit })
}

async function readFolders(
  database: Rows,
  encryption: EntryEncryption,
  folders: readonly string[],
): Promise<readonly StorageEntry[]> {
  const prefixes = await Promise.all(folders.map(encryption.hidePath))
  const rows = await database.readTogether(prefixes.map((prefix) => [prefix, `${prefix}~`]))

  return decryptRows(encryption, rows)
}

async function decryptRows(encryption: EntryEncryption, rows: readonly Row[]) {
  const opened = await Promise.all(rows.map(({ rowKey, bytes }) => encryption.open(rowKey, bytes)))
  return opened.filter((plaintext) => plaintext !== undefined).map(decodeEntry)
}

async function readRange(
  database: Rows,
  encryption: EntryEncryption,
  { from, to, limit }: { from: string; to: string; limit: number | undefined },
): Promise<readonly StorageEntry[]> {
  const rows = await database.read(from, to, limit)
  const entries = await decryptRows(encryption, rows)

  const damagedCount = rows.length - entries.length
  const lastRow = rows.at(-1)
  const mayHaveMoreRows = lastRow !== undefined && rows.length === limit
  if (damagedCount === 0 || !mayHaveMoreRows) {
    return entries
  }

  // A caller that gets fewer than `limit` entries assumes that there are no more. So we read one
  // further row for each damaged one.
  const rest = { from: nextRowKey(lastRow.rowKey), to, limit: damagedCount }
  return [...entries, ...(await readRange(database, encryption, rest))]
}

/**
 * Encrypts the changes. The values are copied synchronously, so the caller may modify them without
 * awaiting the result.
 */
async function encryptChanges(encryption: EntryEncryption, changes: Changes): Promise<Changes> {
  // An undefined value is a deletion, which needs only the encrypted key.
  const plaintexts = [...changes].map(
    ([key, value]) => [key, value && encodeEntry(key, value)] as const,
  )
  const encrypted = plaintexts.map(async ([key, plaintext]) => {
    const rowKey = await encryption.hidePath(key)
    return [rowKey, plaintext && (await encryption.seal(rowKey, plaintext))] as const
  })

  return new Map(await Promise.all(encrypted))
}

/**
 * Returns the lowest row key after this one. Row keys contain only letters, digits, '-', '_' and
 * '/', and a space sorts before all of them.
 */
function nextRowKey(rowKey: string): string {
  return `${rowKey} `
}
