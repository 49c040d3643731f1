// The storage of an identity on its device, which all of its tabs and processes share. memory-storage.ts implements the same interface for
// ephemeral identities.

export interface Storage {
  /** Resolves to undefined if there is no such entry, or if it was damaged. */
  get(key: string): Promise<Uint8Array | undefined>
  /**
   * Resolves to the entries whose keys begin with `folder`, which is empty or ends in '/'. Numbers in keys are in numeric order. Other
   * parts have a fixed order too, but no particular one.
   */
  list(folder: string, range?: EntryRange): Promise<readonly Entry[]>
  /** Changes all of these entries or none, and deletes those without a value. They are on the disk when it resolves. */
  commit(changes: Changes): Promise<void>
  /** Resolves when no other tab or process has this lock. The lock is released with the tab, at the latest. */
  lock(name: string, options?: LockOptions): Promise<() => void>
  /**
   * Resolves to a `commit` function that works until any tab or process calls `fence` with this name again. The database checks that in
   * the transaction of each commit, so a tab that lost a lock without noticing cannot overwrite the data of its successor. A refused
   * commit calls `onLost`, and then rejects with `storage-failed`.
   */
  fence(name: string, onLost: () => void): Promise<Storage['commit']>
}

export interface LockOptions {
  /** Withdraws the request while it waits. */
  readonly signal?: AbortSignal
  /** Takes the lock away from the tab that has it. Only browsers can do that; elsewhere the call waits as usual. */
  readonly steal?: boolean
  /** Called if the lock is taken away: by `steal`, or by a browser that puts the page into its back/forward cache. */
  readonly onLost?: () => void
}

/** The key is a path such as `outbox/carol/17`. On the disk, everything in it except numbers is encrypted. */
export type Entry = readonly [key: string, value: Uint8Array]
export type Changes = ReadonlyMap<string, Uint8Array | undefined>

export interface EntryRange {
  /** Only entries after this key. */
  readonly after?: string
  /** Only entries before this key. */
  readonly before?: string
  readonly limit?: number
}

/** Returns the part of a storage below a folder. Its keys do not contain the folder. */
export function storageBelow(storage: Storage, folder: string): Storage {
  const below = (commit: Storage['commit']) => (changes: Changes) =>
    commit(new Map([...changes].map(([key, value]) => [folder + key, value])))
  return {
    get: (key) => storage.get(folder + key),
    list: async (below, { after, before, ...range } = {}) => {
      const entries = await storage.list(folder + below, {
        ...range,
        ...(after !== undefined && { after: folder + after }),
        ...(before !== undefined && { before: folder + before }),
      })
      return entries.map(([key, value]) => [key.slice(folder.length), value])
    },
    commit: below((changes) => storage.commit(changes)),
    lock: (name, options) => storage.lock(folder + name, options),
    fence: async (name, onLost) => below(await storage.fence(folder + name, onLost)),
  }
}
