// Divides the storage of a persistent identity between its keys, of which it has more than one if
// its key has been replaced. A replacement keeps the identity's name and database.
//
// Most stored data, such as mail sessions, is valid for only one key. The first key stores it at
// the top level, and each later key in a folder of its own. A tab that is still closing with the
// old key therefore cannot overwrite the data of the new one.

import { ATTEMPTED_PREFIX, isFirstKey, readFormerRoots } from './root-history.ts'
import { type Changes, type Storage, storageBelow } from './storage.ts'

/** The top-level folders that all keys share, because their data belongs to the user. */
const SHARED_FOLDERS = [
  'identity', // The records of earlier keys (root-history.ts).
  'connections', // The connection ids that this device has used.
  'blocked', // The peers that the user has blocked.
  'documents',
  'attachments', // The files of documents that still wait for their upload.
  'mail-history', // Which of the documents hold messages.
  'users/[^/]+/pins', // The keys of other users, in each network.
]
const SHARED_PATH = new RegExp(`^(${SHARED_FOLDERS.join('|')})/`)

const keyFolder = (id: string) => `key ${id}/`

/** Resolves to the storage of the identity's key with this peer id. */
export async function storageOfKey(storage: Storage, id: string): Promise<Storage> {
  // We keep the *root* (the secret seed) of each key that has been replaced.
  const formerRoots = await readFormerRoots(storage)
  return formerRoots.length === 0 ? storage : storageAfterReplacement(storage, id)
}

/** Like `storageOfKey`, for an identity that is known to have more than one key. */
export async function storageAfterReplacement(storage: Storage, id: string): Promise<Storage> {
  // The first key can come back into use. Keys are derived from the application's secret, so a
  // wrong secret displaces the first key, and the right one restores it.
  if (await isFirstKey(storage, id)) {
    return storage
  }

  return storageBelow(storage, keyFolder(id), { except: SHARED_PATH })
}

/**
 * Returns the changes that delete the data of all other keys, once the user has deliberately
 * replaced their key. `newId` is then never the first key, so it has a folder of its own.
 */
export async function changesToDeleteOtherKeys(storage: Storage, newId: string): Promise<Changes> {
  const isStillNeeded = (path: string) => {
    // Shared data stays, except for the records of attempted replacements, which are now obsolete.
    const isSharedAndCurrent = SHARED_PATH.test(path) && !path.startsWith(ATTEMPTED_PREFIX)
    return isSharedAndCurrent || path.startsWith(keyFolder(newId))
  }

  const entries = await storage.list('')
  const leftovers = entries.filter(([path]) => !isStillNeeded(path))
  return new Map(leftovers.map(([path]) => [path, undefined]))
}
