// The hooks for shared documents. They import that feature when they are first used.

import { orAborted } from '../../protocol/core/base/promises.ts'
import { type DeclaredPresence, loadCode, type Room, type Waypost } from '../core/index.ts'
import type {
  DocumentMember,
  DocumentOptions,
  DocumentRoom,
  ListedDocument,
  SharedDocument,
} from '../documents/index.ts'
import type { HandleKind } from './handle-kind.ts'
import type { HandleStatus, ListStatus, Pending } from './types.ts'
import { useHandle } from './use-handle.ts'
import { type FollowList, useList } from './use-list.ts'
import { useResolved, useSelected } from './values.ts'

export const loadDocuments = () => loadCode(() => import('../documents/index.ts'))

/** The status and members of a document, which `useDocument` returns beside it. */
export type DocumentDetails = Pick<SharedDocument, 'role' | 'saved'> & {
  readonly members: DocumentMember[]
}

type JoinedRoom = Pick<Room, 'name' | 'state'>
/** `{ room }` refers to a room's document by the name of that room. */
type DocumentName = string | { readonly room: string }

/** A document is opened either on a client, by its name, or on a room, which has only one. */
type Parent = Waypost | JoinedRoom
type Target = { readonly kind: 'named'; readonly name: DocumentName } | { readonly kind: 'of-room' }

async function loadAndOpenDocument(
  parent: Parent | Promise<Parent>,
  target: Target,
  options: DocumentOptions,
): Promise<SharedDocument> {
  const { openDocument } = await loadDocuments()

  // `openDocument` accepts the promise of a client, but a room must already have been joined.
  return target.kind === 'of-room'
    ? openDocument((await parent) as JoinedRoom, options)
    : openDocument(parent as Waypost | Promise<Waypost>, target.name, options)
}

/** Tells `useHandle` how to open a document, when to render again, and what its status is. */
const documentKind: HandleKind<Parent, Target, DocumentOptions, SharedDocument, DocumentDetails> = {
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
  // A document whose edits have been discarded closes with this error, and we open a fresh copy.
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
 * call `useDocument(waypost, { room: 'board' })` instead.
 *
 * @example
 * const [room] = useRoom(waypost, 'board')
 * const [board, { role }] = useDocument(room)
 */
export function useDocument<Presence extends object = DeclaredPresence>(
  room: Pending<DocumentRoom<Presence>>,
  options?: Omit<DocumentOptions<Presence>, 'password'>,
): [SharedDocument<Presence> | undefined, HandleStatus & Partial<DocumentDetails>]
export function useDocument(
  parent: Pending<Parent>,
  ...rest: LaterArguments
): [SharedDocument | undefined, HandleStatus & Partial<DocumentDetails>] {
  const isForRoom = useIsRoomForm(parent, rest)
  const { target, options } = isForRoom ? parseRoomForm(rest) : parseNamedForm(rest)

  return useHandle(documentKind, parent, target, options)
}

/** The arguments after the first one, in either form of `useDocument`. */
type LaterArguments = [
  nameOrOptions?: DocumentName | DocumentOptions | null | undefined,
  optionsAfterName?: DocumentOptions | undefined,
]

/**
 * Tells the room form, `useDocument(room, options?)`, from the named form,
 * `useDocument(waypost, name, options?)`. The parent may still be a promise, so we go by the other
 * arguments wherever we can.
 */
function useIsRoomForm(parent: Pending<Parent>, rest: LaterArguments): boolean {
  const [second] = rest

  // The only object that is a name, and not options, is `{ room }`.
  const isSecondOptions = typeof second === 'object' && second !== null && !('room' in second)

  // A lone `undefined` may be missing options, or a name that is not known yet. So we have to wait
  // for the parent, which is a client if it has `join`.
  const isAmbiguous = rest.length === 1 && second === undefined
  const [resolvedParent] = useResolved(isAmbiguous ? parent : undefined)
  const isParentRoom = resolvedParent !== undefined && !('join' in resolvedParent)

  return rest.length === 0 || isSecondOptions || isParentRoom
}

interface DocumentRequest {
  /** Undefined while there is nothing to open. */
  readonly target: Target | undefined
  readonly options: DocumentOptions | undefined
}

function parseRoomForm([options]: LaterArguments): DocumentRequest {
  return { target: { kind: 'of-room' }, options: options as DocumentOptions | undefined }
}

function parseNamedForm([name, options]: LaterArguments): DocumentRequest {
  if (name === undefined || name === null) {
    return { target: undefined, options }
  }

  return { target: { kind: 'named', name: name as DocumentName }, options }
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

  return useSelected(document?.doc, { watch, select })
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
