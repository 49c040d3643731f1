// In-memory storage for a client with an ephemeral identity.

import { orAborted } from '../../../protocol/core/base/promises.ts'
import type { Storage } from './storage.ts'

export function memoryStorage(): Storage {
  const values = new Map<string, Uint8Array>()
  const locks = new Map<string, Promise<void>>()

  // Keys sort with numbers in numeric order, so that 'log/9' precedes 'log/10'. The collator is
  // created on first use, because the first one of a page would delay the client by over 10 ms.
  let collator: Intl.Collator | undefined
  const compareKeys = (one: string, other: string) => {
    collator ??= new Intl.Collator('en', { numeric: true })
    if (one === other) {
      return 0
    }

    // The collator treats some different keys as equal, such as '01' and '1'.
    return collator.compare(one, other) || (one < other ? -1 : 1)
  }

  const storage: Storage = {
    get: async (key) => values.get(key)?.slice(),
    list: async (folder, { after, before, limit } = {}) =>
      [...values]
        .filter(([key]) => key.startsWith(folder))
        .filter(([key]) => after === undefined || compareKeys(key, after) > 0)
        .filter(([key]) => before === undefined || compareKeys(key, before) < 0)
        .sort(([one], [other]) => compareKeys(one, other))
        .slice(0, limit)
        .map(([key, value]) => [key, value.slice()]),
    listTogether: async (folders) =>
      (await Promise.all(folders.map((folder) => storage.list(folder)))).flat(),

    commit: async (changes) => {
      for (const [key, value] of changes) {
        if (value === undefined) {
          values.delete(key)
        } else {
          values.set(key, value.slice())
        }
      }
    },
    lock: async (name, { signal } = {}) => {
      // Callers form a chain, in which each one waits for its predecessor to release the lock.
      const earlier = locks.get(name) ?? Promise.resolve()
      const { promise, resolve } = Promise.withResolvers<void>()
      locks.set(name, promise)

      try {
        await (signal === undefined ? earlier : orAborted(earlier, signal))
      } catch (reason) {
        // A caller that gives up stays in the chain, and passes the lock on when its turn comes.
        resolve(earlier)
        throw reason
      }

      return resolve
    },
    // A fence stops the writes of a tab that another has taken over from. No other tab shares this
    // storage, so an ordinary `commit` will do.
    fence: async () => storage.commit,
  }

  return storage
}
