// Finds a document by its name after the user's identity has been replaced.
//
// A document's id is derived from its name and from the identity that created it, so the new
// identity cannot derive the ids of the documents that it has inherited. It looks them up in the
// *catalogue*, the private document that lists all of the user's other documents.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { getUsers } from '../users/index.ts'
import type { DocumentAccess } from './access-types.ts'
import {
  type CatalogueContents,
  notSyncedError,
  readStoredCatalogue,
  syncCatalogue,
} from './catalogue.ts'
import { deriveMemberAccess } from './document-access.ts'
import { parseId } from './document-url.ts'
import type { OpenDocuments } from './open-documents.ts'
import { MARK, SUCCESSOR_MARKS } from './storage-keys.ts'

/** How long a device's first `openPrivateDocument` waits for the inherited names. */
const NAMES_WAIT_MS = 10_000

/**
 * Resolves to the document that an earlier identity had by this name. If there is none, it resolves
 * to `derived`, the document that the name stands for under the current identity.
 */
export async function findInheritedAccess(
  documents: OpenDocuments,
  name: string,
  derived: DocumentAccess,
): Promise<DocumentAccess> {
  const { namesById } = await readInheritedCatalogue(documents)

  // If several inherited documents have this name, every device chooses the same one.
  const [inheritedId] = [...namesById.keys()]
    .filter((id) => namesById.get(id) === name && id !== toBase64url(derived.id))
    .sort()
  if (inheritedId === undefined) {
    return derived
  }

  return deriveMemberAccess(documents.host, { id: parseId(inheritedId) })
}

/**
 * Until this device has synced the inherited names once, we fail rather than guess. Otherwise a
 * name could open an empty document in place of the real one.
 */
async function readInheritedCatalogue(documents: OpenDocuments): Promise<CatalogueContents> {
  const { host } = documents
  const markKey = SUCCESSOR_MARKS.hasSyncedNames + host.self.id
  if ((await host.storage.get(markKey)) !== undefined) {
    return readStoredCatalogue(documents)
  }

  const catalogue = await syncCatalogue(documents, NAMES_WAIT_MS)
  const { status, isInherited } = catalogue

  // A replacement that has moved documents leaves a `note` in the edge's record of the user.
  const userRecord = await getUsers(host.waypost).getOwnEntry()
  const hasMovedDocuments = userRecord?.note !== undefined
  if (!status?.isDownloaded || (hasMovedDocuments && !isInherited)) {
    throw notSyncedError(status?.error)
  }

  await host.storage.commit(new Map([[markKey, MARK]]))
  return catalogue
}
