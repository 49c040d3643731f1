// What a persistent identity remembers about the keys that it has had. The *root* is the secret
// seed from which a key is derived. identity-replacement.ts explains how a root is replaced.
//
// Each record below is stored under its prefix, followed by the peer id of the key.

import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Changes, Storage } from './storage.ts'

/**
 * The root of a key that has been replaced. We keep it to open documents that only it can reach.
 */
const FORMER_PREFIX = 'identity/former/'
/** The root that an unfinished replacement was moving documents to. */
export const ATTEMPTED_PREFIX = 'identity/attempted/'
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

export async function isFirstKey(storage: Storage, id: string): Promise<boolean> {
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
