// The storage of an identity on its device, which all of its tabs and processes share.
// memory-storage.ts implements the same interface for ephemeral identities.

export interface Storage {
  /** Resolves to undefined if there is no such entry, or if it was damaged. */
  get(key: string): Promise<Uint8Array | undefined>
  /**
   * Resolves to the entries whose keys begin with `folder`, which is empty or ends in '/'. Numeric
   * key segments are sorted numerically, and other segments are in a stable but arbitrary order.
   */
  list(folder: string, range?: EntryRange): Promise<readonly StorageEntry[]>
  /** Like `list`, but reads several folders in one transaction, so that no commit lies between. */
  listTogether(folders: readonly string[]): Promise<readonly StorageEntry[]>

  /**
   * Writes all entries atomically, deleting those whose value is undefined. Resolves once the
   * changes are on disk.
   */
  commit(changes: Changes): Promise<void>
  /**
   * Acquires a lock, waiting until no other tab or process holds it. The lock is released
   * automatically when the tab closes.
   */
  lock(name: string, options?: LockOptions): Promise<() => void>
  /**
   * A tab can lose a lock without noticing, and must then not overwrite its successor's data. To
   * prevent that, the holder writes through the `commit` function that this method resolves to.
   * Once any tab or process calls `fence` with the same name again, the earlier function writes
   * nothing: it calls `onLost`, and rejects with `storage-failed`. The check and the write must
   * happen in one transaction.
   */
  fence(name: string, onLost: () => void): Promise<Commit>
  /**
   * Set only in Node, where processes that share an identity can coordinate only through its files.
   */
  readonly processes?: Processes | undefined
}

export interface Processes {
  /**
   * Calls `onChange` soon after another client has committed anything. Returns a function that
   * stops watching.
   */
  watch(onChange: () => void): () => void
  /** Returns a function that releases the lock, or undefined if someone else holds it. */
  tryLock(name: string): (() => void) | undefined
  /** Calls `onSignal` soon after another client has sent the signal with this name. */
  openSignal(name: string, onSignal: () => void): ProcessSignal
}

/**
 * A notification without content. Unlike a commit, it takes no lock, so a process that is suspended
 * while sending it holds up nobody. Signals in quick succession may arrive as one.
 */
export interface ProcessSignal {
  send(): void
  close(): void
}

export interface LockOptions {
  /** Cancels the request if it is still waiting for the lock. */
  readonly signal?: AbortSignal
  /** Takes the lock away from the other tab or process that has it. */
  readonly steal?: boolean
  /**
   * Called if the lock is taken away: by `steal`, or by a browser that puts the page into its
   * back/forward cache.
   */
  readonly onLost?: () => void
}

/**
 * The key is a path such as `outbox/carol/17`. On disk, its numeric segments are readable, and the
 * other segments are encrypted.
 */
export type StorageEntry = readonly [key: string, value: Uint8Array]

/** The new value of each key. An undefined value deletes the entry. */
export type Changes = ReadonlyMap<string, Uint8Array | undefined>

export type Commit = (changes: Changes) => Promise<void>

export interface EntryRange {
  /** Only entries after this key. */
  readonly after?: string
  /** Only entries before this key. */
  readonly before?: string
  readonly limit?: number
}

/**
 * Returns a view of the storage that is limited to one folder. Keys in the view are relative to
 * that folder, but those that match `except` are passed on unchanged.
 */
export function storageBelow(
  storage: Storage,
  folder: string,
  { except }: { readonly except?: RegExp } = {},
): Storage {
  const { processes } = storage
  const prefixFor = (key: string) => (except?.test(key) ? '' : folder)

  // Wraps a `commit` function, so that it receives each key with its prefix.
  const scopeCommit = (commit: Commit) => (changes: Changes) =>
    commit(new Map([...changes].map(([key, value]) => [prefixFor(key) + key, value])))

  return {
    get: (key) => storage.get(prefixFor(key) + key),
    list: async (subfolder, { after, before, ...range } = {}) => {
      const prefix = prefixFor(subfolder)
      const entries = await storage.list(prefix + subfolder, {
        ...range,
        ...(after !== undefined && { after: prefix + after }),
        ...(before !== undefined && { before: prefix + before }),
      })

      return entries.map(([key, value]) => [key.slice(prefix.length), value])
    },
    listTogether: async (subfolders) => {
      const entries = await storage.listTogether(subfolders.map((sub) => prefixFor(sub) + sub))
      return entries.map(([key, value]) => [
        except?.test(key) ? key : key.slice(folder.length),
        value,
      ])
    },

    commit: scopeCommit((changes) => storage.commit(changes)),
    lock: (name, options) => storage.lock(folder + name, options),
    fence: async (name, onLost) => scopeCommit(await storage.fence(folder + name, onLost)),
    // Only the locks are scoped. All folders share their signals, and `watch` reports any commit.
    processes: processes && { ...processes, tryLock: (name) => processes.tryLock(folder + name) },
  }
}

/** Returns the folder in which a feature stores its data for one network. */
export function storageOfFeature(storage: Storage, feature: string, network: string): Storage {
  return storageBelow(storage, `${feature}/${network}/`)
}

/**
 * Runs `work` while holding the lock `name`, which excludes the other tabs and processes of this
 * identity.
 */
export async function withLock<Result>(
  storage: Storage,
  name: string,
  work: () => Promise<Result>,
): Promise<Result> {
  const unlock = await storage.lock(name)
  try {
    return await work()
  } finally {
    unlock()
  }
}

// Conventions for keys that features write and the core reads.

/** Stored when the device is removed from its user's account. The core then hides its data. */
export const DEVICE_REMOVED_KEY = 'removed'

// The folders in which features keep unsent work. The core defines them, because `signOut()` must
// find that work even on a page that has not loaded those features.

/** In `documents`, followed by a document's id: the edits that the edge has not stored yet. */
export const UNSENT_EDITS_FOLDER = 'pending/'
/** In `mail`: the content of each outgoing message, until it is confirmed. */
export const OUTGOING_MAIL_FOLDER = 'plaintext/'
/** In `documents`, followed by a document's id: the pending posts of its feeds. */
export const UNSENT_POSTS_FOLDER = 'posts/'
/** In `attachments`, followed by a document's id: each attached file that waits for its upload. */
export const QUEUED_FILES_FOLDER = 'attached/'

/** The key has the form `<folder>/<document id>`, which more segments may follow. */
export function documentIdInKey(key: string): string {
  const [_folder, id = ''] = key.split('/')
  return id
}

/**
 * `signOut()` waits for unsent edits, except those that have this mark in their key. It is not a
 * base64url character, so an id cannot contain it by accident.
 */
export const BOOKKEEPING_MARK = '~'

/** A key in `QUEUED_FILES_FOLDER` has this mark if only the file's removal is left to be sent. */
export const DETACHED_FILE_MARK = '!'
