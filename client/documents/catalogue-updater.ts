// Keeps an open document's item up to date in the *catalogue*, the user's list of documents.

import type { DocumentAccess } from './access-types.ts'
import type { DocumentSettings } from './arguments.ts'
import type { DocumentOrigin } from './catalogue-items.ts'
import type { OpenDocuments } from './open-documents.ts'
import { ACCESS_PROBLEMS } from './problems.ts'
import type { Replica } from './replica.ts'

/**
 * Returns the function that updates the document's item in the catalogue. It runs when the
 * document has opened, and again when it has closed, because its size may have changed.
 */
export function createCatalogueUpdater(
  documents: OpenDocuments,
  { access, origin }: { readonly access: DocumentAccess; readonly origin: DocumentOrigin },
  { schema, listed }: DocumentSettings,
  { membership, logSync, storedCopy }: Replica,
): () => void {
  const opening = { schema, openedAtMs: Date.now(), ...origin }

  return () => {
    const lacksAccess = membership.role === undefined || ACCESS_PROBLEMS.includes(logSync.problem)
    if (lacksAccess) {
      return
    }

    // `notes` collects the changes that are to be written to the catalogue.
    documents.notes.add(access, {
      ...opening,
      bytes: storedCopy.rows.reduce((sum, { update }) => sum + update.length, 0),
      isUnlisted: !listed,
      isRemoved: false,
      isDeleted: false,
      isUnopened: false,
    })
  }
}
