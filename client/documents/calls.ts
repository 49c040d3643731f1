// Implements the public functions of `waypost/documents`. index.ts documents them, and loads this
// file on demand, because it imports the client's core and index.ts must not.
//
// A document's *access* is its id together with the keys that open it. The *catalogue* is the
// private document that lists all of the user's other documents.
//
// Most calls begin with `forgetRefusal()`. The client does not contact an edge that has refused it,
// but the user may have signed in since.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import {
  type CallOptions,
  checkOptions,
  type FeatureHost,
  getApplicationRoom,
  getFeatureHost,
  loadCode,
  type Room,
  type Waypost,
  within,
} from '../core/index.ts'
import {
  getEdges,
  getExtensions,
  getReplacement,
  hasFeature,
  isServer,
  missingFeatureError,
} from '../core/internals.ts'
import type { DocumentMover } from '../users/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type {
  DocumentOptions,
  ListedDocument,
  ListListener,
  ListOptions,
  SharedDocument,
} from './api.ts'
import { checkSettings, type DocumentTarget, parseTarget, toPasswordScope } from './arguments.ts'
import { syncInBackground } from './background-sync.ts'
import {
  deriveMemberAccess,
  derivePasswordAccess,
  derivePasswordSeed,
  derivePrivateAccess,
} from './document-access.ts'
import { parseUrl } from './document-url.ts'
import type { MailHistory, MailHistoryOptions } from './history/api.ts'
import { OpenDocuments } from './open-documents.ts'
import { type FoundDocument, openFound } from './opening.ts'
import { saveShortcut } from './shortcuts.ts'
import { FOLDERS, MARK, SUCCESSOR_MARKS } from './storage-keys.ts'

/** How long `listDocuments` waits for catalogue updates from the identity's other devices. */
const LIST_WAIT_MS = 3_000

const loadList = () => loadCode(() => import('./document-list.ts'))
const loadReplacement = () => loadCode(() => import('./replacement.ts'))

export async function openDocument(
  waypost: Waypost,
  document: unknown,
  options: DocumentOptions,
  room?: Room,
): Promise<SharedDocument> {
  const target = parseTarget(document)
  const settings = checkSettings(options, target.url)
  const { password } = settings
  const host = getFeatureHost(waypost, 'documents')
  getEdges(host).forgetRefusal()

  // We store which document id these arguments have led to (shortcuts.ts). The next page load can
  // then show the document before its client has started.
  const lookup = findAccess(host, target, password).then((found) => {
    if (host.self.isPersistent && !isServer()) {
      const owner = { storage: host.storage, suite: host.suite, identityId: host.self.id }
      const seed = password === undefined ? undefined : found.origin.seed
      saveShortcut(owner, { ...target, seed }, toBase64url(found.access.id)).catch(
        host.report.failure("storing a document's shortcut"),
      )
    }

    return found
  })

  return openFound(host, lookup, settings, room)
}

export function openJoinedRoom(room: Room, options: DocumentOptions): Promise<SharedDocument> {
  if (typeof options !== 'object' || 'password' in options) {
    throw new TypeError(
      'openDocument: a room has one document, which takes no name. Pass its password to `join()`',
    )
  }

  // A closed room has forgotten its password, so we would open another document.
  const { waypost, name, password } = getApplicationRoom(room, 'openDocument')
  if (room.state === 'closed') {
    throw new WaypostError('closed', `the room '${name}' is closed`)
  }

  const roomOptions = password === undefined ? options : { ...options, password }
  return openDocument(waypost, { room: name }, roomOptions, room)
}

/**
 * Derives the id and the keys of the document that the application has named: a room's document,
 * one with a password, one named by its URL, or else one of the user's own.
 */
async function findAccess(
  host: FeatureHost,
  target: DocumentTarget,
  password: string | undefined,
): Promise<FoundDocument> {
  const { name = '', url, room } = target
  const documents = OpenDocuments.of(host)

  // This device may still be erasing its copy of a deleted document, which could be this one.
  await documents.erasures.finished()

  // A password yields a seed for the keys. A plain URL has no secret, but this device may have
  // stored the seed when it opened that document by its password.
  let seed: Uint8Array | undefined
  if (password !== undefined) {
    seed = await derivePasswordSeed(host, toPasswordScope(target), password)
  } else if (url !== undefined && url.seed === undefined) {
    seed = await host.storage.get(FOLDERS.seed + toBase64url(url.id))
  }

  // The catalogue records how the user has found the document, which is called its *origin*.
  const origin = url ? { invitedTo: url.name ?? '' } : { name }
  if (room !== undefined) {
    const { roomAccess } = await loadCode(() => import('./room-document.ts'))
    const access = await roomAccess(documents, { name: room, password }, { id: url?.id, seed })
    return { access, origin: seed ? { room, seed } : { room } }
  }

  if (seed !== undefined) {
    return { access: await derivePasswordAccess(host, seed), origin: { ...origin, seed } }
  }

  if (url !== undefined) {
    return { access: await deriveMemberAccess(host, url), origin }
  }

  // `creation` lets a device create the document when its name is first opened. If this device has
  // erased the document after a deletion, we leave `creation` out. Opening then waits for the edge,
  // which knows whether the document has been undeleted.
  const { creation, ...access } = await ownAccess(documents, name)
  if (await documents.erasures.hasErased(toBase64url(access.id))) {
    return { access, origin, wasDeleted: true }
  }

  return { access: creation ? { ...access, creation } : access, origin }
}

