// Copies the catalogues of an identity's predecessors into its own. Each device does that once,
// because its copy of an old catalogue may list documents that no other device knows.

import * as Y from 'yjs'
import { CATALOGUE_SALT, documentId } from '../../protocol/documents/crypto/signatures.ts'
import { getReplacement } from '../core/internals.ts'
import { SUCCESSOR } from './device-log.ts'
import { memberOf } from './document-access.ts'
import type { CatalogueNote, OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'

/**
 * Call this only while the catalogue is synced, so that it cannot overwrite what other devices have
 * recorded.
 */
export async function inherit(documents: OpenDocuments, { doc, device }: Replica): Promise<void> {
  const { host } = documents

  // Without a user directory, this is how a new device learns that it must look names up in the
  // catalogue.
  if (
    doc.getMap('flags').has('isInherited') &&
    !(await host.storage.get(SUCCESSOR + host.self.id))
  ) {
    await host.storage.commit(new Map([[SUCCESSOR + host.self.id, Uint8Array.of(1)]]))
  }

  const doneKey = `inherited/${host.self.id}`
  if (getReplacement(host).former.length === 0 || (await host.storage.get(doneKey))) {
    return
  }

  const [items, origins] = [doc.getMap<Partial<CatalogueNote>>('documents'), doc.getMap('origins')]
  for (const identity of getReplacement(host).former) {
    const id = await documentId(host.suite.hash, identity.bytes, CATALOGUE_SALT)
    const old = await documents.load(
      { id, self: await memberOf(host, id, identity) },
      { doc: new Y.Doc(), schema: 0 },
    )
    await old.close()

    const names = new Set([...items.values()].filter(isOwn).map(({ name }) => name))
    for (const [key, origin] of old.doc.getMap('origins')) {
      if (!origins.has(key)) {
        origins.set(key, origin)
      }
    }

    for (const [key, item] of old.doc.getMap<CatalogueNote>('documents')) {
      if (items.get(key)?.name !== undefined) {
        continue
      }

      // If the name already leads to another document, this one is still listed under it, but opens
      // only by its URL.
      const { name, ...nameless } = item
      const isTaken = isOwn(item) && names.has(name)
      if (isTaken) {
        origins.set(key, { name })
      }

      items.set(key, { ...(isTaken ? nameless : item), ...items.get(key) })
    }
  }

  doc.getMap('flags').set('isInherited', true)
  await device.commit()

  if (device.isStored) {
    await host.storage.commit(new Map([[doneKey, Uint8Array.of(1)]]))
  }
}

/** True for a document that the user opens by its name alone. */
export function isOwn({ name, seed, room, sharedBy, isRemoved }: Partial<CatalogueNote>): boolean {
  const isShared = seed !== undefined || room !== undefined || sharedBy !== undefined
  return name !== undefined && !isShared && !isRemoved
}
