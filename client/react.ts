// `waypost/react`. No context provider is needed, because each hook takes its client or handle as
// an argument.
//
// This file adds the hooks of the optional features to those of the core. Each one imports its
// feature when it is first used, so a page downloads only the features that it needs.

import type {
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  NameArgument,
} from '../protocol/core/base/declarations.ts'
import { WaypostError } from '../protocol/core/base/errors.ts'
import { orAborted, sleep } from '../protocol/core/base/promises.ts'
import type { Connecting, ConnectOptions, LoggedInWaypost, Room, Waypost } from './core/api.ts'
import { loadCode } from './core/base/lazy-code.ts'
import type {
  DocumentMember,
  DocumentOptions,
  DocumentRoom,
  ListedDocument,
  MailHistory,
  MailHistoryOptions,
  SharedDocument,
} from './documents/index.ts'
import { connect, identities } from './index.ts'
import {
  type FollowList,
  type HandleKind,
  type HandleStatus,
  type ListStatus,
  type Pending,
  useHandle,
  useLastClient,
  useList,
  useLoginOfOtherTabs,
  useReconnection,
  useSelected,
  useStatus,
} from './react/index.ts'
import type { Topic, TopicOptions } from './topics/index.ts'
import type { Device } from './users/api.ts'

export {
  type AttachmentStatus,
  type FileTransfer,
  type HandleStatus,
  type HookError,
  type ListStatus,
  type Pending,
  useAttachment,
  useChannel,
  useConversation,
  useHost,
  useListener,
  usePeers,
  usePeople,
  usePresence,
  useRoom,
  useSelf,
  useStatus,
  useTransfers,
  useValue,
} from './react/index.ts'

// ---- the client ---------------------------------------------------------------------------------

/** The clients that have closed, with the reason. */
const closedClients = new WeakMap<Waypost, WaypostError | undefined>()

/** `useHandle` opens nothing without a parent, but a client needs none. */
const NO_PARENT = true

const CLIENTS: HandleKind<
  typeof NO_PARENT,
  string | readonly string[],
  ConnectOptions,
  Waypost,
  unknown
> = {
  open(_, edge, options) {
    const connecting = connect(edge, options)
    connecting.then(
      (waypost) => waypost.on('close', (error) => closedClients.set(waypost, error)),
      () => {}, // The hook reports the error.
    )

    return connecting
  },
  showsOpening: true, // Puts the promise that `open` returns into the status, as `opening`.
  watch: (waypost, onChange) => [waypost.on('close', onChange), waypost.on('status', onChange)],
  read: (waypost) =>
    closedClients.has(waypost)
      ? { state: 'closed', error: closedClients.get(waypost) }
      : { state: 'connected', error: waypost.status().error },
}

/** The second result of `useWaypost`. */
export interface ClientStatus extends HandleStatus, Pick<Waypost, 'signOut'> {
  /**
   * The promise of the client. `useRoom` joins sooner with it than with the client itself. It is
   * undefined between attempts, and after the client has closed.
   */
  readonly connecting: Connecting | undefined
}

/**
 * Creates a client while the component is mounted, and closes it afterwards. Call it once, near the
 * root of your app, and pass the client down. `useStatus` tells whether the client is online.
 *
 * With `auth`, `error.code` is `signed-out` while nobody is logged in. Show your login page then,
 * and call `retry()` afterwards. The other tabs follow by themselves, as they do when the user's
 * identity is replaced or another user logs in. The hook's `signOut` also works after the client
 * has closed.
 *
 * @example
 * const [waypost, { error, retry }] = useWaypost('/edge', { auth: '/api/waypost' })
 * if (error?.code === 'signed-out') return <button onClick={retry}>I have logged in</button>
 */
export function useWaypost(
  edge: string | readonly string[] | null | undefined,
  options: ConnectOptions & Required<Pick<ConnectOptions, 'auth'>>,
): [LoggedInWaypost | undefined, ClientStatus]
export function useWaypost(
  edge: string | readonly string[] | null | undefined,
  options?: ConnectOptions,
): [Waypost | undefined, ClientStatus]
export function useWaypost(
  edge: string | readonly string[] | null | undefined,
  options?: ConnectOptions,
): [Waypost | undefined, ClientStatus] {
  const [waypost, { opening, ...handleStatus }] = useHandle(CLIENTS, NO_PARENT, edge, options)
  const status = useReconnection(handleStatus)
  useLoginOfOtherTabs(options?.auth !== undefined, waypost, status)

  const lastClient = useLastClient(waypost)
  const connecting = handleStatus.state === 'closed' ? undefined : (opening as Connecting)

  const signOut: Waypost['signOut'] = async (signOutOptions) => {
    // With `auth`, only the client knows whose identity it has opened.
    const client = options?.auth ? lastClient : waypost
    if (client !== undefined) {
      return client.signOut(signOutOptions)
    }

    // No client is open, so all that we can do is delete the stored identity.
    const name = typeof options?.identity === 'string' ? options.identity : options?.identity?.name
    if (name === undefined) {
      throw new WaypostError('closed', 'there is no open client or identity to sign out')
    }

    // If the identity is already gone, there is nothing left to sign out.
    if (status.state === 'closed') {
      const stored = await identities.list()
      if (!stored.some((identity) => identity.name === name)) {
        return
      }
    }

    // Without an open client, we cannot check for unsent work, so the caller has to confirm with
    // `discardUnsent`. That holds even if the edge has reported this device as removed, because an
    // edge's word alone must not delete the user's data.
    if (signOutOptions?.discardUnsent) {
      return identities.forget(name)
    }

    throw new WaypostError('unsent-work', 'some edits or messages may exist only on this device', {
      hint: 'Only an open client can check that. Ask the user, and then pass `discardUnsent: true`.',
    })
  }

  return [waypost, { ...status, connecting, signOut }]
}