/**
 * Returns the access to the user's private document of this name. Its id is normally derived from
 * the identity and the name. But if the user has replaced an earlier identity, a document that was
 * inherited under this name keeps its old id, which has to be looked up in the catalogue.
 */
async function ownAccess(documents: OpenDocuments, name: string): Promise<DocumentAccess> {
  const { host } = documents

  // Only an identity that has replaced another can have inherited names. We know that if this
  // device has the former keys, if the edge has told us, or if we have stored a mark earlier.
  const isKnownSuccessor =
    getReplacement(host).former.length > 0 || getExtensions(host).hasPredecessor?.()
  const [derived, isSuccessor] = await Promise.all([
    derivePrivateAccess(host, `name ${name}`),
    isKnownSuccessor || host.storage.get(SUCCESSOR_MARKS.isSuccessor + host.self.id),
  ])

  if (!isSuccessor) {
    return derived
  }

  const { findInheritedAccess } = await loadCode(() => import('./inherited-names.ts'))
  return findInheritedAccess(documents, name, derived)
}

export async function listDocuments(
  waypost: Waypost,
  options: ListOptions,
): Promise<ListedDocument[]> {
  checkOptions('listDocuments', options, ['deleted', 'timeoutMs', 'signal'])
  const host = getFeatureHost(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  getEdges(host).forgetRefusal()
  syncInBackground(documents)

  const edgeWaitMs = Math.min(LIST_WAIT_MS, (options.timeoutMs ?? DEFAULT_TIMEOUT_MS) / 2)
  return within('listDocuments', { ...options, closed: host.signal }, async () => {
    const list = await loadList()
    return list.listDocuments(documents, edgeWaitMs, options)
  })
}

export async function watchDocuments(
  waypost: Waypost,
  listener: ListListener,
  stopped: AbortSignal,
): Promise<void> {
  const host = getFeatureHost(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  getEdges(host).forgetRefusal()
  syncInBackground(documents)

  const list = await loadList()
  await list.watchDocuments(documents, AbortSignal.any([host.signal, stopped]), listener)
}

export async function dismissDocument(
  waypost: Waypost,
  url: string,
  options: CallOptions,
): Promise<void> {
  checkOptions('dismissDocument', options, ['timeoutMs', 'signal'])

  const id = parseUrl(String(url))?.id
  if (id === undefined) {
    throw new TypeError('dismissDocument: expected the `url` of a listed document')
  }

  const host = getFeatureHost(waypost, 'documents')
  await within('dismissDocument', { ...options, closed: host.signal }, async () => {
    const list = await loadList()
    await list.dismissDocument(OpenDocuments.of(host), toBase64url(id))
  })
}

export async function undeleteDocument(
  waypost: Waypost,
  nameOrUrl: string,
  options: CallOptions,
): Promise<void> {
  checkOptions('undeleteDocument', options, ['timeoutMs', 'signal'])

  if (typeof nameOrUrl !== 'string' || nameOrUrl === '') {
    throw new TypeError('undeleteDocument: expected a name or a URL, as a non-empty string')
  }

  const host = getFeatureHost(waypost, 'documents')
  getEdges(host).forgetRefusal()

  await within('undeleteDocument', { ...options, closed: host.signal }, async (signal) => {
    const { undelete } = await loadCode(() => import('./undelete.ts'))
    const found = await findAccess(host, parseTarget(nameOrUrl), undefined)
    await undelete(OpenDocuments.of(host), found, { ...options, signal })
  })
}

export async function openMailHistory<Content = unknown>(
  waypost: Waypost,
  name: string,
  options: MailHistoryOptions<Content>,
): Promise<MailHistory<Content>> {
  checkOptions('openMailHistory', options, ['schema', 'timeoutMs', 'signal'])

  const host = getFeatureHost(waypost, 'documents')
  if (!hasFeature(host, 'mail')) {
    throw missingFeatureError('openMailHistory', 'mail')
  }

  const { schema, ...limits } = options
  const channel = waypost.channel<unknown>(name, schema && { schema })
  const { DocumentHistory } = await loadCode(() => import('./history/document-history.ts'))
  const settings = { ...limits, listed: false }
  const document = await openDocument(waypost, `waypost/mail-history/${name}`, settings)

  host.storage
    .commit(new Map([[FOLDERS.history + document.id, MARK]]))
    .catch(host.report.failure('marking a mail history'))

  return new DocumentHistory<Content>(host, document, name, channel)
}

export const moveDocuments: DocumentMover = async (waypost, next) =>
  (await loadReplacement()).moveAll(waypost, next)
