// Connects an open document (synced-document.ts) to its *handles*, the objects that
// `openDocument()` returns. Each call gets its own handle, and all of them share one `Resource`,
// which holds their common state. opening.ts calls these functions.
//
// A Y.Doc cannot refuse an edit, so closing needs more care than elsewhere. When a document closes
// by itself, for example because the user's login has ended, an editor is usually still attached to
// it. Its edits are therefore saved on the device until the application calls `close()`. An edit
// after that call is lost, and is reported as an uncaught error.

import type { Transaction } from 'yjs'
import type { OpenHandle, Resource, Room } from '../core/index.ts'
import { delayClose } from '../core/internals.ts'
import type { DocumentEvents, SharedDocument } from './api.ts'
import {
  createDocumentApi,
  type DocumentApi,
  enginesByHandle,
  type HandleSource,
  type SyncEngine,
} from './document-api.ts'
import type { OpenDocuments } from './open-documents.ts'
import { reportUncaught } from './problems.ts'
import type { SyncedDocument } from './synced-document.ts'

/** The document that most recently used each Y.Doc. */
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

  const updateState = () => {
    // Once the device's copy of the document is erased or discarded, no more edits can be saved. So
    // we end the handles at once, instead of waiting for the application to call `close()`.
    if (document.isErased || document.problem === 'discarded') {
      resource.end(document.error)
      return
    }

    if (document.hasEnded) {
      resource.setState('closed', document.error)
    } else if (document.synced) {
      resource.setState('connected', document.error)
    } else {
      const hasConnectedBefore = resource.state !== 'connecting'
      resource.setState(hasConnectedBefore ? 'reconnecting' : 'connecting', document.error)
    }
  }

  const reportLateEdit = (
    _update: unknown,
    _origin: unknown,
    _doc: unknown,
    { local }: Transaction,
  ) => {
    if (!local) {
      return
    }

    doc.off('update', reportLateEdit)

    // The edit is not lost if the application has reopened the document with this Y.Doc.
    if (documentsByDoc.get(doc) === document) {
      reportUncaught(resource.closedError())
    }
  }

  document.on('status', updateState)
  updateState()
  doc.once('destroy', () => void resource.end())

  // This runs when the last handle has closed. From then on, nothing saves the Y.Doc's edits.
  resource.onEnd = () =>
    document.close(() => {
      if (ownsDoc) {
        doc.on('update', reportLateEdit)
      }
    })

  // All callers may have given up while the document was being opened. The resource has then ended
  // before it had `onEnd`, so we call that ourselves.
  if (resource.closed.aborted) {
    void resource.onEnd()
  }
}

/**
 * Closes the handle when the application closes the room, and throws if the room is closed already.
 * If the room fails instead, an editor may still be attached, so the document keeps saving.
 */
export function closeWithRoom(handle: SharedDocument, room: Room): void {
  const release = handle.close
  if (room.signal.aborted) {
    void release()
    throw room.signal.reason
  }

  const onRoomClosed = () => {
    if (room.error === undefined) {
      delayClose(room, release())
    }
  }
  room.signal.addEventListener('abort', onRoomClosed)

  const close = () => {
    room.signal.removeEventListener('abort', onRoomClosed)
    return release()
  }
  Object.assign(handle, { close })
}

/**
 * Wraps the handle's `close()`, so that it rejects if edits were lost. Only the application's own
 * call does that. When the client closes a handle by itself, nobody could catch the error, so such
 * a loss is reported by `waypost.close()` instead.
 */
export function reportLossOnClose(
  documents: OpenDocuments,
  handle: SharedDocument,
): SharedDocument {
  const release = handle.close
  const close = async () => {
    await release()

    const loss = documents.takeLoss(handle.id)
    if (loss !== undefined) {
      throw loss
    }
  }

  return Object.assign(handle, { close, [Symbol.asyncDispose]: close })
}

/** Builds the methods of one handle on a document that the client has opened. */
export function createHandleApi(
  engine: SyncEngine,
  handle: OpenHandle<DocumentEvents>,
): DocumentApi {
  const document = engine.synced
  const { id, doc, url, presence } = document
  const source: HandleSource = {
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

  const api = createDocumentApi(source, handle)
  enginesByHandle.set(api, engine)
  handle.addCleanup(
    document.on('status', () => handle.listeners.emit('status', api as SharedDocument)),
  )
  handle.addCleanup(document.on('members', (members) => handle.listeners.emit('members', members)))

  return api
}
