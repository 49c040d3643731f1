// What an identity inherits from its predecessors, which are the identities that the user has
// replaced. Each device copies their catalogues into the new one once, because its version of an
// old catalogue may list documents that no other device knows.
//
// A document's id is derived from its name and from the identity that created it, so the new
// identity must look up the ids of the inherited documents in the catalogue.

import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import {
  CATALOGUE_SALT,
  documentId,
} from '../../../../protocol/features/documents/crypto/document-id.ts'
import { type FeatureHost, getReplacement, type Identity } from '../../../host/index.ts'
import { getUsers } from '../../users/index.ts'
import { Replica } from '../replica.ts'
import { type DocumentAccess, deriveMemberAccess, deriveMemberKeys } from '../vault/access.ts'
import { parseId } from '../vault/document-url.ts'
import { getOpenVaults, type OpenVaults } from '../vault/open-vaults.ts'
import { FOLDERS, MARK } from '../vault/storage-keys.ts'
import type { Doc } from '../yjs.ts'
import {
  type CatalogueContents,
  getItems,
  getShareDetails,
  isInherited,
  isOpenedByName,
  markInherited,
  notSyncedError,
  readStoredCatalogue,
  syncCatalogue,
} from './catalogue.ts'

/** Followed by a peer id. Marks that this device has copied its version of the old catalogues. */
const HAS_INHERITED = 'inherited/'

/** Followed by a peer id. Marks that this device has received the inherited names from the edge. */
const HAS_SYNCED_NAMES = 'names/'

/** How long a device's first `openPrivateDocument` waits for the inherited names. */
const NAMES_WAIT_MS = 10_000

/**
 * Makes the predecessors' documents available on this device. Call this only while the catalogue is
 * synced, so that it cannot overwrite what other devices have recorded.
 */
export async function inherit(vaults: OpenVaults, catalogue: Replica): Promise<void> {
  const { host } = vaults

  // The catalogue may already contain a copy that another of the user's devices has made. This mark
  // makes `openPrivateDocument()` look names up, even if we have never had a predecessor's keys.
  const successorKey = FOLDERS.successor + host.self.id
  if (isInherited(catalogue.doc) && !(await host.storage.get(successorKey))) {
    await host.storage.commit(new Map([[successorKey, MARK]]))
  }

  const predecessors = getReplacement(host).former
  const markKey = HAS_INHERITED + host.self.id
  if (predecessors.length === 0 || (await host.storage.get(markKey))) {
    return
  }

  for (const predecessor of predecessors) {
    copyCatalogue(await loadPredecessorCatalogue(vaults, predecessor), catalogue.doc)
  }

  markInherited(catalogue.doc)
  await catalogue.vault.local.commit()

  // If the result could not be stored, the next call copies again.
  if (catalogue.vault.local.isStored) {
    await host.storage.commit(new Map([[markKey, MARK]]))
  }
}

/** Reads what this device has stored of a predecessor's catalogue. */
async function loadPredecessorCatalogue(vaults: OpenVaults, predecessor: Identity): Promise<Doc> {
  const { host } = vaults
  const id = await documentId(host.suite.hash, predecessor.bytes, CATALOGUE_SALT)
  const access = { id, self: await deriveMemberKeys(host, id, predecessor) }

  // Loading fills the Y.Doc, which keeps its content when the replica closes.
  const replica = await Replica.load(vaults, access)
  await replica.vault.close()

  return replica.doc
}

/** Adds the old catalogue's items to the current one, whose own fields take precedence. */
function copyCatalogue(old: Doc, current: Doc): void {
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

/**
 * Resolves to the document that an earlier identity had by this name. If there is none, it resolves
 * to `derived`, the document that the name stands for under the current identity.
 */
export async function findInheritedAccess(
  host: FeatureHost,
  name: string,
  derived: DocumentAccess,
): Promise<DocumentAccess> {
  const { namesById } = await readInheritedCatalogue(getOpenVaults(host.waypost))

  // If several inherited documents have this name, every device chooses the same one.
  const [inheritedId] = [...namesById.keys()]
    .filter((id) => namesById.get(id) === name && id !== toBase64url(derived.id))
    .sort()
  if (inheritedId === undefined) {
    return derived
  }

  return deriveMemberAccess(host, { id: parseId(inheritedId) })
}

/**
 * Until this device has synced the inherited names once, we fail rather than guess. Otherwise a
 * name could open an empty document in place of the real one.
 */
async function readInheritedCatalogue(vaults: OpenVaults): Promise<CatalogueContents> {
  const { host } = vaults
  const markKey = HAS_SYNCED_NAMES + host.self.id
  if ((await host.storage.get(markKey)) !== undefined) {
    return readStoredCatalogue(vaults)
  }

  const catalogue = await syncCatalogue(vaults, NAMES_WAIT_MS)
  const { status, isInherited } = catalogue

  // A replacement that has moved documents leaves a `note` in the edge's record of the user.
  const userRecord = await getUsers(host.waypost).getOwnEntry()
  const hasMovedDocuments = userRecord?.note !== undefined
  if (!status.isSynced || (hasMovedDocuments && !isInherited)) {
    throw notSyncedError(status.error)
  }

  await host.storage.commit(new Map([[markKey, MARK]]))
  return catalogue
}
