// The second half of `openDocument()`. Once the document's id and keys have been derived, this file
// returns a *handle*, the object that the application holds.
//
// All handles on the same document share one `SyncedDocument`. The first call creates that
// (first-opening.ts), and later calls only add a handle to it.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type FeatureHost, type OpenHandle, openHandle, type Room } from '../core/index.ts'
import type { FoundDocument } from './access-types.ts'
import type { DocumentEvents } from './api.ts'
import type { DocumentSettings } from './arguments.ts'
import { DOCUMENT_EVENTS } from './document-api.ts'
import { createHandle } from './document-handle.ts'
import { createSyncedDocument } from './first-opening.ts'
import { initialUpdate } from './initial-content.ts'
import { OpenDocuments } from './open-documents.ts'
import type { OpenedDocument } from './sync-engine.ts'
import type { SyncedDocument } from './synced-document.ts'

/** What a handle is built from. `lifetime` is the core's record of this one caller. */
interface HandleParts {
  readonly document: SyncedDocument
  readonly lifetime: OpenHandle<DocumentEvents>
}

/** `finding` is still pending, so that the call's timeout covers the derivation of the keys too. */
export async function openFound(
  host: FeatureHost,
  finding: Promise<FoundDocument>,
  settings: DocumentSettings,
  room?: Room,
): Promise<OpenedDocument> {
  const { options } = settings
  const documents = OpenDocuments.of(host)
  let didCreate = false

  const parts = await openHandle<DocumentEvents, SyncedDocument, HandleParts>(host, {
    title: 'the document',
    key: finding.then(({ access }) => toBase64url(access.id)),
    events: DOCUMENT_EVENTS,
    limits: options,

    // A later call fails if it passes other values for these options than the first.
    settings: { version: settings.schema, doc: options.doc },

    // This runs only if the document is not open yet.
    create: async (resource) => {
      didCreate = true
      return createSyncedDocument(documents, await finding, settings, resource)
    },

    // This runs for every call.
    api: async (document, lifetime) => {
      if (!didCreate) {
        await applyToOpenDocument(host, document, await finding, settings)
      }

      if (options.presence !== undefined) {
        document.presence.update(options.presence)
      }

      return { document, lifetime }
    },
  })

  const engine = { document: parts.document, registry: documents }
  return { handle: createHandle(engine, parts.lifetime, room), engine }
}

/** Applies a later call's invitation, which may grant a higher role, and its initial content. */
async function applyToOpenDocument(
  host: FeatureHost,
  document: SyncedDocument,
  { access: { invitation } }: FoundDocument,
  { initial }: DocumentSettings,
): Promise<void> {
  if (invitation !== undefined) {
    document.acceptInvitation(invitation)
  }

  // Yjs keeps one list of operations for each client that has edited the document.
  const isEmpty = document.doc.store.clients.size === 0
  if (initial !== undefined && isEmpty && document.role !== 'read') {
    Y.applyUpdate(document.doc, await initialUpdate(host.suite.hash, initial))
  }
}
