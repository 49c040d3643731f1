// Implements the public functions of `waypost/documents`. index.ts documents them, and loads this
// file on demand, because it imports the client's core and index.ts must not.
//
// Most calls begin with `forgetRefusal()`. The client does not contact an edge that has refused it,
// but the user may have signed in since.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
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
import { getEdges, hasFeature, isServer, missingFeatureError } from '../core/internals.ts'
import type { DocumentMover } from '../users/index.ts'
import type { FoundDocument } from './access-types.ts'
import type {
  DocumentOptions,
  ListedDocument,
  ListListener,
  ListOptions,
  SharedDocument,
} from './api.ts'
import { checkSettings, type DocumentTarget, parseTarget } from './arguments.ts'
import { syncInBackground } from './background-sync.ts'
import { parseUrl } from './document-url.ts'
import { findAccess } from './find-access.ts'
import type { MailHistory, MailHistoryOptions } from './history/api.ts'
import { OpenDocuments } from './open-documents.ts'
import { openFound } from './opening.ts'
import { saveShortcut } from './shortcuts.ts'
import { FOLDERS, MARK } from './storage-keys.ts'
import type { OpenedDocument } from './sync-engine.ts'

/** How long `listDocuments` waits for changes to the list from the identity's other devices. */
const LIST_WAIT_MS = 3_000

const loadList = () => loadCode(() => import('./document-list.ts'))

/** If `joinedRoom` is passed, the document closes together with that room. */
export async function openDocument(
  waypost: Waypost,
  document: unknown,
  options: DocumentOptions,
  joinedRoom?: Room,
): Promise<SharedDocument> {
  const { handle } = await openWithEngine(waypost, document, options, joinedRoom)
  return handle
}

/** Also returns the *engine*, the parts of the client that carry out the handle's calls. */
export async function openWithEngine(
  waypost: Waypost,
  document: unknown,
  options: DocumentOptions,
  joinedRoom?: Room,
): Promise<OpenedDocument> {
  const target = parseTarget(document)
  const settings = checkSettings(options, target.url)
  const { password } = settings
  const host = getFeatureHost(waypost, 'documents')
  getEdges(host).forgetRefusal()

  const lookup = findAccess(host, target, password).then((found) => {
    rememberLookup(host, target, found, { hasPassword: password !== undefined })
    return found
  })

  return openFound(host, lookup, settings, joinedRoom)
}

/**
 * Stores which document id these arguments have led to. The next page load can then show the
 * document before its client has started.
 */
function rememberLookup(
  host: FeatureHost,
  target: DocumentTarget,
  { access, origin }: FoundDocument,
  { hasPassword }: { hasPassword: boolean },
): void {
  if (!host.self.isPersistent || isServer()) {
    return
  }

  // The password itself must not be stored, so the seed that it has yielded stands in for it.
  const seed = hasPassword ? origin.seed : undefined
  const store = { storage: host.storage, suite: host.suite, identityId: host.self.id }

  saveShortcut(store, { ...target, seed }, toBase64url(access.id)).catch(
    host.report.failure("storing a document's shortcut"),
  )
}

export function openJoinedRoom(room: Room, options: DocumentOptions): Promise<SharedDocument> {
  if (typeof options !== 'object' || 'password' in options) {
    throw new TypeError(
      'openDocument: a room has one document, which takes no name. Pass its password to `join()`',
    )
  }

  // A closed room has forgotten its password, so we would open another document.
  const { waypost, name, password } = getApplicationRoom(room, 'openDocument')
  room.signal.throwIfAborted()

  const roomOptions = password === undefined ? options : { ...options, password }
  return openDocument(waypost, { room: name }, roomOptions, room)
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
    const found = await findAccess(host, parseTarget(nameOrUrl))
    await undelete(OpenDocuments.of(host), found, { ...options, signal })
  })
}

export async function openMailHistory<Content, Input>(
  waypost: Waypost,
  name: string,
  options: MailHistoryOptions<Content>,
): Promise<MailHistory<Content, Input>> {
  checkOptions('openMailHistory', options, ['schema', 'timeoutMs', 'signal'])

  const host = getFeatureHost(waypost, 'documents')
  if (!hasFeature(host, 'mail')) {
    throw missingFeatureError('openMailHistory', 'mail')
  }

  const { schema, ...callOptions } = options
  const channel = waypost.channel<unknown>(name, schema && { schema })
  const { DocumentHistory } = await loadCode(() => import('./history/document-history.ts'))
  const settings = { ...callOptions, listed: false }
  const opened = await openWithEngine(waypost, `waypost/mail-history/${name}`, settings)

  // With this mark, `signOut()` describes unsent edits as conversations rather than as a document.
  host.storage
    .commit(new Map([[FOLDERS.history + opened.handle.id, MARK]]))
    .catch(host.report.failure('marking a mail history'))

  return new DocumentHistory<Content>(host, opened, { name, channel, schema })
}

/** Moves the user's documents to the identity that replaces the current one. */
export const moveDocuments: DocumentMover = async (waypost, next) => {
  const { moveAll } = await loadCode(() => import('./replacement.ts'))
  return moveAll(waypost, next)
}
