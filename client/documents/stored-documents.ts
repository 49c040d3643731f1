// Deletes stored data of documents from this device: to discard unsent edits, to erase a deleted
// document, or to free space. A *folder* is a prefix of storage keys (storage-keys.ts).

import { documentIdInKey, type Storage } from '../core/index.ts'
import { listShortcutKeys } from './shortcuts.ts'
import { FOLDERS, MARK } from './storage-keys.ts'

/** Resolves to the changes that delete all of a document's data in these folders. */
export async function listDeletions(
  storage: Storage,
  id: string,
  folders: string[],
): Promise<Map<string, Uint8Array | undefined>> {
  const stored = await Promise.all(folders.map((folder) => storage.list(`${folder}${id}/`)))
  return new Map(stored.flat().map(([key]) => [key, undefined]))
}

/**
 * Deletes a document's data in these folders, and everything else that lets this device open it
 * quickly. It leaves a mark, so that opening the document by name does not create it again.
 */
export async function eraseStoredCopy(
  storage: Storage,
  id: string,
  folders: string[],
): Promise<void> {
  const changes = await listDeletions(storage, id, folders)

  // These folders have a single key for each document.
  for (const folder of [FOLDERS.confirmed, FOLDERS.checked, FOLDERS.synced, FOLDERS.role]) {
    changes.set(folder + id, undefined)
  }

  // A shortcut maps the arguments of `openDocument()` to this id.
  for (const key of await listShortcutKeys(storage, id)) {
    changes.set(key, undefined)
  }

  changes.set(FOLDERS.deleted + id, MARK)
  await storage.commit(changes)
}

/**
 * Frees storage by deleting the logs that can be downloaded again: those of documents that are not
 * in use and have no unsent edits. Resolves to true if it deleted anything.
 */
export async function deleteUnusedLogs(
  storage: Storage,
  isInUse: (id: string) => boolean,
): Promise<boolean> {
  const listIds = async (folder: string) => {
    const stored = await storage.list(folder)
    return new Set(stored.map(([key]) => documentIdInKey(key)))
  }

  const idsWithUnsentEdits = await listIds(FOLDERS.pending)
  // Every stored document has a roster, which is its list of members.
  const allIds = await listIds(FOLDERS.roster)
  let hasDeleted = false

  for (const id of allIds) {
    if (idsWithUnsentEdits.has(id) || isInUse(id)) {
      continue
    }

    const deletions = await listDeletions(storage, id, [FOLDERS.log])
    hasDeleted ||= deletions.size > 0
    await storage.commit(new Map([...deletions, [FOLDERS.synced + id, undefined]]))
  }

  return hasDeleted
}
