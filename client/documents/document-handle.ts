// Connects an open document (synced-document.ts) to its *handles*, the objects that
// `openDocument()` returns. They all share one `Resource`, which holds their state.
//
// `connectHandles` runs once for each document. Every call of `openDocument()` then builds its
// handle in three steps (opening.ts): `createHandleApi` makes the document's own members, the core
// adds `state`, `on` and `close` to that object, and `completeHandle` wraps `close`.
//
// A Y.Doc cannot refuse an edit, so a document closes in two stages:
//
// 1. It stops syncing, for example because the user's login has ended, and the handles' `state`
//    becomes `closed`. An editor is usually still attached, so edits are still saved on the device.
// 2. The resource ends, normally when the application has called `close()` on the last handle.
//    Nothing is saved after that, and a later edit is reported as an uncaught error.

import type { OpenHandle, Resource, Room } from '../core/index.ts'
import { delayClose } from '../core/internals.ts'
import type { DocumentEvents, SharedDocument } from './api.ts'
import { createDocumentApi, type DocumentApi, type DocumentSource } from './document-api.ts'
import type { OpenDocuments } from './open-documents.ts'
import { reportUncaught } from './problems.ts'
import { enginesByApi, type SyncEngine } from './sync-engine.ts'
import type { SyncedDocument } from './synced-document.ts'

/** The document that most recently used each Y.Doc, which the application may reuse. */
const documentsByDoc = new WeakMap<object, SyncedDocument>()

/**
 * Keeps the handles' state in step with the document, and closes the document with the last handle.
 *
 * `ownsDoc` is false if the application supplied the Y.Doc. It may go on using such a Y.Doc after
 * the document has closed.
 */
export function connectHandles(
  resource: Resource<DocumentEvents>,
  document: SyncedDocument,
  { ownsDoc }: { readonly ownsDoc: boolean },
): void {
  const { doc } = document
  document.wasOpenedByApplication = true
  documentsByDoc.set(doc, document)

  document.on('status', () => mirrorState(resource, document))
  mirrorState(resource, document)
  doc.once('destroy', () => void resource.end())

  const onSavingStopped = () => {
    if (ownsDoc) {
      reportNextEdit(resource, document)
    }
  }
  const closeDocument = () => document.close(onSavingStopped)
  resource.onEnd = closeDocument

  // If all callers gave up while the document was being opened, the resource has ended already and
  // will not call `onEnd`.
  const hasResourceEnded = resource.closed.aborted
  if (hasResourceEnded) {
    void closeDocument()
  }
}

function mirrorState(resource: Resource<DocumentEvents>, document: SyncedDocument): void {
  const { error, hasEnded: hasStoppedSyncing, synced: isSynced } = document

  // Once the device's copy is erased or discarded, no more edits can be saved. So we skip to the
  // second stage, instead of waiting for the application to call `close()`.
  if (document.isErased || document.problem === 'discarded') {
    resource.end(error)
  } else if (hasStoppedSyncing) {
    resource.setState('closed', error)
  } else if (isSynced) {
    resource.setState('connected', error)
  } else {
    const hasConnectedBefore = resource.state !== 'connecting'
    resource.setState(hasConnectedBefore ? 'reconnecting' : 'connecting', error)
  }
}

/** Reports the first edit that the user makes after we have stopped saving the Y.Doc. */
function reportNextEdit(resource: Resource<DocumentEvents>, document: SyncedDocument): void {
  const { doc } = document

  doc.on('update', function onUpdate(_update, _origin, _doc, { local }) {
    if (!local) {
      return
    }

    doc.off('update', onUpdate)

    // The edit is not lost if the application has reopened the document with this Y.Doc.
    if (documentsByDoc.get(doc) === document) {
      reportUncaught(resource.closedError())
    }
  })
}

/**
 * Builds the document's own part of one handle. The core then adds `state`, `on` and `close` to the
 * same object, which makes it a `SharedDocument`. `lifetime` holds that handle's listeners.
 */
export function createHandleApi(
  engine: SyncEngine,
  lifetime: OpenHandle<DocumentEvents>,
): DocumentApi {
  const { document } = engine
  const { id, doc, url, presence } = document
  const source: DocumentSource = {
    id,
    doc,
    url,
    presence,
    engine,
    get role() {
      return document.role
    },
    get saved() {
      return document.saved
    },
  }

  const api = createDocumentApi(source, lifetime)

  // If the application opened this document before its client had started, it holds another handle
  // (early-handle.ts). That one forwards to ours, and looks up the engine here.
  enginesByApi.set(api, engine)

  // By the time that the application can listen, the core has completed this same object.
  const handle = api as SharedDocument
  const { listeners } = lifetime
  lifetime.addCleanup(document.on('status', () => listeners.emit('status', handle)))
  lifetime.addCleanup(document.on('members', (members) => listeners.emit('members', members)))

  return api
}

/**
 * Gives a handle the `close()` that the application calls, which rejects if edits were lost. If the
 * handle was opened through a room, it also closes with that room.
 */
export function completeHandle(
  documents: OpenDocuments,
  handle: SharedDocument,
  room: Room | undefined,
): SharedDocument {
  // When we close a handle by ourselves, nobody could catch an error. We then use this plain
  // version, and `waypost.close()` reports the loss later.
  const closeQuietly = handle.close
  const stopFollowingRoom = room && closeWithRoom(room, closeQuietly)

  const close = async () => {
    stopFollowingRoom?.()
    await closeQuietly()

    const loss = documents.unsavedEdits.take(handle.id)
    if (loss !== undefined) {
      throw loss
    }
  }

  return Object.assign(handle, { close, [Symbol.asyncDispose]: close })
}

/** Throws if the room is closed already. Returns a function that stops following the room. */
function closeWithRoom(room: Room, closeHandle: () => Promise<void>): () => void {
  if (room.signal.aborted) {
    void closeHandle()
    throw room.signal.reason
  }

  const onRoomClosed = () => {
    // If the room has failed, an editor may still be attached, so the document keeps saving.
    const wasClosedByApplication = room.error === undefined
    if (wasClosedByApplication) {
      const closing = closeHandle()
      delayClose(room, closing) // `room.close()` resolves only once the document has closed too.
    }
  }

  room.signal.addEventListener('abort', onRoomClosed)
  return () => room.signal.removeEventListener('abort', onRoomClosed)
}