// ---- documents and mail histories ---------------------------------------------------------------

const loadDocuments = () => loadCode(() => import('./documents/index.ts'))

/** The status and members of a document, which `useDocument` returns beside it. */
export type DocumentDetails = Pick<SharedDocument, 'role' | 'saved'> & {
  readonly members: DocumentMember[]
}

type JoinedRoom = Pick<Room, 'name' | 'state'>
type DocumentName = string | { readonly room: string }

/** Takes the place of the name if the parent is a room, which has only one document. */
const ROOM_DOCUMENT = true

async function loadAndOpenDocument(
  parent: Waypost | JoinedRoom | Promise<Waypost | JoinedRoom>,
  name: DocumentName | typeof ROOM_DOCUMENT,
  options: DocumentOptions,
): Promise<SharedDocument> {
  const { openDocument } = await loadDocuments()
  return name === ROOM_DOCUMENT
    ? openDocument((await parent) as JoinedRoom, options)
    : openDocument(parent as Waypost | Promise<Waypost>, name, options)
}

const DOCUMENTS: HandleKind<
  Waypost | JoinedRoom,
  DocumentName | typeof ROOM_DOCUMENT,
  DocumentOptions,
  SharedDocument,
  DocumentDetails
> = {
  open: loadAndOpenDocument,
  openEarly: loadAndOpenDocument, // Used instead of `open` if the parent is a promise.
  watch: (document, onChange) =>
    (['state', 'status', 'members'] as const).map((event) => document.on(event, onChange)),
  read: ({ state, error, role, saved, members }) => ({
    state,
    error,
    role,
    saved,
    members: members.list(),
  }),
  isReadableWhenClosed: true,
  reopensAfter: 'discarded',
}

/**
 * Opens a document while the component is mounted. The component re-renders when the document's
 * status or members change, but not on every edit. Use `useContent` or an editor to show the
 * content. After edits have been discarded, the hook opens a new copy. A document that closes with
 * an error of its own, such as `removed`, is still returned, so that its content can be shown.
 *
 * Given the result of `connect()`, it returns this device's copy while the client starts.
 *
 * @example
 * const [notes, { saved, members, error }] = useDocument(waypost, 'notes')
 */
export function useDocument<Presence extends object = DeclaredPresence>(
  waypost: Pending<Waypost>,
  document: string | { readonly room: string } | null | undefined,
  options?: DocumentOptions<Presence>,
): [SharedDocument<Presence> | undefined, HandleStatus & Partial<DocumentDetails>]
/**
 * Opens a room's document, once the room has been joined. To show this device's copy offline too,
 * call `useDocument(waypost, { room: 'acme/board' })` instead.
 *
 * @example
 * const [room] = useRoom(waypost, 'acme/board')
 * const [board, { role }] = useDocument(room)
 */
export function useDocument<Presence extends object = DeclaredPresence>(
  room: Pending<DocumentRoom<Presence>>,
  options?: Omit<DocumentOptions<Presence>, 'password'>,
): [SharedDocument<Presence> | undefined, HandleStatus & Partial<DocumentDetails>]
export function useDocument(
  parent: Pending<Waypost | JoinedRoom>,
  ...rest: [(DocumentName | DocumentOptions | null | undefined)?, (DocumentOptions | undefined)?]
): [SharedDocument | undefined, HandleStatus & Partial<DocumentDetails>] {
  const [nameOrOptions, optionsAfterName] = rest

  // The parent may still be a promise, so the other arguments tell the two forms apart.
  const hasOnlyOptions =
    typeof nameOrOptions === 'object' && nameOrOptions !== null && !('room' in nameOrOptions)
  const isForRoom = rest.length === 0 || hasOnlyOptions
  const name = isForRoom ? ROOM_DOCUMENT : (nameOrOptions as DocumentName | null | undefined)
  const options = isForRoom ? (nameOrOptions as DocumentOptions | undefined) : optionsAfterName

  return useHandle(DOCUMENTS, parent, name, options)
}

/**
 * Returns a part of a document's content, and re-renders when that part changes. `select` must
 * return plain data, and not a Yjs type.
 *
 * @example
 * const todos = useContent(notes, (doc) => doc.getArray<string>('todos').toArray())
 */
