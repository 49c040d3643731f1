// Builds the `SharedDocument` that the application holds. The same object serves a document that
// the client has opened (document-handle.ts), and one that is shown before the client has started
// (early-handle.ts), whose calls wait for it.
//
// This file is part of a page's first script, so it must not import the core statically.

import { type CallOptions, type Handle, loadCode, type OpenHandle, within } from '../core/index.ts'
import type { DocumentEvents, DocumentMembers, SharedDocument } from './api.ts'
import type { OpenDocuments } from './open-documents.ts'
import { type DocumentPresence, PRESENCE_EVENTS } from './presence.ts'
import type { SyncedDocument } from './synced-document.ts'

export const DOCUMENT_EVENTS = ['status', 'members', ...PRESENCE_EVENTS] as const

export type DocumentApi = Omit<SharedDocument, keyof Handle>

/** A document that the client has opened, with the client's other documents. */
export interface ClientDocument {
  readonly document: SyncedDocument
  readonly documents: OpenDocuments
}

/** What a handle shows, and where its calls go. */
export interface DocumentSource
  extends Pick<SharedDocument, 'id' | 'doc' | 'url' | 'role' | 'saved'> {
  readonly presence: DocumentPresence
  /** The client's document, or a promise of it while the client has not opened it yet. */
  readonly opened: ClientDocument | Promise<ClientDocument>
}

type DocumentHandle = OpenHandle<DocumentEvents>

/** Runs a call as soon as the client has opened the document. */
type WhenOpen = <Result>(
  what: string,
  options: CallOptions | undefined,
  call: (opened: ClientDocument) => Promise<Result>,
) => Promise<Result>

const NO_PEERS = [] as const

const loadAttachments = () => loadCode(() => import('./attachments.ts'))

export function createDocumentApi(source: DocumentSource, handle: DocumentHandle): DocumentApi {
  const { id, doc, url, presence } = source
  const whenOpen: WhenOpen = async (what, options, call) => {
    const { opened } = source
    if (!(opened instanceof Promise)) {
      return call(opened)
    }

    const limits = { timeoutMs: options?.timeoutMs, signal: options?.signal, closed: handle.signal }
    return call(await within(what, limits, () => opened))
  }

  forwardPresenceEvents(presence, handle)

  return {
    id,
    doc,
    url,
    get role() {
      return source.role
    },
    get saved() {
      return source.saved
    },
    get peers() {
      return handle.signal.aborted ? NO_PEERS : presence.peers
    },
    get self() {
      return presence.self
    },
    get presence() {
      return presence.ownPresence
    },
    updatePresence(changes) {
      handle.signal.throwIfAborted()
      presence.update(changes)
    },
    // `guard` wraps each method so that it aborts when the handle closes. The number next to a
    // method's name is the position of its `options` argument.
    members: handle.guard(createMemberCalls(source, whenOpen), { add: 2, invite: 1, remove: 1 }),
    ...handle.guard(createVersionCalls(whenOpen), { versionAt: 1, restore: 1 }),
    ...handle.guard(createAttachmentCalls(whenOpen), { attach: 1, detach: 1 }),
    ...createUnguardedCalls(whenOpen, handle),
  }
}

function forwardPresenceEvents({ events }: DocumentPresence, handle: DocumentHandle): void {
  for (const event of ['join', 'leave', 'update'] as const) {
    handle.addCleanup(events.add(event, (peer) => handle.listeners.emit(event, peer)))
  }

  handle.addCleanup(
    events.add('presence', (presence) => handle.listeners.emit('presence', presence)),
  )
}

function createMemberCalls(source: DocumentSource, whenOpen: WhenOpen): DocumentMembers {
  return {
    list: () => (source.opened instanceof Promise ? [] : source.opened.document.members.list()),
    add: (who, role, options) =>
      whenOpen('add', options, ({ document }) => document.members.add(who, role, options)),
    invite: (role, options) =>
      whenOpen('invite', options, ({ document }) => document.members.invite(role, options)),
    remove: (who, options) =>
      whenOpen('remove', options, ({ document }) => document.members.remove(who, options)),
  }
}

function createVersionCalls(whenOpen: WhenOpen): Pick<DocumentApi, 'versionAt' | 'restore'> {
  return {
    versionAt: (date, options) =>
      whenOpen('versionAt', options, ({ document }) => document.versionAt(date, options)),
    restore: (version, options) =>
      whenOpen('restore', options, ({ document }) => document.restore(version, options)),
  }
}

function createAttachmentCalls(whenOpen: WhenOpen): Pick<DocumentApi, 'attach' | 'detach'> {
  return {
    attach: (file, options) =>
      whenOpen('attach', options, async ({ document, documents }) => {
        const { upload, attachReference, toOwningDocument } = await loadAttachments()
        const { waypost } = documents.host

        return file instanceof Blob
          ? upload(waypost, file, options, toOwningDocument(document))
          : attachReference(waypost, file, options, toOwningDocument(document))
      }),
    detach: (attachment, options) =>
      whenOpen('detach', options, async ({ document, documents }) => {
        const { remove, toOwningDocument } = await loadAttachments()
        return remove(documents.host.waypost, attachment, options, toOwningDocument(document))
      }),
  }
}

/**
 * These calls are not wrapped in `handle.guard`, which would abort them when the handle closes. A
 * pending `sync()` should still succeed while `close()` uploads the last edits, and `delete()` and
 * `discardUnsent()` close the handle themselves.
 */
function createUnguardedCalls(
  whenOpen: WhenOpen,
  handle: DocumentHandle,
): Pick<DocumentApi, 'sync' | 'delete' | 'discardUnsent'> {
  return {
    sync: (options) =>
      whenOpen('sync', options, async ({ document }) => {
        handle.signal.throwIfAborted()
        await document.sync(options)
      }),
    delete: (options) =>
      whenOpen('delete', options, async ({ document, documents }) => {
        handle.signal.throwIfAborted()
        await document.delete(options)
        await documents.waitForErasures()
      }),
    discardUnsent: () =>
      whenOpen('discardUnsent', {}, ({ document, documents }) => documents.discardUnsent(document)),
  }
}

/**
 * Maps each ordinary handle to the document behind it. early-handle.ts uses this to send its calls
 * to that document, once the client has opened it.
 */
export const documentsByHandle = new WeakMap<DocumentApi, ClientDocument>()
