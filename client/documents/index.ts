// `waypost/documents`: local-first Yjs documents that sync through an encrypted log at the edge.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { isReservedName, isRoomName } from '../../protocol/core/base/names.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import {
  accessOf,
  type CallOptions,
  checkOptions,
  type FeatureHost,
  hostOf,
  loadCode,
  type Room,
  type Waypost,
  within,
} from '../core/index.ts'
import type { DocumentMover } from '../users/index.ts'
import type {
  DocumentOptions,
  ListedDocument,
  ListListener,
  ListOptions,
  SharedDocument,
} from './api.ts'
import { syncInBackground } from './background-sync.ts'
import { FOLDERS, SUCCESSOR } from './device-log.ts'
import {
  type DocumentUrl,
  parseUrl,
  privateAccess,
  seedOfPassword,
  sharedAccess,
  urlAccess,
} from './document-access.ts'
import type { MailHistory, MailHistoryOptions } from './mail-history.ts'
import type { DocumentAccess } from './membership.ts'
import { OpenDocuments } from './open-documents.ts'
import { checkSettings, type FoundDocument, openFound } from './opening.ts'

export type {
  DocumentEvents,
  DocumentMembers,
  DocumentOptions,
  DocumentVersion,
  FieldsOptions,
  ListedDocument,
  ListListener,
  ListOptions,
  Member,
  Role,
  SharedDocument,
  SharedFields,
} from './api.ts'
export { fields } from './fields.ts'
export type {
  HistoryMessage,
  MailHistory,
  MailHistoryEvents,
  MailHistoryOptions,
} from './mail-history.ts'

/** How long `listDocuments` waits for catalogue updates from the identity's other devices. */
const LIST_WAIT_MS = 3_000

/**
 * Opens a document, and resolves with the content stored on this device. The call waits for the
 * edge only the first time that you open a URL, or a room's document without a password.
 *
 * The document reconnects automatically. If the edge or your `token()` refuses the user, the handle
 * closes and `error` says why. Handles on the same document share one Y.Doc.
 *
 * @throws {WaypostError} `timeout` after `timeoutMs`, `not-allowed` if the URL does not grant
 * access to this identity, `invalid-url` if it is incomplete, or `deleted`.
 * @example
 * const notes = await openDocument(waypost, 'notes')
 * notes.doc.getText('body').insert(0, 'Works offline.')
 */
export function openDocument(
  waypost: Waypost,
  document: string | { readonly room: string },
  options?: DocumentOptions,
): Promise<SharedDocument>
/**
 * Opens a room's document, which belongs to everyone who may enter the room. Its key comes from the
 * room's password if there is one. Otherwise your server supplies it, and the user's token decides
 * the role. The document stays open when you leave the room.
 *
 * Joining needs the edge. To open this device's copy offline, name the room instead:
 * `openDocument(waypost, { room: 'acme/board' })`.
 *
 * @throws {WaypostError} `not-allowed` if the room has neither a password nor tokens.
 * @example
 * const board = await openDocument(await waypost.join('acme/board'))
 * board.doc.getArray('cards').push(['Ship it'])
 */
export function openDocument(
  room: Pick<Room, 'name' | 'state'>,
  options?: Omit<DocumentOptions, 'password'>,
): Promise<SharedDocument>
export async function openDocument(
  source: Waypost | Pick<Room, 'name' | 'state'>,
  documentOrOptions?: string | { readonly room: string } | DocumentOptions,
  options: DocumentOptions = {},
): Promise<SharedDocument> {
  if (isRoom(source)) {
    return openJoinedRoom(source, (documentOrOptions ?? {}) as DocumentOptions)
  }

  const target = targetOf(documentOrOptions)
  const settings = checkSettings(options, target.url)
  const host = hostOf(source, 'documents')
  host.edges.forgetRefusal()
  return openFound(host, findAccess(host, target, settings.password), settings)
}

function isRoom(source: Waypost | Pick<Room, 'name' | 'state'>): source is Room {
  return typeof (source as Room | undefined)?.state === 'string'
}

function openJoinedRoom(room: Room, options: DocumentOptions): Promise<SharedDocument> {
  if (typeof options !== 'object' || 'password' in options) {
    throw new TypeError(
      'openDocument: a room has one document, which takes no name. Pass its password to `join()`',
    )
  }

  // A closed room has forgotten its password, so we would open another document.
  const { waypost, name, password } = accessOf(room, 'openDocument')
  if (room.state === 'closed') {
    throw new WaypostError('closed', `the room '${name}' is closed`)
  }

  const withPassword = password === undefined ? options : { ...options, password }
  return openDocument(waypost, { room: name }, withPassword)
}

