// A document's *engine* consists of the parts of a running client that carry out the application's
// calls on it. This file is loaded before the client has started, so it imports only types.

import type { OpenDocuments } from './open-documents.ts'
import type { SyncedDocument } from './synced-document.ts'

export interface SyncEngine {
  /** Keeps the Y.Doc in sync with this device's storage, the edge and peers. */
  readonly document: SyncedDocument
  /** Tracks everything that this client has open. */
  readonly registry: OpenDocuments
}

/**
 * The engine behind each object that a running client's `openDocument()` has returned.
 *
 * An application can get a document before its client has started (early-handle.ts). Once it has,
 * that file calls `openDocument()` itself, and finds the engine of the result here.
 */
export const enginesByApi = new WeakMap<object, SyncEngine>()
