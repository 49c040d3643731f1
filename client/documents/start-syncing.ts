// Starts the engine of a document that the application has opened (application-document.ts).
//
// Loading yields a *replica*, which syncs a Y.Doc with this device's storage, the edge and peers.
// Starting wraps that in a `SyncedDocument`, which adds a status and the application's calls. The
// *catalogue* is the user's list of documents.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import { getFeatureHost, loadCode, type ReadyWaypost } from '../core/index.ts'
import { getEdges, isServer } from '../core/internals.ts'
import type { FoundDocument } from './access-types.ts'
import type { DocumentSettings, DocumentTarget } from './arguments.ts'
import { syncInBackground } from './background-sync.ts'
import { createCatalogueUpdater } from './catalogue-updater.ts'
import { findAccess } from './find-access.ts'
import { canOpenOffline, waitForAdmission } from './first-admission.ts'
import { initialUpdate } from './initial-content.ts'
import { OpenDocuments } from './open-documents.ts'
import { loadAttachments } from './queued-files.ts'
import type { ReplicaOptions } from './replica-options.ts'
import { saveShortcut } from './shortcuts.ts'
import type { SyncEngine } from './sync-engine.ts'
import type { SyncedDocument } from './synced-document.ts'
import { hasContent } from './updates.ts'

/** Finds the document's id and keys. Only a room without a password may need the edge for that. */
export async function findDocument(
  waypost: ReadyWaypost,
  target: DocumentTarget,
): Promise<FoundDocument> {
  const host = getFeatureHost(waypost, 'documents')
  getEdges(host).forgetRefusal() // The user may have signed in since an edge refused us.

  const found = await findAccess(host, target)

  // With this, the next page load can show the document before its client has started. The password
  // itself must not be stored, so the seed that it has yielded stands in for it.
  if (host.self.isPersistent && !isServer()) {
    const store = { storage: host.storage, suite: host.suite, identityId: host.self.id }
    saveShortcut(store, { ...target, seed: found.origin.seed }, toBase64url(found.access.id)).catch(
      host.report.failure("storing a document's shortcut"),
    )
  }

  return found
}

export async function startSyncing(
  waypost: ReadyWaypost,
  found: FoundDocument,
  settings: DocumentSettings,
  application: Required<Pick<ReplicaOptions, 'doc' | 'presence' | 'takeEdits'>>,
): Promise<SyncEngine> {
  const host = getFeatureHost(waypost, 'documents')
  const registry = OpenDocuments.of(host)
  const { access, wasDeleted } = found
  const { initial, schema } = settings

  // The application's Y.Doc may still belong to a document that has stopped syncing.
  await registry.releaseDoc(application.doc)

  const initialOption =
    initial && !wasDeleted ? { initial: () => initialUpdate(host.suite.hash, initial) } : {}
  const replica = await registry.load(access, { ...application, schema, ...initialOption })

  // This makes us visible to the others.
  const { id, connectionId, userId } = waypost
  replica.presence.identify({ id, connectionId, userId })

  // The catalogue is updated once we know our role, and again when the document has closed.
  const updateCatalogue = createCatalogueUpdater(registry, found, settings, replica)
  const document = await registry.start(access, replica, updateCatalogue)
  document.markOpenedByApplication()
  updateCatalogue()

  const admit = async (signal: AbortSignal) => {
    signal.throwIfAborted()

    if (!canOpenOffline(replica.membership)) {
      await waitForAdmission(document, access, { signal, timeoutMs: Infinity })
      updateCatalogue()
    }

    enableSharing(registry, document, found.origin.name)
    void registry.syncWithPeers(document)

    if (host.self.isPersistent) {
      syncInBackground(registry)
      persistAfterFirstEdit(document.doc)

      // `attach()` works offline, when it would be too late to download its code.
      loadAttachments().catch(host.report.failure('loading the code for attachments'))
    }
  }

  return { document, registry, admit }
}

/** Applies a later call's invitation, which may grant a higher role, and its initial content. */
export async function applyLaterCall(
  { document, registry: { host } }: SyncEngine,
  target: DocumentTarget,
  { initial }: DocumentSettings,
): Promise<void> {
  if (target.url?.invitationSeed !== undefined) {
    const { invitation } = (await findAccess(host, target)).access
    document.acceptInvitation(invitation as NonNullable<typeof invitation>)
  }

  if (initial !== undefined && !hasContent(document.doc) && document.role !== 'read') {
    Y.applyUpdate(document.doc, await initialUpdate(host.suite.hash, initial))
  }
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
