// The hooks for shared documents.

import { useContext } from 'react'
import type { DeclaredPresence } from '../../../protocol/core/base/declarations.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import { loadCode, type Room } from '../../host/index.ts'
import type {
  DocumentOptions,
  ListedDocument,
  PrivateDocument,
  PrivateDocumentOptions,
  ReadyDocument,
  RoomDocument,
  SharedDocument,
} from '../documents/index.ts'
import { ClientContext, useClient } from './provider.ts'
import { useFeatureHandle } from './use-handle.ts'
import { type FollowList, type ListStatus, useList } from './use-list.ts'
import { useSelected, useValue } from './values.ts'

const loadDocuments = () => loadCode(() => import('../documents/index.ts'))

/** A component that suspends loses its state, so it cannot bring a Y.Doc of its own. */
type HookOptions<Options> = Omit<Options, 'doc' | 'signal'>
type WithoutSuspense<Options> = HookOptions<Options> & { readonly suspend: false }
type AnyOptions = PrivateDocumentOptions & { readonly suspend?: boolean }

/**
 * Opens a room's document while the component is mounted, and suspends until it has its content,
 * from this device or from the edge. If it closes before that, the hook throws its error. If it
 * closes later, it is still returned, so that an editor can go on showing it. While the user is
 * signed out, the hook suspends.
 *
 * The component re-renders when `state`, `error`, `role` or `saved` changes, but not on every edit.
 * Use `useContent` or an editor to show the content. After edits have been discarded, the hook
 * opens a new copy.
 *
 * @example
 * const board = useDocument(useRoom('board'))
 * return <p>Saved in: {board.saved}</p>
 */
export function useDocument<Presence extends object = DeclaredPresence>(
  room: Room<Presence>,
  options?: HookOptions<DocumentOptions>,
): ReadyDocument<RoomDocument<Presence>>
/**
 * With `suspend: false`, it returns the document while that is still `loading`, and also if it is
 * refused. It returns undefined on a server, while the code for documents downloads, and while
 * there is no room.
 */
export function useDocument<Presence extends object = DeclaredPresence>(
  room: Room<Presence> | undefined,
  options: WithoutSuspense<DocumentOptions>,
): RoomDocument<Presence> | undefined
export function useDocument(room: Room | undefined, options: AnyOptions = {}): unknown {
  return useOpenDocument('useDocument', room, '', options, (code, documentOptions) =>
    code.openDocument(room as Room, documentOptions),
  )
}

/**
 * Like `useDocument`, but opens a private document by its name or URL. The component also
 * re-renders when its members change.
 *
 * @example
 * const notes = usePrivateDocument('notes')
 * return <p>{notes.members.list().length} members</p>
 */
export function usePrivateDocument<Presence extends object = DeclaredPresence>(
  nameOrUrl: string,
  options?: HookOptions<PrivateDocumentOptions<Presence>>,
): ReadyDocument<PrivateDocument<Presence>>
/**
 * With `suspend: false`, it returns the document while that is still `loading`, so that a user can
 * start a new one offline.
 */
export function usePrivateDocument<Presence extends object = DeclaredPresence>(
  nameOrUrl: string | null | undefined,
  options: WithoutSuspense<PrivateDocumentOptions<Presence>>,
): PrivateDocument<Presence> | undefined
export function usePrivateDocument(
  nameOrUrl: string | null | undefined,
  options: AnyOptions = {},
): unknown {
  const waypost = useClient('usePrivateDocument')
  const parent = nameOrUrl === undefined || nameOrUrl === null ? undefined : waypost
  const name = nameOrUrl as string

  const document = useOpenDocument('usePrivateDocument', parent, name, options, (code, rest) =>
    code.openPrivateDocument(waypost, name, rest),
  )
  useValue(document, 'members', ({ members }) => members.list())

  return document
}

function useOpenDocument<Document extends SharedDocument>(
  caller: string,
  parent: object | undefined,
  name: string,
  { suspend = true, ...options }: AnyOptions,
  open: (code: Awaited<ReturnType<typeof loadDocuments>>, options: AnyOptions) => Document,
): Document | undefined {
  if (parent === undefined && suspend) {
    throw new TypeError(`${caller}: the first argument is missing, which needs \`suspend: false\``)
  }

  if (options.doc !== undefined) {
    throw new TypeError(`${caller}: there is no option \`doc\`; use the \`doc\` of the result`)
  }

  const waypost = useContext(ClientContext)
  const request = parent && {
    parent,
    key: JSON.stringify(['document', name, options.version]),
    waypost,
    open: async () => open(await loadDocuments(), options),
    reopensAfter: ({ code }: WaypostError) => code === 'discarded',
  }

  const document = useFeatureHandle(request, suspend)
  useSelected(document, {
    watch: (source, onChange) => [source.on('status', onChange)],
    select: ({ role, saved, error }) => [role, saved, error],
  })

  return document
}

/**
 * Returns a part of a document's content, and re-renders when that part changes. `select` must
 * return plain data, and not a Yjs type.
 *
 * @example
 * const todos = useContent(notes, (doc) => doc.getArray<string>('todos').toArray())
 */
export function useContent<Value>(
  document: SharedDocument,
  select: (doc: SharedDocument['doc']) => Value,
): Value
/** Returns undefined while there is no document. */
export function useContent<Value>(
  document: SharedDocument | undefined,
  select: (doc: SharedDocument['doc']) => Value,
): Value | undefined
export function useContent<Value>(
  document: SharedDocument | undefined,
  select: (doc: SharedDocument['doc']) => Value,
): Value | undefined {
  const watch = (doc: SharedDocument['doc'], onChange: () => void) => {
    doc.on('update', onChange)
    return [() => doc.off('update', onChange)]
  }

  return useSelected(document?.doc, { watch, select })
}

const followDocuments: FollowList<ListedDocument> = async (waypost, show, signal) => {
  const { watchDocuments } = await loadDocuments()
  signal.throwIfAborted()

  // The watch runs until it fails or the signal is aborted. `useList` retries a temporary failure.
  const failed = Promise.withResolvers<never>()
  const stop = watchDocuments(waypost, (list, error) => (error ? failed.reject(error) : show(list)))
  await orAborted(failed.promise, signal).finally(stop)
}

/**
 * Lists the user's documents, including those that others have shared. The list is undefined while
 * it loads, and then stays up to date. Each call takes a socket, so call it once and pass the list
 * on.
 *
 * @example
 * const [documents = []] = useDocuments()
 */
export function useDocuments(): [readonly ListedDocument[] | undefined, ListStatus] {
  return useList('useDocuments', followDocuments)
}
