// Stores the logins of the users in one shard of the directory. protocol/users/logins.ts has the
// rules. A user has one record of bounded size, which is written only when something changes.

import { type Logins, NO_LOGINS } from '../../protocol/users/logins.ts'
import { markStored } from '../core/storage-events.ts'

const loginsKey = (userId: string) => `logins/${JSON.stringify(userId)}`

export function readLogins(storage: DurableObjectStorage, userId: string): Logins {
  return storage.kv.get<Logins>(loginsKey(userId)) ?? NO_LOGINS
}

/** Applies a rule to the user's logins, and returns its outcome. A refusal changes nothing. */
export function changeLogins<Outcome extends Logins | string>(
  storage: DurableObjectStorage,
  userId: string,
  rule: (logins: Logins) => Outcome,
): Outcome {
  const before = readLogins(storage, userId)
  const outcome = rule(before)

  if (typeof outcome !== 'string' && outcome !== before) {
    storage.kv.put(loginsKey(userId), outcome)
    markStored(storage)
  }

  return outcome
}
