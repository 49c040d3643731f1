// A document's *engine* consists of the parts of a running client that carry out the application's
// calls on it. This file is loaded before the client has started, so it imports only types.

import type { SharedDocument } from './api.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { SyncedDocument } from './synced-document.ts'

export interface SyncEngine {
  /** Keeps the Y.Doc in sync with this device's storage, the edge and peers. */
  readonly document: SyncedDocument
  /** Tracks everything that this client has open. */
  readonly registry: OpenDocuments
}

/** The result of opening a document in a running client. */
export interface OpenedDocument {
  /** The object that the application gets. */
  readonly handle: SharedDocument
  readonly engine: SyncEngine
}
