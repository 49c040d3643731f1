// The second half of `openDocument()`. calls.ts derives the document's id and keys, and this file
// loads the document, connects it, and returns a *handle*, the object that the application holds.
//
// A *replica* connects a Y.Doc to this device's storage, to the edge and to peers. An *early*
// document is one that the page has shown from storage before the client started. The *catalogue*
// is the private document that lists all of the user's other documents.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import { type FeatureHost, loadCode, openHandle, type Room } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type { DocumentEvents, SharedDocument } from './api.ts'
import type { DocumentSettings } from './arguments.ts'
import { syncInBackground } from './background-sync.ts'
import { callLimits } from './call-limits.ts'
import type { CatalogueNote } from './catalogue-notes.ts'
import { DOCUMENT_EVENTS, type DocumentApi } from './document-api.ts'
import {
  closeWithRoom,
  connectHandles,
  createHandleApi,
  reportLossOnClose,
} from './document-handle.ts'
import type { EarlyDocument } from './early-document.ts'
import { claimEarlyDocument } from './early-documents.ts'
import { OpenDocuments } from './open-documents.ts'
import { ACCESS_PROBLEMS, reportUncaught } from './problems.ts'
import type { SyncedDocument } from './synced-document.ts'

export interface FoundDocument {
  readonly access: DocumentAccess
  /** How the user has found the document, for the catalogue. */
  readonly origin: Pick<CatalogueNote, 'name' | 'invitedTo' | 'seed' | 'room'>
  /** True if this device has erased the document, which therefore needs no initial content. */
  readonly wasDeleted?: boolean
}

/**
 * Opens a handle. All handles on the same document share one `SyncedDocument`, so `create` runs
 * only for the first caller, while `api` runs for every caller.
 */
export async function openFound(
  host: FeatureHost,
  found: Promise<FoundDocument>,
  settings: DocumentSettings,
  room?: Room,
): Promise<SharedDocument> {
  const { options } = settings
  const newHandle = await openHandle<DocumentEvents, SyncedDocument, DocumentApi>(host, {
    title: 'the document',
    key: found.then(({ access }) => toBase64url(access.id)),
    events: DOCUMENT_EVENTS,
    limits: options,
    settings: { version: settings.schema, doc: options.doc },
    create: async (resource) => {
      const documents = OpenDocuments.of(host)

      // The application's Y.Doc may still belong to a document that has stopped syncing.
      await documents.releaseDoc(settings.doc)

      const { access } = await found
      resource.closed.throwIfAborted()

      // If the page already shows this document, the replica takes it over. The application's early
      // handles move over only later, and until then they must keep this document open.
      const early = claimEarlyDocument(host.waypost, toBase64url(access.id))
      early?.keepOpen(resource)

      const loading = loadReplica(host, settings, await found, early)
      const { replica, recordInCatalogue } = await loading.finally(() => {
        early?.release().catch(reportUncaught)
      })

      resource.timeoutError = (timeoutMs) =>
        callLimits('openDocument', timeoutMs ? { timeoutMs } : {}, host, replica).timeoutError()

      // Each caller has its own timeout. If all of them give up, `resource.closed` aborts, and this
      // call closes the replica again.
      const document = await documents.connect(
        access,
        replica,
        { signal: resource.closed, timeoutMs: Infinity },
        recordInCatalogue,
      )

      connectHandles(resource, document, { ownsDoc: options.doc === undefined })

      enableSharing(documents, document, (await found).origin.name)
      void documents.syncWithPeers(document)
      recordInCatalogue()

      if (host.self.isPersistent) {
        syncInBackground(documents)
        persistAfterFirstEdit(document.doc)
      }

      return document
    },
    api: async (document, handle) => {
      const { invitation } = (await found).access

      // If the document was already open, `create` did not see this caller's arguments. So we apply
      // its invitation, which may grant a higher role, and its initial content here.
      const isFirstCaller = document.doc === settings.doc
      if (invitation && !isFirstCaller) {
        document.acceptInvitation(invitation)
      }

      const isEmpty = document.doc.store.clients.size === 0
      if (settings.initial && !isFirstCaller && isEmpty && document.role !== 'read') {
        Y.applyUpdate(document.doc, await initialUpdate(host.suite.hash, settings.initial))
      }

      if (options.presence !== undefined) {
        document.presence.update(options.presence)
      }

      return createHandleApi({ synced: document, registry: OpenDocuments.of(host) }, handle)
    },
  })

  if (room !== undefined) {
    closeWithRoom(newHandle, room)
  }

  return reportLossOnClose(OpenDocuments.of(host), newHandle)
}

/**
 * Gives the member list its access to the user directory, and to the document's name for invite
 * URLs. If the document was opened by its URL, `name` is undefined and comes from the catalogue.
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

  document.members.enableSharing({ loadSharing, findName })
}

/**
 * Loads a document from this device's storage. The caller runs the returned `recordInCatalogue`
 * when the document opens and again when it closes, to update its item in the catalogue.
 */
async function loadReplica(
  host: FeatureHost,
  settings: DocumentSettings,
  { access, origin, wasDeleted }: FoundDocument,
  early: EarlyDocument | undefined,
) {
  const { options, initial, schema, listed } = settings
  const documents = OpenDocuments.of(host)

  const doc = early?.doc ?? settings.doc
  if (options.doc !== undefined && options.doc !== doc) {
    throw new TypeError(
      'the document is already open with another `doc`; pass the same one each time',
    )
  }

  const initialOption =
    initial && !wasDeleted ? { initial: () => initialUpdate(host.suite.hash, initial) } : {}
  const replica = await documents.load(access, { doc, schema, early, ...initialOption })

  // `identify` makes us visible to the others, so the initial presence has to be set before it.
  const { id, connectionId, userId } = host.waypost
  replica.presence.update(options.presence ?? {})
  replica.presence.identify({ id, connectionId, userId })

  const item = { schema, openedAtMs: Date.now(), ...origin }

  const recordInCatalogue = () => {
    const { membership, logSync, storedCopy } = replica
    const lacksAccess = membership.role === undefined || ACCESS_PROBLEMS.includes(logSync.problem)
    if (lacksAccess) {
      return
    }

    documents.notes.add(access, {
      ...item,
      bytes: storedCopy.rows.reduce((sum, { update }) => sum + update.length, 0),
      isUnlisted: !listed,
      isRemoved: false,
      isDeleted: false,
      isUnopened: false,
    })
  }

  return { replica, recordInCatalogue }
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

/**
 * Builds the initial content with a Yjs client id derived from the content's hash. All devices then
 * produce the same update, so the content is not duplicated.
 */
async function initialUpdate(hash: Hash, initial: (doc: Y.Doc) => void): Promise<Uint8Array> {
  const buildUpdate = (clientID: number) => {
    const doc = Object.assign(new Y.Doc(), { clientID })
    initial(doc)
    return Y.encodeStateAsUpdate(doc)
  }

  // The content is built twice: with a fixed id to get its hash, and then with the derived id.
  const digest = await hash.sha256(buildUpdate(0))
  const clientId = new DataView(digest.buffer, digest.byteOffset).getUint32(0)

  return buildUpdate(clientId)
}
