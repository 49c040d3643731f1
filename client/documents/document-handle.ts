// Builds a *handle*, the object that a running client's `openDocument()` returns. Each call gets
// its own, and all handles on a document share one *engine*, which keeps the document in sync.
//
// A handle's *lifetime* holds its listeners, and gives it its `state`, `error`, `signal` and `on`.

import type { OpenHandle, Room } from '../core/index.ts'
import { delayClose } from '../core/internals.ts'
import type { DocumentEvents, SharedDocument } from './api.ts'
import { createDocumentApi, type DocumentSource } from './document-api.ts'
import type { SyncEngine } from './sync-engine.ts'

/** If the document was opened through a room, the handle also closes with that room. */
export function createHandle(
  engine: SyncEngine,
  lifetime: OpenHandle<DocumentEvents>,
  room: Room | undefined,
): SharedDocument {
  const { document, registry } = engine
  const stopFollowingRoom = room && closeWithRoom(room, lifetime)

  // A document that has only stopped syncing still saves edits, so `saved` goes on changing.
  const { listeners } = lifetime
  const stopReportingStatus = document.on('status', () => listeners.emit('status', handle))
  lifetime.addCleanup(() => {
    if (!document.hasStoppedSyncing) {
      stopReportingStatus()
    }
  })

  // Only the application's own call rejects if edits were lost. When we close the lifetime by
  // ourselves, nobody could catch that error, so `waypost.close()` reports the loss later.
  const close = async () => {
    stopFollowingRoom?.()
    stopReportingStatus()
    await lifetime.close()

    const loss = registry.unsavedEdits.take(document.id)
    if (loss !== undefined) {
      throw loss
    }
  }

  const api = createDocumentApi(toSource(engine), lifetime)
  const handle: SharedDocument = lifetime.expose(api, close)

  lifetime.addCleanup(document.on('members', (members) => listeners.emit('members', members)))

  return handle
}

function toSource(engine: SyncEngine): DocumentSource {
  const { document } = engine
  const { id, doc, url, presence } = document

  return {
    id,
    doc,
    url,
    presence,
    engine,
    get role() {
      return document.role
    },
    get saved() {
      return document.ownWorkSaved
    },
  }
}

/** Throws if the room is closed already. Returns a function that stops following the room. */
function closeWithRoom(room: Room, lifetime: OpenHandle<DocumentEvents>): () => void {
  if (room.signal.aborted) {
    void lifetime.close()
    throw room.signal.reason
  }

  const onRoomClosed = () => {
    // If the room has failed, an editor may still be attached, so the document keeps saving.
    const wasClosedByApplication = room.error === undefined
    if (wasClosedByApplication) {
      const closing = lifetime.close()
      delayClose(room, closing) // `room.close()` resolves only once the document has closed too.
    }
  }

  room.signal.addEventListener('abort', onRoomClosed)
  return () => room.signal.removeEventListener('abort', onRoomClosed)
}
