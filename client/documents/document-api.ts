// Builds the methods and properties of the object that `openDocument()` returns.
//
// The application can get that object before the client has started (early-handle.ts). It can edit
// the Y.Doc (`doc`) at once, but calls that need the network wait for the `SyncEngine`.
//
// This file runs before the core has loaded, so it may use only those helpers from core/index.ts
// that are bundled apart from the core. ARCHITECTURE.md lists them under "How a page starts".

import { type CallOptions, type Handle, loadCode, type OpenHandle, within } from '../core/index.ts'
import type { DocumentEvents, DocumentMembers, SharedDocument } from './api.ts'
import type { OpenDocuments } from './open-documents.ts'
import { type DocumentPresence, PRESENCE_EVENTS } from './presence.ts'
import type { SyncedDocument } from './synced-document.ts'

export const DOCUMENT_EVENTS = ['status', 'members', ...PRESENCE_EVENTS] as const

export type DocumentApi = Omit<SharedDocument, keyof Handle>

/** The parts of a running client that carry out the calls on one document. */
export interface SyncEngine {
  /** Keeps the Y.Doc in sync with this device's storage, the edge and peers. */
  readonly synced: SyncedDocument
  /** Tracks everything that this client has open. */
  readonly registry: OpenDocuments
}

/** What a handle shows, and where its calls go. */
export interface HandleSource
  extends Pick<SharedDocument, 'id' | 'doc' | 'url' | 'role' | 'saved'> {
  readonly presence: DocumentPresence
  /** This is a promise until the client has started and opened the document. */
  readonly engine: SyncEngine | Promise<SyncEngine>
}

type DocumentHandle = OpenHandle<DocumentEvents>

/** Runs the call named `what` as soon as there is an engine, and passes the options on to it. */
type RunCall = <Options extends CallOptions, Result>(
  what: string,
  options: Options | undefined,
  call: (engine: SyncEngine, options: Options | undefined) => Promise<Result>,
) => Promise<Result>

const NO_PEERS = [] as const

const loadAttachments = () => loadCode(() => import('./attachments.ts'))

export function createDocumentApi(source: HandleSource, handle: DocumentHandle): DocumentApi {
  const { id, doc, url, presence } = source

  const run: RunCall = async (what, options, call) => {
    const { engine } = source
    if (!(engine instanceof Promise)) {
      return call(engine, options)
    }

    const limits = { timeoutMs: options?.timeoutMs, signal: options?.signal, closed: handle.signal }
    return call(await within(what, limits, () => engine), options)
  }

  // Most calls are also aborted when the handle closes.
  const runGuarded: RunCall = (what, options, call) =>
    handle.guard(what, options, (guarded) => run(what, guarded, call))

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
    members: createMemberCalls(source, runGuarded),
    versionAt: (date, options) =>
      runGuarded('versionAt', options, ({ synced }, guarded) => synced.versionAt(date, guarded)),
    restore: (version, options) =>
      runGuarded('restore', options, ({ synced }, guarded) => synced.restore(version, guarded)),
    ...createAttachmentCalls(runGuarded),
    ...createUnguardedCalls(run, handle),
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

function createMemberCalls(source: HandleSource, runGuarded: RunCall): DocumentMembers {
  return {
    list: () => (source.engine instanceof Promise ? [] : source.engine.synced.members.list()),
    add: (who, role, options) =>
      runGuarded('add', options, ({ synced }, guarded) => synced.members.add(who, role, guarded)),
    invite: (role, options) =>
      runGuarded('invite', options, ({ synced }, guarded) => synced.members.invite(role, guarded)),
    remove: (who, options) =>
      runGuarded('remove', options, ({ synced }, guarded) => synced.members.remove(who, guarded)),
  }
}

function createAttachmentCalls(runGuarded: RunCall): Pick<DocumentApi, 'attach' | 'detach'> {
  return {
    attach: (file, options) =>
      runGuarded('attach', options, async ({ synced, registry }, guarded) => {
        const { upload, attachReference, toOwningDocument } = await loadAttachments()
        const { waypost } = registry.host

        return file instanceof Blob
          ? upload(waypost, file, guarded, toOwningDocument(synced))
          : attachReference(waypost, file, guarded, toOwningDocument(synced))
      }),
    detach: (attachment, options) =>
      runGuarded('detach', options, async ({ synced, registry }, guarded) => {
        const { remove, toOwningDocument } = await loadAttachments()
        return remove(registry.host.waypost, attachment, guarded, toOwningDocument(synced))
      }),
  }
}

/**
 * Closing the handle does not abort these calls. A pending `sync()` should still succeed while
 * `close()` uploads the last edits, and `delete()` and `discardUnsent()` close the handle
 * themselves.
 */
function createUnguardedCalls(
  run: RunCall,
  handle: DocumentHandle,
): Pick<DocumentApi, 'sync' | 'delete' | 'discardUnsent'> {
  return {
    sync: (options) =>
      run('sync', options, async ({ synced }) => {
        handle.signal.throwIfAborted()
        await synced.sync(options)
      }),
    delete: (options) =>
      run('delete', options, async ({ synced, registry }) => {
        handle.signal.throwIfAborted()
        await synced.delete(options)
        await registry.waitForErasures()
      }),
    discardUnsent: () =>
      run('discardUnsent', {}, ({ synced, registry }) => registry.discardUnsent(synced)),
  }
}

/**
 * The engine behind each handle that a running client has opened. A handle from before the client
 * started opens such a second handle, and looks up its engine here.
 */
export const enginesByHandle = new WeakMap<DocumentApi, SyncEngine>()
