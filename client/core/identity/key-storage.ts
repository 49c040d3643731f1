// Divides the storage of a persistent identity between its keys, of which it has more than one if
// its key has been replaced. A replacement keeps the identity's name and database.
//
// Most stored data, such as mail sessions, is valid for only one key. The first key stores it at
// the top level, and each later key in a folder of its own. A tab that is still closing with the
// old key therefore cannot overwrite the data of the new one.

import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { type Changes, type Storage, storageBelow } from './storage.ts'

/** The top-level folders that all keys share, because their data belongs to the user. */
const SHARED_FOLDERS = [
  'identity', // The records of earlier keys.
  'connections', // The connection ids that this device has used.
  'blocked', // The peers that the user has blocked.
  'documents',
  'attachments', // The files of documents that still wait for their upload.
  'users/[^/]+/pins', // The keys of other users, in each network.
]
const SHARED_PATH = new RegExp(`^(${SHARED_FOLDERS.join('|')})/`)

const keyFolder = (id: string) => `key ${id}/`

/** Resolves to the storage of the identity's key with this peer id. */
export async function storageOfKey(storage: Storage, id: string): Promise<Storage> {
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

// ---- the keys that the identity has had ---------------------------------------------------------
//
// Each record below is stored under its prefix, followed by the peer id of the key.
// identity-replacement.ts explains how a root is replaced.

/**
 * The root of a key that has been replaced. We keep it to open documents that only it can reach.
 */
const FORMER_PREFIX = 'identity/former/'
/** The root that an unfinished replacement was moving documents to. */
const ATTEMPTED_PREFIX = 'identity/attempted/'
/** Marks a key that the edge has refused. The next client calls `secret()` to derive another. */
const OUTDATED_PREFIX = 'identity/outdated/'
/** Marks the key that the identity was created with, once another has replaced it. */
const FIRST_PREFIX = 'identity/first/'

const DELETE = undefined
const MARK = NO_BYTES

export const readFormerRoots = (storage: Storage) => readRoots(storage, FORMER_PREFIX)
export const readAttemptedRoots = (storage: Storage) => readRoots(storage, ATTEMPTED_PREFIX)

async function readRoots(storage: Storage, prefix: string): Promise<Uint8Array[]> {
  const entries = await storage.list(prefix)
  return entries.map(([, root]) => root)
}

export function storeAttemptedRoot(storage: Storage, id: string, root: Uint8Array): Promise<void> {
  return storage.commit(new Map([[ATTEMPTED_PREFIX + id, root]]))
}

async function isFirstKey(storage: Storage, id: string): Promise<boolean> {
  return (await storage.get(FIRST_PREFIX + id)) !== undefined
}

export async function isOutdated(storage: Storage, id: string): Promise<boolean> {
  return (await storage.get(OUTDATED_PREFIX + id)) !== undefined
}

export function storeOutdatedMark(storage: Storage, id: string): Promise<void> {
  return storage.commit(new Map([[OUTDATED_PREFIX + id, MARK]]))
}

export function deleteOutdatedMark(storage: Storage, id: string): Promise<void> {
  return storage.commit(new Map([[OUTDATED_PREFIX + id, DELETE]]))
}

/** Returns the changes that record that the key `newId` has replaced the old one. */
export async function changesForNewKey(
  storage: Storage,
  old: { readonly id: string; readonly root: Uint8Array },
  newId: string,
): Promise<Changes> {
  const changes = new Map<string, Uint8Array | undefined>()

  const formerRoots = await readFormerRoots(storage)
  if (formerRoots.length === 0) {
    changes.set(FIRST_PREFIX + old.id, MARK)
  }

  // An unfinished replacement may already have given some documents to its attempted root. We keep
  // that root as a former one, so that we can still open those documents.
  for (const [path, attemptedRoot] of await storage.list(ATTEMPTED_PREFIX)) {
    if (path !== ATTEMPTED_PREFIX + newId) {
      changes.set(path.replace(ATTEMPTED_PREFIX, FORMER_PREFIX), attemptedRoot)
    }
  }

  changes.set(FORMER_PREFIX + old.id, old.root)
  changes.set(OUTDATED_PREFIX + newId, DELETE)
  return changes
}
