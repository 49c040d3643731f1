// Finds the document that the application means by a name, a URL or a room.

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { type FeatureHost, getExtensions, getReplacement, loadCode } from '../../host/index.ts'
import {
  type DocumentAccess,
  deriveMemberAccess,
  derivePrivateAccess,
  type FoundDocument,
  findRoom,
  hasErased,
} from './vault/access.ts'
import type { DocumentTarget } from './vault/document-url.ts'
import { FOLDERS } from './vault/storage-keys.ts'

/** Only a room without a password, or an inherited name, may need the edge. */
export async function findAccess(
  host: FeatureHost,
  target: DocumentTarget,
): Promise<FoundDocument> {
  const { name = '', url, room } = target

  if (url !== undefined) {
    return { access: await deriveMemberAccess(host, url), origin: { invitedTo: url.name ?? '' } }
  }

  if (room !== undefined) {
    return findRoom(host, target)
  }

  // Opening the name of a document that this device has erased must not create it again. Without
  // `creation`, the edge tells us whether it is still deleted.
  const access = await findNamedAccess(host, name)
  const { creation: _, ...withoutCreation } = access
  const wasDeleted = await hasErased(host, toBase64url(access.id))

  return { access: wasDeleted ? withoutCreation : access, origin: { name }, wasDeleted }
}

/** A document that this identity has inherited from an earlier one keeps its old id. */
async function findNamedAccess(host: FeatureHost, name: string): Promise<DocumentAccess> {
  const [derived, successorMark] = await Promise.all([
    derivePrivateAccess(host, `name ${name}`),
    host.storage.get(FOLDERS.successor + host.self.id),
  ])

  // We may know of a predecessor from its keys, from the edge, or from an earlier visit.
  const hasOldKeys = getReplacement(host).former.length > 0
  if (!hasOldKeys && !getExtensions(host).hasPredecessor?.() && successorMark === undefined) {
    return derived
  }

  const { findInheritedAccess } = await loadCode(() => import('./list/inheritance.ts'))
  return findInheritedAccess(host, name, derived)
}