/** What the application has asked to open. The URL of a room's document has a `room` too. */
interface Target {
  readonly name?: string
  readonly url?: DocumentUrl
  readonly room?: string | undefined
}

function targetOf(document: unknown): Target {
  if (typeof document === 'string' && document !== '') {
    const url = parseUrl(document)
    return url === undefined ? { name: document } : { url, room: url.room }
  }

  const room = (document as Target | undefined)?.room
  if (typeof room !== 'string' || !isRoomName(room) || isReservedName(room)) {
    throw new TypeError(
      "openDocument: expected a name or a URL, as a non-empty string, or { room } with a room's name",
    )
  }
  return { room }
}

async function findAccess(
  host: FeatureHost,
  { name = '', url, room }: Target,
  password: string | undefined,
): Promise<FoundDocument> {
  const documents = OpenDocuments.of(host)
  await documents.erased

  let seed: Uint8Array | undefined
  if (password !== undefined) {
    seed = await seedOfPassword(host, room === undefined ? name : { room }, password)
  } else if (url !== undefined && url.seed === undefined) {
    seed = await host.storage.get(FOLDERS.seed + toBase64url(url.id))
  }

  const origin = url ? { invitedTo: url.name ?? '' } : { name }
  if (room !== undefined) {
    const { roomAccess } = await loadCode(() => import('./room-document.ts'))
    const access = await roomAccess(documents, { name: room, password }, { id: url?.id, seed })
    return { access, origin: { room, ...(seed && { seed }) } }
  }
  if (seed !== undefined) {
    return { access: await sharedAccess(host, seed), origin: { ...origin, seed } }
  }
  if (url !== undefined) {
    return { access: await urlAccess(host, url), origin }
  }

  // A name would create its document again, so we ask the edge whether it has been undeleted.
  const { creation, ...access } = await ownAccess(documents, name)
  const id = toBase64url(access.id)
  if ((await host.storage.get(FOLDERS.deleted + id)) && !(await documents.hasCopy(id))) {
    return { access, origin, wasDeleted: true }
  }
  return { access: { ...access, ...(creation && { creation }) }, origin }
}

async function ownAccess(documents: OpenDocuments, name: string): Promise<DocumentAccess> {
  const { host } = documents
  const [own, isSuccessor] = await Promise.all([
    privateAccess(host, `name ${name}`),
    host.client.hasPredecessor() || host.storage.get(SUCCESSOR + host.self.id),
  ])

  if (!isSuccessor) {
    return own
  }

  const { inheritedAccess } = await loadCode(() => import('./replacement.ts'))
  return inheritedAccess(documents, name, own)
}

/**
 * Lists the user's documents. Those that others have shared and that are still unopened come first,
 * followed by those that this identity has opened on any device, most recent first.
 *
 * The call waits for the edge for up to three seconds (or half of `timeoutMs`, if that is less),
 * and then returns the list that is stored on this device.
 *
 * @example
 * for (const { name, url } of await listDocuments(waypost)) console.log(name ?? url)
 */
