// Deletes documents from this device: one whose deletion has been verified, or several to free
// space.

import { equalBytes, utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { documentIdInKey, getFeatureHost, type Storage } from '../../../host/index.ts'
import { FOLDERS, MARK, queueFolder } from './storage-keys.ts'
import type { Vault } from './vault.ts'

/**
 * Starts to erase the copy of a deleted document. Returns undefined if it must stay for now. The
 * erasure leaves a mark, so that opening the document by name does not create it again. It waits
 * for the `refusal` of the pending posts.
 */
export function tryToErase(vault: Vault, refusal?: Promise<unknown>): Promise<void> | undefined {
  const { local, reader, isDeleting } = vault

  // Without a log, this is typically a new device that has opened the document by name, and did not
  // know yet that it was deleted. Its edits and files are new work, which must not be lost, unless
  // the application has deleted the document itself or has discarded them.
  const hasLog = reader ? reader.content.copy.rows.length > 0 : local.hasUnreadLog
  const keepsWork = !hasLog && !isDeleting && !local.isFrozen
  if (keepsWork && reader && (vault.pendingEdits.length > 0 || local.hasQueuedFiles)) {
    return undefined
  }

  // Even then, another tab or vault may have stored new work that this one has not seen.
  return erase(vault, { keepsWork }, refusal)
}

export async function hasStoredLog(storage: Storage, id: string): Promise<boolean> {
  return (await storage.list(`${FOLDERS.log}${id}/rows/`, { limit: 1 })).length > 0
}

async function erase(
  vault: Vault,
  { keepsWork }: { keepsWork: boolean },
  refusal?: Promise<unknown>,
) {
  const { id, local, host } = vault
  const { storage } = host

  const freezing = local.freeze()
  local.onChange()
  await Promise.all([freezing, refusal])

  const files = getFeatureHost(host.waypost, 'attachments').storage
  if (!keepsWork && (await files.list(queueFolder(id), { limit: 1 })).length > 0) {
    await (await vault.loadFiles()).deleteAll()
  }

  const folders = [
    FOLDERS.log,
    FOLDERS.acl,
    FOLDERS.feeds,
    FOLDERS.posts,
    ...(keepsWork ? [] : [FOLDERS.pending]),
  ]
  const entries = await storage.listTogether(folders.map((folder) => `${folder}${id}/`))
  const shortcuts = (await storage.list(FOLDERS.shortcut)).filter(([, to]) =>
    equalBytes(to, utf8(id)),
  )

  const changes = toDeletions([...entries, ...shortcuts, [FOLDERS.checked + id]])
  await storage.commit(changes.set(FOLDERS.deleted + id, MARK))
}

/**
 * Frees storage by deleting the logs that can be downloaded again: those of documents that are not
 * in use and have no unsent edits. Resolves to true if it deleted anything.
 */
export async function deleteUnusedLogs(storage: Storage, isInUse: (id: string) => boolean) {
  const listIds = async (folder: string) =>
    new Set((await storage.list(folder)).map(([key]) => documentIdInKey(key)))

  const idsWithUnsentEdits = await listIds(FOLDERS.pending)
  let hasDeleted = false

  // Every stored document has an ACL.
  for (const id of await listIds(FOLDERS.acl)) {
    if (!idsWithUnsentEdits.has(id) && !isInUse(id)) {
      const rows = await storage.list(`${FOLDERS.log}${id}/rows/`)
      hasDeleted ||= rows.length > 0
      await storage.commit(toDeletions([...rows, [`${FOLDERS.log}${id}/synced`]]))
    }
  }

  return hasDeleted
}

function toDeletions(entries: readonly (readonly [key: string, value?: Uint8Array])[]) {
  return new Map<string, Uint8Array | undefined>(entries.map(([key]) => [key, undefined]))
}
