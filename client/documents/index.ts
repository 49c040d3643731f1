// `waypost/documents`: local-first Yjs documents that sync through an encrypted log at the edge.
//
// A page should show its stored documents before the client has started. This file's
// static imports are enough for that.
//
// Each call therefore loads its code (calls.ts) on demand. `waitWithin` counts that against the
// call's timeout, and returns the options with the time that is left.

import type {
  CallOptions,
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  Fields,
  NameArgument,
  Room,
  Waypost,
} from '../core/index.ts'
import type {
  DocumentOptions,
  DocumentRoom,
  ListedDocument,
  ListListener,
  ListOptions,
  SharedDocument,
} from './api.ts'
import { openWhileConnecting } from './early-opening.ts'
import type { Game, GameMove, GameOptions } from './game/api.ts'
import type { Rules } from './game/table.ts'
import type { MailHistory, MailHistoryOptions, SchemaInput } from './history/api.ts'
import { loadCalls, loadGame, preloadCalls, waitWithin } from './load.ts'

export type {
  DocumentEvents,
  DocumentMember,
  DocumentMembers,
  DocumentOptions,
  DocumentRoom,
  DocumentVersion,
  FieldsOptions,
  HostMap,
  HostMapChange,
  ListedDocument,
  ListListener,
  ListOptions,
  ReadonlyHostMap,
  Role,
  SharedDocument,
  SharedFields,
} from './api.ts'
export { getAwareness } from './awareness.ts'
export { fields } from './fields.ts'
export type {
  Frozen,
  Game,
  GameMove,
  GameMoveInfo,
  GameOptions,
  GamePublishOptions,
  GameSeat,
} from './game/api.ts'
export type {
  HistoryMessage,
  MailHistory,
  MailHistoryEvents,
  MailHistoryOptions,
  OutgoingContent,
  SchemaInput,
} from './history/api.ts'
export { hostMap } from './host-map.ts'

if (typeof location !== 'undefined') {
  preloadCalls()
}

/**
 * Opens a document, and resolves with the content stored on this device. The call waits for the
 * edge only the first time that you open a URL, or a room's document without a password.
 *
 * When a page loads, pass the result of `connect()` without awaiting it. The stored content then
 * shows, and can be edited, while the client starts. If `connect()` fails afterwards, the handle
 * closes with its error.
 *
 * The document reconnects automatically. If the edge or your `token()` refuses the user, the handle
 * closes and `error` says why. Handles on the same document share one Y.Doc.
 *
 * @throws {WaypostError} `timeout` after `timeoutMs`, `not-allowed` if the URL does not grant
 * access to this identity, `invalid-url` if it is incomplete, or `deleted`.
 * @example
 * const connecting = connect('/edge', { identity: 'ada' })
 * const notes = await openDocument(connecting, 'notes')
 * notes.doc.getText('body').insert(0, 'Works offline.')
 */
export function openDocument<Presence extends object = DeclaredPresence>(
  waypost: Waypost | Promise<Waypost>,
  document: string | { readonly room: string },
  options?: DocumentOptions<Presence>,
): Promise<SharedDocument<Presence>>
/**
 * Opens a room's document, which belongs to everyone who may enter the room. Its key comes from the
 * room's password if there is one. Otherwise your server supplies it, and the user's token decides
 * the role. Closing this handle of the room closes the document too.
 *
 * Joining needs the edge. To show this device's copy at once, also offline, name the room instead:
 * `openDocument(connecting, { room: 'board' })`.
 *
 * @throws {WaypostError} `not-allowed` if the room has neither a password nor tokens.
 * @example
 * const board = await openDocument(await waypost.join('board'))
 * board.doc.getArray('cards').push(['Ship it'])
 */
