// Copies the catalogues of an identity's predecessors into its own. Each device makes the copy
// once, because its version of an old catalogue may list documents that no other device knows.
//
// The *catalogue* is the private document that lists all of the user's other documents. A
// *predecessor* is an identity that the user has replaced, as when its key was stolen.

import * as Y from 'yjs'
import { CATALOGUE_SALT, documentId } from '../../protocol/documents/crypto/document-id.ts'
import type { FeatureHost } from '../core/index.ts'
import { getReplacement, type Identity } from '../core/internals.ts'
import {
  getItems,
  getShareDetails,
  isInherited,
  isOpenedByName,
  markInherited,
} from './catalogue-items.ts'
import { deriveMemberKeys } from './document-access.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import { NO_SCHEMA } from './replica-options.ts'
import { MARK, SUCCESSOR_MARKS } from './storage-keys.ts'

/**
 * Makes the predecessors' documents available on this device. Call this only while the catalogue is
 * synced, so that it cannot overwrite what other devices have recorded.
 */
export async function inherit(documents: OpenDocuments, catalogue: Replica): Promise<void> {
  // The catalogue may already contain a copy that another of the user's devices has made.
  if (isInherited(catalogue.doc)) {
    await enableNameLookup(documents.host)
  }

  await copyPredecessorCatalogues(documents, catalogue)
}

/**
 * A document's id is normally derived from the identity and its name, but an inherited one keeps
 * its old id. This mark makes `openPrivateDocument()` look names up in the catalogue, even on a
 * device that has never had a predecessor's keys.
 */
async function enableNameLookup({ storage, self }: FeatureHost): Promise<void> {
  const markKey = SUCCESSOR_MARKS.isSuccessor + self.id
  if (!(await storage.get(markKey))) {
    await storage.commit(new Map([[markKey, MARK]]))
  }
}

async function copyPredecessorCatalogues(
  documents: OpenDocuments,
  catalogue: Replica,
): Promise<void> {
  const { host } = documents
  const predecessors = getReplacement(host).former
  const markKey = SUCCESSOR_MARKS.hasInherited + host.self.id
  if (predecessors.length === 0 || (await host.storage.get(markKey))) {
    return
  }

  for (const predecessor of predecessors) {
    copyCatalogue(await loadPredecessorCatalogue(documents, predecessor), catalogue.doc)
  }

  markInherited(catalogue.doc)
  await catalogue.storedCopy.commit()

  // If the result could not be stored, the next call copies again.
  if (catalogue.storedCopy.isStored) {
    await host.storage.commit(new Map([[markKey, MARK]]))
  }
}

/** Reads what this device has stored of a predecessor's catalogue. */
async function loadPredecessorCatalogue(
  documents: OpenDocuments,
  predecessor: Identity,
): Promise<Y.Doc> {
  const { host } = documents
  const id = await documentId(host.suite.hash, predecessor.bytes, CATALOGUE_SALT)
  const access = { id, self: await deriveMemberKeys(host, id, predecessor) }

  // Loading fills the Y.Doc, which keeps its content when the replica closes.
  const doc = new Y.Doc()
  const replica = await documents.load(access, { doc, schema: NO_SCHEMA })
  await replica.close()

  return doc
}

/** Adds the old catalogue's items to the current one, whose own fields take precedence. */
function copyCatalogue(old: Y.Doc, current: Y.Doc): void {
  const items = getItems(current)
  const shareDetails = getShareDetails(current)
  const usedNames = new Set([...items.values()].filter(isOpenedByName).map(({ name }) => name))

  for (const [id, details] of getShareDetails(old)) {
    if (!shareDetails.has(id)) {
      shareDetails.set(id, details)
    }
  }

  for (const [id, oldItem] of getItems(old)) {
    // A document that already has a name in the current catalogue stays as it is.
    const currentItem = items.get(id)
    if (currentItem?.name !== undefined) {
      continue
    }

    const { name, ...withoutName } = oldItem
    const isNameTaken = name !== undefined && isOpenedByName(oldItem) && usedNames.has(name)
    if (isNameTaken) {
      // The name already opens another document, so this one can be opened only by its URL. We keep
      // its name in the share details, where it is only displayed.
      shareDetails.set(id, { name })
      items.set(id, { ...withoutName, ...currentItem })
    } else {
      items.set(id, { ...oldItem, ...currentItem })
    }
  }
}
