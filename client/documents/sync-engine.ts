// A document's *engine* consists of the parts of a running client that carry out the application's
// calls on it. This file is loaded before the client has started, so it imports only types.

import type { PrivateDocument } from './api.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { SyncedDocument } from './synced-document.ts'

export interface SyncEngine {
  /** Keeps the Y.Doc in sync with this device's storage, the edge and peers. */
  readonly document: SyncedDocument
  /** Tracks everything that this client has open. */
  readonly registry: OpenDocuments
  /** Resolves once we know that we are a member, and rejects if the edge says otherwise. */
  admit(signal: AbortSignal): Promise<void>
}

/** A private document whose engine has started, for the code that is built on one. */
export interface OpenedDocument {
  readonly handle: PrivateDocument
  readonly engine: SyncEngine
}
