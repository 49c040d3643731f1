// Derives a document's *access*, its id together with the keys that open it, from what the
// application has passed to `openDocument()`.
//
// The result also has the document's *origin*: how the user has found it. That is recorded in the
// user's list of documents. If the document has a password, its keys come from a *seed*, which is
// the secret that we derive from that password.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type FeatureHost, loadCode } from '../core/index.ts'
import { getExtensions, getReplacement } from '../core/internals.ts'
import type { DocumentAccess, FoundDocument } from './access-types.ts'
import type { DocumentTarget } from './arguments.ts'
import {
  deriveMemberAccess,
  derivePasswordAccess,
  derivePasswordSeed,
  derivePrivateAccess,
} from './document-access.ts'
import type { DocumentUrl } from './document-url.ts'
import { OpenDocuments } from './open-documents.ts'
import { FOLDERS, SUCCESSOR_MARKS } from './storage-keys.ts'

/** A target has a room, a URL or a name. A URL never comes with a password. */
export async function findAccess(
  host: FeatureHost,
  { name = '', url, room }: DocumentTarget,
  password?: string,
): Promise<FoundDocument> {
  // This device may still be erasing its copy of a deleted document, which could be this one.
  await OpenDocuments.of(host).erasures.finished()

  if (room !== undefined) {
    return findInRoom(host, room, { url, password })
  }

  if (url !== undefined) {
    return findByUrl(host, url)
  }

  if (password !== undefined) {
    const seed = await derivePasswordSeed(host, name, password)
    return { access: await derivePasswordAccess(host, seed), origin: { name, seed } }
  }

  return findPrivate(host, name)
}

/** A room's document is opened by the room's name, perhaps with its password, or by its URL. */
async function findInRoom(
  host: FeatureHost,
  room: string,
  { url, password }: { url: DocumentUrl | undefined; password: string | undefined },
): Promise<FoundDocument> {
  let seed: Uint8Array | undefined
  if (password !== undefined) {
    seed = await derivePasswordSeed(host, { room }, password)
  } else if (url !== undefined) {
    seed = await readStoredPasswordSeed(host, url)
  }

  const { findRoomAccess } = await loadCode(() => import('./room-document.ts'))
  const documents = OpenDocuments.of(host)
  const access = await findRoomAccess(documents, { name: room, password }, { id: url?.id, seed })

  return { access, origin: seed ? { room, seed } : { room } }
}

async function findByUrl(host: FeatureHost, url: DocumentUrl): Promise<FoundDocument> {
  // `invitedTo` is the name that the URL's author has given the document, or empty if it has none.
  const origin = { invitedTo: url.name ?? '' }

  const seed = await readStoredPasswordSeed(host, url)
  if (seed !== undefined) {
    return { access: await derivePasswordAccess(host, seed), origin: { ...origin, seed } }
  }

  return { access: await deriveMemberAccess(host, url), origin }
}

/** Resolves to the seed if this device has opened the URL's document by its password before. */
async function readStoredPasswordSeed(host: FeatureHost, url: DocumentUrl) {
  const isInvitation = url.invitationSeed !== undefined
  return isInvitation ? undefined : host.storage.get(FOLDERS.seed + toBase64url(url.id))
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