export function openDocument<Presence extends object = DeclaredPresence>(
  room: DocumentRoom<Presence>,
  options?: Omit<DocumentOptions<Presence>, 'password'>,
): Promise<SharedDocument<Presence>>
export async function openDocument(
  source: Waypost | Promise<Waypost> | Pick<Room, 'name' | 'state'>,
  documentOrOptions?: string | { readonly room: string } | DocumentOptions,
  options: DocumentOptions = {},
): Promise<SharedDocument> {
  if (source instanceof Promise) {
    return openWhileConnecting(source, documentOrOptions, options)
  }

  if (isRoom(source)) {
    const roomOptions = (documentOrOptions ?? {}) as DocumentOptions
    const { result: calls, remaining } = await waitWithin('openDocument', roomOptions, loadCalls)
    return calls.openJoinedRoom(source, remaining)
  }

  const { result: calls, remaining } = await waitWithin('openDocument', options, loadCalls)
  return calls.openDocument(source as Waypost, documentOrOptions, remaining)
}

function isRoom(source: Waypost | Pick<Room, 'name' | 'state'>): source is Room {
  return typeof (source as Room | undefined)?.state === 'string'
}

/**
 * Joins the room's game, and resolves once its state is up to date. The room's host runs all moves,
 * and keeps the state in the room's document, so that late joiners and the next host have it. Any
 * peer can become the host, so everyone in the room must call this.
 *
 * @throws {WaypostError} `not-allowed` if the room has neither a password nor tokens.
 * @example
 * const game = await joinGame(room, {
 *   initial: () => ({ winner: '' }),
 *   moves: { buzz: (state, _, { player }) => (state.winner ||= player) },
 * })
 * game.on('change', () => console.log(game.state.winner))
 * await game.move('buzz')
 */
export function joinGame<
  State extends object,
  Moves extends Record<string, GameMove<State, Presence>>,
  Presence extends object = DeclaredPresence,
>(
  room: Room<Presence>,
  options: GameOptions<State, Moves, Presence>,
): Promise<Game<State, Moves, Presence>>
export async function joinGame(room: Room<Fields>, options: Rules): Promise<unknown> {
  const { result: game, remaining } = await waitWithin('joinGame', options, loadGame)
  return game.startGame(room, remaining, (limits) => openDocument(room, limits))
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
  const { result: calls, remaining } = await waitWithin('listDocuments', options, loadCalls)
  return calls.listDocuments(waypost, remaining)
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
  if (typeof listener !== 'function') {
    throw new TypeError('watchDocuments: the listener must be a function')
  }

  const stopped = new AbortController()
  loadCalls()
    .then((calls) => calls.watchDocuments(waypost, listener, stopped.signal))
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
  waypost: Waypost,
  url: string,
  options: CallOptions = {},
): Promise<void> {
  const { result: calls, remaining } = await waitWithin('dismissDocument', options, loadCalls)
  return calls.dismissDocument(waypost, url, remaining)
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
  const { result: calls, remaining } = await waitWithin('undeleteDocument', options, loadCalls)
  return calls.undeleteDocument(waypost, nameOrUrl, remaining)
}

/**
 * Opens the mail channel of this name with a history, which a private document keeps the same on
 * all of the user's devices.
 *
 * The history has no forward secrecy: whoever gets the user's keys can read all of it. It grows
 * until you delete messages.
 *
 * @example
 * const history = await openMailHistory<string>(waypost, 'dm')
 * history.on('change', () => console.log(history.messages))
 * await history.send('Lunch?', { to: { userId: 'bob' } })
 */
export async function openMailHistory<
  Content = unknown,
  Name extends ChannelName = never,
  Validator = unknown,
>(
  waypost: Waypost,
  name: NameArgument<Name>,
  options: MailHistoryOptions<DeclaredMessage<Name, Content>, Validator> = {},
): Promise<
  MailHistory<
    DeclaredMessage<Name, Content>,
    SchemaInput<Validator, DeclaredMessage<Name, Content>>
  >
> {
  const { result: calls, remaining } = await waitWithin('openMailHistory', options, loadCalls)
  return calls.openMailHistory(waypost, name, remaining)
}
