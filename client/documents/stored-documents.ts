// Deletes stored data of documents from this device: to discard unsent edits, to erase a deleted
// document, or to free space. A *folder* is a prefix of storage keys (storage-keys.ts).

import type { Storage } from '../core/index.ts'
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

/** Deletes a document's data in these folders and its small records, and marks it as deleted. */
export async function eraseStoredCopy(
  storage: Storage,
  id: string,
  folders: string[],
): Promise<void> {
  const changes = await listDeletions(storage, id, folders)
  for (const folder of [FOLDERS.confirmed, FOLDERS.checked, FOLDERS.role]) {
    changes.set(folder + id, undefined)
  }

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
    return new Set(stored.map(([key]) => key.split('/')[1] ?? ''))
  }

  const unsent = await listIds(FOLDERS.pending)
  const ids = await listIds(FOLDERS.roster)
  let hasDeleted = false

  for (const id of ids) {
    if (unsent.has(id) || isInUse(id)) {
      continue
    }

    const deletions = await listDeletions(storage, id, [FOLDERS.log])
    await storage.commit(deletions)
    hasDeleted ||= deletions.size > 0
  }

  return hasDeleted
}
