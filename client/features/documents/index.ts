// `waypost/documents`: local-first Yjs documents that sync through an encrypted log at the edge.
//
// A page should show its stored documents before the client has started. This file's static imports
// are enough for that, and the rest loads on demand. README.md describes the parts.

import type { DeclaredPresence } from '../../../protocol/core/base/declarations.ts'
import {
  type BaseWaypost,
  type CallOptions,
  getClientEarly,
  loadCode,
  nowMs,
  type Room,
  whenReady,
  withDownloadTimeout,
  within,
} from '../../host/index.ts'
import type {
  DocumentOptions,
  ListedDocument,
  ListListener,
  ListOptions,
  PrivateDocument,
  PrivateDocumentOptions,
  RoomDocument,
} from './api.ts'
import { createPrivateDocument, createRoomDocument } from './handles.ts'

export type {
  DocumentEvents,
  DocumentMember,
  DocumentMembers,
  DocumentOptions,
  DocumentVersion,
  FieldsOptions,
  ListedDocument,
  ListListener,
  ListOptions,
  PrivateDocument,
  PrivateDocumentEvents,
  PrivateDocumentOptions,
  ReadyDocument,
  Role,
  RoomDocument,
  SharedDocument,
  SharedFields,
} from './api.ts'
export { getAwareness } from './peers/awareness.ts'
export { fields } from './views/fields.ts'

const loadList = () => withDownloadTimeout(loadCode(() => import('./list/document-list.ts')))

/**
 * Opens a room's document, and returns it at once. It belongs to everyone who may enter the room,
 * syncs over the room's direct links as well as through the edge, and closes with the room. Its key
 * comes from the room's password if there is one. Otherwise your server supplies it, and the user's
 * token decides the role. With neither, the document closes with `not-allowed`.
 *
 * You can bind and edit `doc` right away. Wait for `ready` before you write defaults into it, which
 * would otherwise compete with its content. Handles on the same document share one Y.Doc.
 *
 * @example
 * const { doc } = openDocument(waypost.room('board'))
 * doc.getArray('cards').push(['Ship it'])
 */
export function openDocument<Presence extends object = DeclaredPresence>(
  room: Room<Presence>,
  options: DocumentOptions = {},
): RoomDocument<Presence> {
  return createRoomDocument(room, options)
}

/**
 * Opens a document that belongs to no room, and returns it at once. A name stands for the user's
 * own document, which nobody else can read, not even your server, until you add or invite them.
 * They open it by its URL.
 *
 * The handle closes with `not-allowed` if the URL does not grant access to this identity, and with
 * `deleted` if the document is gone.
 *
 * @throws {WaypostError} `invalid-url` if the URL is incomplete.
 * @example
 * const notes = openPrivateDocument(waypost, 'notes')
 * notes.doc.getText('body').insert(0, 'Works offline.')
 */
export function openPrivateDocument<Presence extends object = DeclaredPresence>(
  waypost: BaseWaypost,
  nameOrUrl: string,
  options?: PrivateDocumentOptions<Presence>,
): PrivateDocument<Presence>
export function openPrivateDocument(
  waypost: BaseWaypost,
  nameOrUrl: string,
  options: PrivateDocumentOptions = {},
): PrivateDocument {
  getClientEarly(waypost, 'openPrivateDocument') // Throws unless this is a client.
  return createPrivateDocument(waypost, nameOrUrl, options)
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
  waypost: BaseWaypost,
  options: ListOptions = {},
): Promise<ListedDocument[]> {
  const [list, remaining] = await prepareListCall('listDocuments', waypost, options)
  return list.listDocuments(waypost, remaining)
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
export function watchDocuments(waypost: BaseWaypost, listener: ListListener): () => void {
  if (typeof listener !== 'function') {
    throw new TypeError('watchDocuments: the listener must be a function')
  }

  const stopped = new AbortController()
  prepareListCall('watchDocuments', waypost, { timeoutMs: Infinity, signal: stopped.signal })
    .then(([list]) => list.watchDocuments(waypost, listener, stopped.signal))
    .catch((error) => {
      if (!stopped.signal.aborted) {
        listener([], error)
      }
    })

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
  waypost: BaseWaypost,
  url: string,
  options: CallOptions = {},
): Promise<void> {
  const [list, remaining] = await prepareListCall('dismissDocument', waypost, options)
  return list.dismissDocument(waypost, url, remaining)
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
  waypost: BaseWaypost,
  nameOrUrl: string,
  options: CallOptions = {},
): Promise<void> {
  const [list, remaining] = await prepareListCall('undeleteDocument', waypost, options)
  return list.undeleteDocument(waypost, nameOrUrl, remaining)
}

/**
 * Loads the code for the list, and waits for the client, within the call's limits. It returns the
 * call's options with the time that this took deducted from `timeoutMs`.
 */
async function prepareListCall<Options extends CallOptions>(
  what: string,
  waypost: BaseWaypost,
  options: Options,
) {
  const { timeoutMs, signal } = options ?? {}
  const startedAtMs = nowMs()

  const limits = { timeoutMs: timeoutMs ?? Infinity, signal, closed: new AbortController().signal }
  const [list] = await Promise.all([
    within(what, limits, loadList),
    whenReady(waypost, what, options),
  ])

  // The call itself refuses a timeout that is not valid.
  const spentMs = Math.floor(nowMs() - startedAtMs)
  const hasTimeout = typeof timeoutMs === 'number' && timeoutMs > 0
  const remaining = hasTimeout
    ? { ...options, timeoutMs: Math.max(1, timeoutMs - spentMs) }
    : options

  return [list, remaining] as const
}
