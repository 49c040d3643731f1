// Stores the logins of the users in one shard of the directory. protocol/users/logins.ts has the
// rules. A user has one record of bounded size, which is written only when something changes.

import { type Logins, NO_LOGINS } from '../../protocol/users/logins.ts'
import { markStored } from '../core/storage-events.ts'

const loginsKey = (userId: string) => `logins/${JSON.stringify(userId)}`

export function readLogins(storage: DurableObjectStorage, userId: string): Logins {
  return storage.kv.get<Logins>(loginsKey(userId)) ?? NO_LOGINS
}

export function writeLogins(storage: DurableObjectStorage, userId: string, logins: Logins): void {
  storage.kv.put(loginsKey(userId), logins)
  markStored(storage)
}

/** `change` returns the same object if there is nothing to write. */
export function changeLogins(
  storage: DurableObjectStorage,
  userId: string,
  change: (logins: Logins) => Logins,
): void {
  const before = readLogins(storage, userId)
  const after = change(before)

  if (after !== before) {
    writeLogins(storage, userId, after)
  }
}
