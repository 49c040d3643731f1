// Loads and connects a document for the first call of `openDocument()` that asks for it.
//
// Loading yields a *replica*, which syncs a Y.Doc with this device's storage, the edge and peers.
// Connecting wraps that in a `SyncedDocument`, which adds a status and the application's calls. The
// *resource* is the state that all handles on the document share, and closes with the last of them.

import type * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import { loadCode, type Resource } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type { DocumentEvents } from './api.ts'
import type { DocumentSettings } from './arguments.ts'
import { syncInBackground } from './background-sync.ts'
import { callLimits } from './call-limits.ts'
import type { DocumentOrigin } from './catalogue-items.ts'
import { connectHandles } from './document-handle.ts'
import type { EarlyDocument } from './early-document.ts'
import { claimEarlyDocument } from './early-documents.ts'
import { initialUpdate } from './initial-content.ts'
import type { OpenDocuments } from './open-documents.ts'
import { ACCESS_PROBLEMS, reportUncaught } from './problems.ts'
import type { Replica } from './replica.ts'
import type { SyncedDocument } from './synced-document.ts'

export interface FoundDocument {
  /** The document's id, and the keys that open it. */
  readonly access: DocumentAccess
  /** How the user has found the document, for the user's list. */
  readonly origin: DocumentOrigin
  /** True if this device has erased the document, which therefore needs no initial content. */
  readonly wasDeleted?: boolean
}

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

  // If the page has shown the stored copy before the client started, we take that *early* document
  // over. Our reference keeps it from ending while we load.
  const early = claimEarlyDocument(host.waypost, toBase64url(found.access.id))
  early?.setSuccessor(resource)
  const dropOurReference = () => void early?.release().catch(reportUncaught)
  const replica = await loadReplica(documents, found, settings, early).finally(dropOurReference)

  // If a caller times out, its error should say why the replica is not connected.
  resource.timeoutError = (timeoutMs) =>
    callLimits('openDocument', timeoutMs ? { timeoutMs } : {}, host, replica).timeoutError()

  // Each caller has its own timeout. If all of them give up, `resource.closed` aborts, and
  // `connect` closes the replica again.
  const limits = { signal: resource.closed, timeoutMs: Infinity }
  const updateList = createListUpdater(documents, found, settings, replica)
  const document = await documents.connect(found.access, replica, limits, updateList)

  connectHandles(resource, document, { ownsDoc: suppliedDoc === undefined })
  enableSharing(documents, document, found.origin.name)
  void documents.syncWithPeers(document)
  updateList()

  if (host.self.isPersistent) {
    syncInBackground(documents)
    persistAfterFirstEdit(document.doc)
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

  const doc = early?.doc ?? suppliedOrNewDoc
  if (options.doc !== undefined && options.doc !== doc) {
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
 * Returns the function that updates the document's item in the user's list. It runs when the
 * document has opened, and again when it has closed, because its size may have changed.
 */
function createListUpdater(
  documents: OpenDocuments,
  { access, origin }: FoundDocument,
  { schema, listed }: DocumentSettings,
  { membership, logSync, storedCopy }: Replica,
): () => void {
  const opening = { schema, openedAtMs: Date.now(), ...origin }

  return () => {
    const lacksAccess = membership.role === undefined || ACCESS_PROBLEMS.includes(logSync.problem)
    if (lacksAccess) {
      return
    }

    documents.notes.add(access, {
      ...opening,
      bytes: storedCopy.rows.reduce((sum, { update }) => sum + update.length, 0),
      isUnlisted: !listed,
      isRemoved: false,
      isDeleted: false,
      isUnopened: false,
    })
  }
}

/**
 * Gives the member list its access to the user directory, and to the document's name for invite
 * URLs. If the document was opened by its URL, `name` is undefined and is looked up.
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
