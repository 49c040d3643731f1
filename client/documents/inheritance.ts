// Copies the catalogues of an identity's predecessors into its own. catalogue.ts calls this when it
// reads a synced catalogue. Each device makes the copy once, because its version of an old
// catalogue may list documents that no other device knows.
//
// The *catalogue* is the private document that lists all of the user's other documents. A
// *predecessor* is an identity that the user has replaced, for example after a theft. The map
// `documents` has an item for each document, and `origins` says who has shared it under which name.

import * as Y from 'yjs'
import { CATALOGUE_SALT, documentId } from '../../protocol/documents/crypto/signatures.ts'
import { getReplacement } from '../core/internals.ts'
import type { CatalogueNote } from './catalogue-notes.ts'
import { deriveMemberKeys } from './document-access.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import { MARK, SUCCESSOR_MARKS } from './storage-keys.ts'

/**
 * Call this only while the catalogue is synced, so that it cannot overwrite what other devices have
 * recorded.
 */
export async function inherit(
  documents: OpenDocuments,
  { doc, storedCopy }: Replica,
): Promise<void> {
  const { host } = documents

  // A document's id is normally derived from the identity and the document's name. An inherited
  // document keeps its old id, so its name has to be looked up in the catalogue instead. If the
  // catalogue says that it has inherited, we store a mark on this device that turns the lookup on.
  const successorKey = SUCCESSOR_MARKS.isSuccessor + host.self.id
  const isInherited = doc.getMap('flags').has('isInherited')
  if (isInherited && !(await host.storage.get(successorKey))) {
    await host.storage.commit(new Map([[successorKey, MARK]]))
  }

  const doneKey = SUCCESSOR_MARKS.hasInherited + host.self.id
  const hasFormerKeys = getReplacement(host).former.length > 0
  if (!hasFormerKeys || (await host.storage.get(doneKey))) {
    return
  }

  // Open each old catalogue with the keys of its identity, and copy it.
  for (const identity of getReplacement(host).former) {
    const id = await documentId(host.suite.hash, identity.bytes, CATALOGUE_SALT)
    const self = await deriveMemberKeys(host, id, identity)
    const oldReplica = await documents.load({ id, self }, { doc: new Y.Doc(), schema: 0 })
    await oldReplica.close()

    copyCatalogue(oldReplica.doc, doc)
  }

  doc.getMap('flags').set('isInherited', true)
  await storedCopy.commit()

  // If the copy could not be stored, the next read of the catalogue makes it again.
  if (storedCopy.isStored) {
    await host.storage.commit(new Map([[doneKey, MARK]]))
  }
}

/** Adds what the new catalogue lacks, and overwrites nothing. */
function copyCatalogue(old: Y.Doc, current: Y.Doc): void {
  const items = current.getMap<Partial<CatalogueNote>>('documents')
  const origins = current.getMap('origins')
  const usedNames = new Set([...items.values()].filter(isOpenedByName).map(({ name }) => name))

  for (const [id, origin] of old.getMap('origins')) {
    if (!origins.has(id)) {
      origins.set(id, origin)
    }
  }

  for (const [id, item] of old.getMap<CatalogueNote>('documents')) {
    const isAlreadyNamed = items.get(id)?.name !== undefined
    if (isAlreadyNamed) {
      continue
    }

    // If the name already leads to another document, this one is still listed under it, but opens
    // only by its URL.
    const { name, ...nameless } = item
    const isNameTaken = isOpenedByName(item) && usedNames.has(name)
    if (isNameTaken) {
      origins.set(id, { name })
    }

    const inherited = isNameTaken ? nameless : item
    items.set(id, { ...inherited, ...items.get(id) })
  }
}

/** True for a document that the user opens by its name alone. */
export function isOpenedByName({
  name,
  seed,
  room,
  sharedBy,
  isRemoved,
}: Partial<CatalogueNote>): boolean {
  // Only a password-protected document has a `seed`.
  const isShared = seed !== undefined || room !== undefined || sharedBy !== undefined
  return name !== undefined && !isShared && !isRemoved
}
