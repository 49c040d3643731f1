// Ties an open document (synced-document.ts) to its `Resource`, which holds the state of all the
// *handles* that `openDocument()` has returned for it. This happens once for each document.
//
// A Y.Doc cannot refuse an edit, so a document closes in two stages:
//
// 1. It stops syncing, for example because the user's login has ended, and the handles' `state`
//    becomes `closed`. An editor is usually still attached, so edits are still saved on the device.
// 2. The resource ends, normally when the application has called `close()` on the last handle.
//    Nothing is saved after that, and a later edit is reported as an uncaught error.

import type { Resource } from '../core/index.ts'
import type { DocumentEvents } from './api.ts'
import { lostEditError, reportUncaught } from './problems.ts'
import type { SyncedDocument } from './synced-document.ts'

/** The document that most recently used each Y.Doc, which the application may reuse. */
const documentsByDoc = new WeakMap<object, SyncedDocument>()

/**
 * Keeps the handles' state in step with the document, and closes the document with the last handle.
 *
 * `ownsDoc` is false if the application supplied the Y.Doc. It may go on using such a Y.Doc after
 * the document has closed.
 */
export function bindResource(
  resource: Resource<DocumentEvents>,
  document: SyncedDocument,
  { ownsDoc }: { readonly ownsDoc: boolean },
): void {
  const { doc } = document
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
  const { error, hasStoppedSyncing, synced } = document

  // Once the device's copy is erased or discarded, no more edits can be saved. So we skip to the
  // second stage, instead of waiting for the application to call `close()`.
  if (document.isErased || document.problem === 'discarded') {
    resource.end(error)
  } else if (hasStoppedSyncing) {
    resource.setState('closed', error)
  } else if (synced) {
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
      reportUncaught(lostEditError(resource.error))
    }
  })
}
