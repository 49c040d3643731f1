// Derives a document's *access*, its id together with the keys that open it, from what the
// application has passed to `openDocument()`.
//
// The result also has the document's *origin*: how the user has found it. That is recorded in the
// user's list of documents. If a room has a password, its document's keys come from a *seed*, which
// is the secret that we derive from that password.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type FeatureHost, loadCode } from '../core/index.ts'
import { getExtensions, getReplacement } from '../core/internals.ts'
import type { DocumentAccess, FoundDocument } from './access-types.ts'
import type { DocumentTarget } from './arguments.ts'
import { deriveMemberAccess, derivePasswordSeed, derivePrivateAccess } from './document-access.ts'
import { OpenDocuments } from './open-documents.ts'
import { SUCCESSOR_MARKS } from './storage-keys.ts'

/** A target has a room, a URL or a name. Only a room can have a password. */
export async function findAccess(
  host: FeatureHost,
  { name = '', url, room, password }: DocumentTarget,
): Promise<FoundDocument> {
  const documents = OpenDocuments.of(host)

  // This device may still be erasing its copy of a deleted document, which could be this one.
  await documents.erasures.finished()

  if (url !== undefined) {
    // `invitedTo` is the name that the URL's author has given the document, or empty if it has
    // none.
    return { access: await deriveMemberAccess(host, url), origin: { invitedTo: url.name ?? '' } }
  }

  if (room === undefined) {
    return findPrivate(host, name)
  }

  const seed =
    password === undefined ? undefined : await derivePasswordSeed(host, { room, password })
  const { findRoomAccess } = await loadCode(() => import('./room-document.ts'))
  const access = await findRoomAccess(documents, { name: room, password }, seed)

  return { access, origin: seed ? { room, seed } : { room } }
}

/** Finds the user's own document of this name. */
async function findPrivate(host: FeatureHost, name: string): Promise<FoundDocument> {
  const access = await findPrivateAccess(host, name)
  const origin = { name }

  // If this device has erased the document after a deletion, opening its name must not create it
  // again. So we leave out `creation`, and the edge tells us whether the document is still deleted.
  if (await OpenDocuments.of(host).erasures.hasErased(toBase64url(access.id))) {
    const { creation: _creation, ...withoutCreation } = access
    return { access: withoutCreation, origin, wasDeleted: true }
  }

  return { access, origin }
}

/**
 * The id is normally derived from the identity and the name. But if this identity has replaced an
 * earlier one, a document that it has inherited keeps its old id, which has to be looked up.
 */
async function findPrivateAccess(host: FeatureHost, name: string): Promise<DocumentAccess> {
  const [derived, mayHaveInherited] = await Promise.all([
    derivePrivateAccess(host, `name ${name}`),
    hasReplacedIdentity(host),
  ])

  if (!mayHaveInherited) {
    return derived
  }

  const { findInheritedAccess } = await loadCode(() => import('./inherited-names.ts'))
  return findInheritedAccess(OpenDocuments.of(host), name, derived)
}

/** We may know this from the old identity's keys, from the edge, or from an earlier visit. */
async function hasReplacedIdentity(host: FeatureHost): Promise<boolean> {
  const hasOldKeys = getReplacement(host).former.length > 0
  const isReportedByEdge = getExtensions(host).hasPredecessor?.()
  if (hasOldKeys || isReportedByEdge) {
    return true
  }

  const markFromEarlierVisit = await host.storage.get(SUCCESSOR_MARKS.isSuccessor + host.self.id)
  return markFromEarlierVisit !== undefined
}