export async function listDocuments(
  waypost: Waypost,
  options: ListOptions = {},
): Promise<ListedDocument[]> {
  checkOptions('listDocuments', options, ['deleted', 'timeoutMs', 'signal'])
  const host = hostOf(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  host.edges.forgetRefusal()
  syncInBackground(documents)
  const edgeWaitMs = Math.min(LIST_WAIT_MS, (options.timeoutMs ?? DEFAULT_TIMEOUT_MS) / 2)
  return within('listDocuments', { ...options, closed: host.signal }, async () =>
    (await loadCode(() => import('./catalogue.ts'))).listCatalogue(documents, edgeWaitMs, options),
  )
}

/**
 * Watches the user's list of documents, and returns a function that stops watching. The listener
 * gets the list that is stored on this device, and is called again whenever it changes, for example
 * because another user has shared a document.
 *
 * If the edge refuses this client, the listener gets the error, and you must watch again once the
 * user has signed in.
 *
 * @example
 * const stop = watchDocuments(waypost, (documents) =>
 *   console.log(documents.map(({ name }) => name)),
 * )
 */
export function watchDocuments(waypost: Waypost, listener: ListListener): () => void {
  if (typeof listener !== 'function')
    throw new TypeError('watchDocuments: the listener must be a function')
  const host = hostOf(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  const stopped = new AbortController()
  const signal = AbortSignal.any([host.signal, stopped.signal])
  host.edges.forgetRefusal()
  syncInBackground(documents)
  loadCode(() => import('./catalogue.ts'))
    .then((code) => code.watchCatalogue(documents, signal, listener))
    .catch((error) => stopped.signal.aborted || listener([], error))
  return () => stopped.abort()
}

/**
 * Removes an unopened shared document from the user's list, on all devices. The user stays a
 * member, and can still open its URL.
 *
 * @throws {WaypostError} `not-found` if the document would stay listed, because it has been opened
 * or has moved to a new identity.
 * @example
 * for (const { url, sharedBy } of await listDocuments(waypost))
 *   if (sharedBy === 'spammer') await dismissDocument(waypost, url)
 */
export async function dismissDocument(
  waypost: Waypost,
  url: string,
  options: CallOptions = {},
): Promise<void> {
  checkOptions('dismissDocument', options, ['timeoutMs', 'signal'])
  const id = parseUrl(String(url))?.id
  if (id === undefined)
    throw new TypeError('dismissDocument: expected the `url` of a listed document')
  const host = hostOf(waypost, 'documents')
  await within('dismissDocument', { ...options, closed: host.signal }, async () =>
    (await loadCode(() => import('./catalogue.ts'))).dismissShare(
      OpenDocuments.of(host),
      toBase64url(id),
    ),
  )
}

/**
 * Undoes the deletion of a document, with its content and its members. An admin can do this for a
 * week. Members who are logged-in users find it in their lists again, and others reopen its URL.
 *
 * @throws {WaypostError} `deleted` if the week is over, or `not-allowed` unless this client is an
 * admin. After any other error, repeat the call, because some members may not have been told.
 * @example
 * for (const { url } of await listDocuments(waypost, { deleted: true }))
 *   await undeleteDocument(waypost, url)
 */
export async function undeleteDocument(
  waypost: Waypost,
  nameOrUrl: string,
  options: CallOptions = {},
): Promise<void> {
  checkOptions('undeleteDocument', options, ['timeoutMs', 'signal'])
  if (typeof nameOrUrl !== 'string' || nameOrUrl === '') {
    throw new TypeError('undeleteDocument: expected a name or a URL, as a non-empty string')
  }

  const host = hostOf(waypost, 'documents')
  host.edges.forgetRefusal()

  await within('undeleteDocument', { ...options, closed: host.signal }, async (signal) => {
    const { undelete } = await loadCode(() => import('./undelete.ts'))
    const found = await findAccess(host, targetOf(nameOrUrl), undefined)
    await undelete(OpenDocuments.of(host), found, { ...options, signal })
  })
}

/**
 * Opens the mail channel of this name with a history, which a private document keeps the same on
 * all of the user's devices. Messages must be JSON.
 *
 * The history has no forward secrecy: whoever gets the user's keys can read all of it. It grows
 * until you delete messages.
 *
 * @example
 * const history = await openMailHistory<string>(waypost, 'dm')
 * history.on('change', () => console.log(history.messages))
 * await history.send('Lunch?', { to: { userId: 'bob' } })
 */
export async function openMailHistory<Content = unknown>(
  waypost: Waypost,
  name: string,
  options: MailHistoryOptions<Content> = {},
): Promise<MailHistory<Content>> {
  checkOptions('openMailHistory', options, ['schema', 'timeoutMs', 'signal'])
  hostOf(waypost, 'documents').client.requireFeature('mail', 'openMailHistory')

  const { schema, ...limits } = options
  const channel = waypost.channel<Content>(name, schema && { schema })
  const { DocumentHistory } = await loadCode(() => import('./mail-history.ts'))
  const settings = { ...limits, listed: false }
  const document = await openDocument(waypost, `waypost/mail-history/${name}`, settings)
  return new DocumentHistory(document, channel)
}

/**
 * Moves the user's documents to a new identity. `replaceIdentity` does this by default, so do not
 * call it yourself.
 *
 * @example
 * await replaceIdentity(waypost, { secret, documents: moveDocuments })
 */
export const moveDocuments: DocumentMover = async (waypost, next) =>
  (await loadCode(() => import('./replacement.ts'))).moveAll(waypost, next)
