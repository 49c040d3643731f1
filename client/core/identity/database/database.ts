// The interfaces through which persistent identities are stored. A `Device` has one `Database` for
// each identity, whose rows are already encrypted (encrypted-storage.ts). indexeddb.ts implements
// both for browsers, and sqlite.ts for Node.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { identityError } from '../../../../protocol/core/base/identity-errors.ts'
import type { SubtleKey } from '../../../../protocol/core/crypto/subtle-crypto.ts'
import type { Changes, LockOptions, Processes } from '../storage.ts'

/**
 * The format of a database, including what every feature stores in it. Raise it if the previous
 * release would misread what this one stores. Opening a database raises its number to this one, and
 * older code then stops.
 */
export const DEVICE_FORMAT = 1

/** Where identities are stored: in a browser's IndexedDB, or in a directory under Node. */
export interface Device {
  /** The location for error messages, such as "in this browser" or "in /a/directory". */
  readonly where: string
  /** True if keys must be extractable, because they are written to a file. */
  readonly extractable: boolean
  names(): Promise<readonly string[]>
  /** Opens the database of this name, or creates it. */
  open(name: string): Promise<Database>
  /** Deletes the database, even if other tabs are using it. */
  erase(name: string): Promise<void>
}

/**
 * An identity as it is stored on a device. Decrypting `sealed` requires `key`, which browsers do
 * not let scripts export.
 */
export interface StoredIdentity {
  /** The 32 bytes of the PeerId. */
  readonly id: Uint8Array
  /** True if a passphrase is needed too. */
  readonly locked: boolean
  /** The identity's encrypted secrets. */
  readonly sealed: Uint8Array
  readonly key: SubtleKey
}

export type RowRange = readonly [from: string, to: string]

export interface Row {
  readonly rowKey: string
  readonly bytes: Uint8Array
}

/**
 * Keeps a tab that has lost a lock without noticing from overwriting its successor's data. Each new
 * holder sets a new token under the same name, and writes that carry an older token are refused.
 */
export interface Fence {
  readonly name: string
  readonly token: string
}

/**
 * The storage of one identity on this device. Calls fail with `storage-evicted` if it has been
 * deleted, with `version-mismatch` if it has a newer format, and otherwise with `storage-failed`.
 */
export interface Database {
  /** Called when the database turns out to be deleted or newer, before any call fails for that. */
  onUnusable?: (error: WaypostError) => void
  /** Set only in Node, where it lets the processes that share this database coordinate. */
  readonly processes?: Processes
  /** Resolves to undefined if no identity is stored, and to `damaged` if it cannot be read. */
  identity(): Promise<StoredIdentity | 'damaged' | undefined>
  /**
   * Stores the identity. Resolves to false if another tab or process stored one first, unless
   * `overwrites` is set.
   */
  add(identity: StoredIdentity, overwrites?: boolean): Promise<boolean>
  /** Resolves to the rows from `from` (inclusive) to `to` (exclusive), ordered by row key. */
  read(from: string, to: string, limit?: number): Promise<readonly Row[]>
  /** Like `read`, for several ranges in one transaction. */
  readTogether(ranges: readonly RowRange[]): Promise<readonly Row[]>

  /**
   * Applies all changes atomically, and resolves once they are on disk. Resolves to false, and
   * changes nothing, if the fence is outdated.
   */
  write(changes: Changes, fence?: Fence): Promise<boolean>
  /** Stores the fence, which makes all earlier fences with the same name outdated. */
  setFence(fence: Fence): Promise<void>
  /**
   * Acquires a lock, waiting until no other tab or process holds it. Rejects when the signal is
   * aborted.
   */
  lock(name: string, options: LockOptions & { readonly signal: AbortSignal }): Promise<() => void>
  close(): void
}

/** The part of a database that holds an identity's data, as opposed to the identity itself. */
export type Rows = Omit<Database, 'identity' | 'add'>

/**
 * The row key of the identity, and the prefix for the row keys of fences. They begin with '~',
 * which sorts after the keys of the ordinary rows that `write` stores.
 */
export const IDENTITY_ROW = '~identity'
export const FENCE_ROW = '~fence '

/**
 * Runs a database operation, and converts the platform's failures into a `storage-failed` error.
 */
export async function wrapStorageErrors<Result>(
  database: 'IndexedDB' | 'SQLite',
  work: () => Result | Promise<Result>,
): Promise<Result> {
  try {
    return await work()
  } catch (cause) {
    if (cause instanceof WaypostError) {
      throw cause
    }

    throw new WaypostError('storage-failed', `${database} failed: ${String(cause)}`, { cause })
  }
}

/** Tells the database's owner that it has been deleted, and throws the same error. */
export function throwDeleted(database: Database): never {
  const error = identityError('storage-evicted', 'the data stored on this device has been deleted')
  database.onUnusable?.(error)
  throw error
}

/** Like `throwDeleted`, for a newer format. A database that we could not open has no owner yet. */
export function throwNewerFormat(database?: Database): never {
  const problem = 'a newer version of Waypost has upgraded the data on this device'
  const hint = 'Reload the page, or update the package.'
  const error = new WaypostError('version-mismatch', problem, { hint })

  database?.onUnusable?.(error)
  throw error
}
