// Loads and connects a document for the first call of `openDocument()` that asks for it.
//
// Loading yields a *replica*, which syncs a Y.Doc with this device's storage, the edge and peers.
// Connecting wraps that in a `SyncedDocument`, which adds a status and the application's calls. The
// *resource* is the state that all handles on the document share, and closes with the last of them.
// The *catalogue* is the user's list of documents.

import type * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import { loadCode, type Resource } from '../core/index.ts'
import type { FoundDocument } from './access-types.ts'
import type { DocumentEvents } from './api.ts'
import type { DocumentSettings } from './arguments.ts'
import { syncInBackground } from './background-sync.ts'
import { callLimits } from './call-limits.ts'
import { createCatalogueUpdater } from './catalogue-updater.ts'
import { bindResource } from './document-resource.ts'
import type { EarlyDocument } from './early-document.ts'
import { claimEarlyDocument } from './early-documents.ts'
import { initialUpdate } from './initial-content.ts'
import type { OpenDocuments } from './open-documents.ts'
import { reportUncaught } from './problems.ts'
import { loadAttachments } from './queued-files.ts'
import type { Replica } from './replica.ts'
import type { SyncedDocument } from './synced-document.ts'

export async function createSyncedDocument(
  documents: OpenDocuments,
  found: FoundDocument,
  settings: DocumentSettings,
  resource: Resource<DocumentEvents>,
): Promise<SyncedDocument> {
  const { host } = documents
  const suppliedDoc = settings.options.doc

  // The application's Y.Doc may still belong to a document that has stopped syncing.
  await documents.releaseDoc(suppliedDoc)
  resource.closed.throwIfAborted()

  // The page may have shown the stored copy before the client started. We then take that *early*
  // document over, and its handles later move to `resource`. Claiming it also keeps it open, so we
  // release it when the replica has loaded.
  const early = claimEarlyDocument(host.waypost, toBase64url(found.access.id))
  early?.setSuccessor(resource)
  const releaseEarly = () => void early?.release().catch(reportUncaught)
  const replica = await loadReplica(documents, found, settings, early).finally(releaseEarly)

  // If a caller times out, its error should say why the replica is not connected.
  resource.timeoutError = (timeoutMs) => {
    const callOptions = timeoutMs ? { timeoutMs } : {}
    const { timeoutError } = callLimits('openDocument', callOptions, host, replica)
    return timeoutError()
  }

  // Each caller has its own timeout. If all of them give up, `resource.closed` aborts, and
  // `connect` closes the replica again.
  const limits = { signal: resource.closed, timeoutMs: Infinity }

  // The catalogue is updated twice: below, and by `connect` when the document has closed.
  const updateCatalogue = createCatalogueUpdater(documents, found, settings, replica)
  const document = await documents.connect(found.access, replica, limits, updateCatalogue)

  document.markOpenedByApplication()
  bindResource(resource, document, { ownsDoc: suppliedDoc === undefined })
  enableSharing(documents, document, found.origin.name)
  void documents.syncWithPeers(document)
  updateCatalogue()

  if (host.self.isPersistent) {
    syncInBackground(documents)
    persistAfterFirstEdit(document.doc)

    // `attach()` works offline, when it would be too late to download its code.
    loadAttachments().catch(host.report.failure('loading the code for attachments'))
  }

  return document
}

async function loadReplica(
  documents: OpenDocuments,
  { access, wasDeleted }: FoundDocument,
  { options, doc: suppliedOrNewDoc, initial, schema }: DocumentSettings,
  early: EarlyDocument | undefined,
): Promise<Replica> {
  const { suite, waypost } = documents.host

  // An early document already has a Y.Doc, which the application cannot swap for another.
  const doc = early?.doc ?? suppliedOrNewDoc
  const suppliedDoc = options.doc
  if (suppliedDoc !== undefined && suppliedDoc !== doc) {
    throw new TypeError(
      'the document is already open with another `doc`; pass the same one each time',
    )
  }

  const initialOption =
    initial && !wasDeleted ? { initial: () => initialUpdate(suite.hash, initial) } : {}
  const replica = await documents.load(access, { doc, schema, early, ...initialOption })

  // `identify` makes us visible to the others, so the initial presence has to be set before it.
  const { id, connectionId, userId } = waypost
  replica.presence.update(options.presence ?? {})
  replica.presence.identify({ id, connectionId, userId })

  return replica
}

/**
 * Tells `document.members` how to load the code for sharing, and how to find the document's name
 * for invite URLs. If the document was opened by its URL, we look the name up in the catalogue.
 */
function enableSharing(documents: OpenDocuments, document: SyncedDocument, name?: string): void {
  const loadSharing = lazy(async () => {
    const { createSharing } = await loadCode(() => import('./sharing.ts'))
    return createSharing(documents, document.id, name)
  })

  const findName = async () => {
    if (name !== undefined) {
      return name
    }

    const { listedName, readStoredCatalogue } = await loadCode(() => import('./catalogue.ts'))
    return listedName(await readStoredCatalogue(documents), document.id)
  }

  document.members.directory.enable({ loadSharing, findName })
}

/**
 * Requests persistent storage. Without it, browsers may evict a site's data; Safari does so after
 * seven days.
 */
function persistAfterFirstEdit(doc: Y.Doc): void {
  doc.on('update', function onUpdate(_update, _origin, _doc, { local }) {
    if (!local) {
      return
    }

    doc.off('update', onUpdate)

    // The browser is free to decline anyway.
    globalThis.navigator?.storage?.persist?.().catch(() => {})
  })
}