export function useContent<Value>(
  document: SharedDocument<object> | undefined,
  select: (doc: SharedDocument['doc']) => Value,
): Value | undefined {
  const watch = (doc: SharedDocument['doc'], onChange: () => void) => {
    doc.on('update', onChange)
    return [() => doc.off('update', onChange)]
  }

  return useSelected(document?.doc, watch, select)
}

const HISTORIES: HandleKind<
  Waypost,
  string,
  MailHistoryOptions<unknown>,
  MailHistory,
  Pick<MailHistory, 'messages' | 'unread'>
> = {
  async open(waypost, name, options) {
    const { openMailHistory } = await loadDocuments()
    return openMailHistory<unknown>(waypost, name, options)
  },
  watch: (history, onChange) => [history.on('change', onChange)],
  read: ({ state, error, messages, unread }) => ({ state, error, messages, unread }),
}

/**
 * Opens a mail channel with its history while the component is mounted, and re-renders when a
 * message is added or changes its state. See `openMailHistory`, and `useConversation`.
 *
 * @example
 * const [history, { unread }] = useMailHistory<string>(waypost, 'dm')
 * const greet = () => history?.send('Hi', { to: { userId: 'bob' } })
 */
export function useMailHistory<Content = unknown, Name extends ChannelName = never>(
  waypost: Pending<Waypost>,
  name: NameArgument<Name> | null | undefined,
  options?: MailHistoryOptions<DeclaredMessage<Name, Content>>,
): [
  MailHistory<DeclaredMessage<Name, Content>> | undefined,
  HandleStatus & Partial<Pick<MailHistory<DeclaredMessage<Name, Content>>, 'messages' | 'unread'>>,
] {
  return useHandle(HISTORIES, waypost, name, options) as ReturnType<
    typeof useMailHistory<Content, Name>
  >
}

const followDocuments: FollowList<Waypost, ListedDocument> = async (waypost, show, signal) => {
  const { watchDocuments } = await loadDocuments()
  signal.throwIfAborted()

  // The watch runs until it fails or the signal is aborted. `useList` retries a temporary failure.
  const failed = Promise.withResolvers<never>()
  const stop = watchDocuments(waypost, (list, error) => (error ? failed.reject(error) : show(list)))
  await orAborted(failed.promise, signal).finally(stop)
}

/**
 * Lists the user's documents, including those that others have shared. The list is undefined while
 * it loads, and then stays up to date.
 *
 * @example
 * const [documents = []] = useDocuments(waypost)
 */
export function useDocuments(
  waypost: Pending<Waypost>,
): [readonly ListedDocument[] | undefined, ListStatus] {
  return useList(waypost, followDocuments)
}

// ---- devices ------------------------------------------------------------------------------------

/**
 * The edge does not announce changes to a user's devices, so a visible page reloads the list at
 * this interval.
 */
const DEVICES_REFRESH_MS = 15_000

const followDevices: FollowList<Waypost, Device> = async (waypost, show, signal) => {
  const { listDevices } = await loadCode(() => import('./users/api.ts'))
  for (;;) {
    show(await listDevices(waypost))
    // Wait for one interval, and for further ones while the page is hidden.
    do {
      await sleep(DEVICES_REFRESH_MS, signal)
    } while (globalThis.document?.hidden)
  }
}

/**
 * Lists the user's devices. The list is undefined while it loads, and is then reloaded every 15
 * seconds, and after an outage.
 *
 * @example
 * const [devices, { refresh }] = useDevices(waypost)
 * const remove = (id: string) => removeDevice(waypost, id).then(refresh)
 */
export function useDevices(waypost: Pending<Waypost>): [readonly Device[] | undefined, ListStatus] {
  const [isOnline] = useStatus(waypost, ({ online }) => online)
  return useList(waypost, followDevices, isOnline)
}

// ---- topics -------------------------------------------------------------------------------------

const TOPICS: HandleKind<Waypost, string, TopicOptions<unknown>, Topic, Pick<Topic, 'size'>> = {
  async open(waypost, name, options) {
    const { openTopic } = await loadCode(() => import('./topics/index.ts'))
    return openTopic(waypost, name, options)
  },
  watch: (topic, onChange) => [topic.on('state', onChange), topic.on('size', onChange)],
  read: ({ state, error, size }) => ({ state, error, size }),
}

/**
 * Subscribes to a topic while the component is mounted. Use `useListener` to receive its messages.
 *
 * @example
 * const [headline, setHeadline] = useState('')
 * const [news, { size }] = useTopic<string>(waypost, 'news')
 * useListener(news, 'message', setHeadline)
 */
export function useTopic<Message = unknown>(
  waypost: Pending<Waypost>,
  name: string | null | undefined,
  options?: TopicOptions<Message>,
): [Topic<Message> | undefined, HandleStatus & Partial<Pick<Topic, 'size'>>] {
  return useHandle(TOPICS, waypost, name, options) as ReturnType<typeof useTopic<Message>>
}
