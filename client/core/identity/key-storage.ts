// Divides the storage of a persistent identity between its keys, of which it has more than one if
// its key has been replaced.
//
// A replacement keeps the identity's name and database, and exchanges only the *root*, the seed of
// its keys. The former roots stay in the storage, so that this device can still move a document
// that only it knows to the new key.
//
// Most stored data, such as mail sessions, is valid for only one key. The first key stores it at
// the top level, and each later key in a folder of its own. A tab that is still closing with the
// old key therefore cannot overwrite the data of the new one.

import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { type Changes, type Storage, storageBelow } from './storage.ts'

// The next four constants are prefixes of paths in the storage, each followed by a peer id.

/** The root of a key that has been replaced. */
export const FORMER_PREFIX = 'identity/former/'
/** The root that an unfinished replacement was moving documents to. */
export const ATTEMPTED_PREFIX = 'identity/attempted/'
/** Marks a key that the edge has refused. The next `connect()` asks the application again. */
export const OUTDATED_PREFIX = 'identity/outdated/'

/**
 * Marks the identity's first key, whose data is not in a folder. If the application supplies a
 * wrong secret, another key replaces it for a while. The mark lets it find its data again when it
 * returns.
 */
export const FIRST_PREFIX = 'identity/first/'

/**
 * The data that belongs to the user rather than to one key: documents, blocked peers, and the keys
 * of other users.
 */
const USER_DATA = /^(identity|connections|blocked|documents|users\/[^/]+\/pins)\//
const keyFolder = (id: string) => `key ${id}/`

/** Resolves to the storage of the identity's key with this peer id. */
export async function storageOfKey(storage: Storage, id: string): Promise<Storage> {
  const formerRoots = await storage.list(FORMER_PREFIX)
  return formerRoots.length === 0 ? storage : storageAfterReplacement(storage, id)
}

/** Like `storageOfKey`, for an identity that is known to have more than one key. */
export async function storageAfterReplacement(storage: Storage, id: string): Promise<Storage> {
  const isFirstKey = (await storage.get(FIRST_PREFIX + id)) !== undefined
  return isFirstKey ? storage : storageBelow(storage, keyFolder(id), USER_DATA)
}

export async function isOutdated(storage: Storage, id: string): Promise<boolean> {
  return (await storage.get(OUTDATED_PREFIX + id)) !== undefined
}

export function storeOutdatedMark(storage: Storage, id: string): Promise<void> {
  return storage.commit(new Map([[OUTDATED_PREFIX + id, NO_BYTES]]))
}

/** Returns the changes that delete all data that the key with this id cannot use. */
export async function leftoverDeletions(storage: Storage, id: string): Promise<Changes> {
  const isUsable = (path: string) => {
    const isLastingUserData = USER_DATA.test(path) && !path.startsWith(ATTEMPTED_PREFIX)
    return isLastingUserData || path.startsWith(keyFolder(id))
  }

  const entries = await storage.list('')
  const unusable = entries.filter(([path]) => !isUsable(path))
  return new Map(unusable.map(([path]) => [path, undefined]))
}
