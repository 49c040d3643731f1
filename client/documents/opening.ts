// Opens a handle on a document whose id and keys are known, or about to be.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import { checkOptions, type FeatureHost, loadCode, openHandle } from '../core/index.ts'
import type { DocumentEvents, DocumentOptions, SharedDocument } from './api.ts'
import { syncInBackground } from './background-sync.ts'
import type { DocumentUrl } from './document-access.ts'
import { apiOf, type DocumentApi, reportLossOnClose, reportTo } from './document-handle.ts'
import type { DocumentAccess } from './membership.ts'
import { type CatalogueNote, OpenDocuments } from './open-documents.ts'
import { limitsOf, type SyncedDocument } from './synced-document.ts'

export interface FoundDocument {
  readonly access: DocumentAccess
  /** How the user has found the document, for the catalogue. */
  readonly origin: Pick<CatalogueNote, 'name' | 'invitedTo' | 'seed' | 'room'>
  /** True if this device has erased the document, which therefore needs no initial content. */
  readonly wasDeleted?: boolean
}

type Settings = ReturnType<typeof checkSettings>

export function checkSettings(options: DocumentOptions, url?: DocumentUrl) {
  const known = ['password', 'doc', 'initial', 'version', 'listed', 'timeoutMs', 'signal']
  checkOptions('openDocument', options, known)
  const { password, doc = new Y.Doc(), initial, version: schema = 0, listed = true } = options

  // Reject `password: undefined`, which would silently open a private document instead of the
  // shared one.
  const isPassword = typeof password === 'string' && password !== ''
  if ('password' in options && (!isPassword || url !== undefined)) {
    throw new TypeError(
      'openDocument: password must be a non-empty string, and cannot be combined with a URL',
    )
  }
  if (!(doc instanceof Y.Doc)) {
    throw new TypeError('openDocument: doc must be a Y.Doc. Is yjs installed twice?')
  }
  if (initial !== undefined && typeof initial !== 'function') {
    throw new TypeError('openDocument: initial must be a function')
  }
  if (!Number.isInteger(schema) || schema < 0 || schema > 0xffff) {
    throw new RangeError('openDocument: version must be a whole number from 0 to 65535')
  }
  if (typeof listed !== 'boolean') {
    throw new TypeError('openDocument: listed must be a boolean')
  }

  return { options, password, doc, initial: url ? undefined : initial, schema, listed }
}

export async function openFound(
  host: FeatureHost,
  found: Promise<FoundDocument>,
  settings: Settings,
): Promise<SharedDocument> {
  const { options } = settings
  const opened = await openHandle<DocumentEvents, SyncedDocument, DocumentApi>(host, {
    title: 'the document',
    key: found.then(({ access }) => toBase64url(access.id)),
    events: ['status', 'members'],
    limits: options,
    settings: { version: settings.schema, doc: options.doc },
    create: async (resource) => {
      const documents = OpenDocuments.of(host)
      await documents.releaseDoc(settings.doc)
      const { access, replica, note } = await load(host, settings, await found)
      resource.timeoutError = (timeoutMs) =>
        limitsOf('openDocument', timeoutMs ? { timeoutMs } : {}, host, replica).late()
      // If every caller has given up, this closes the replica again.
      const document = await documents.connect(
        access,
        replica,
        { signal: resource.closed, timeoutMs: Infinity },
        note,
      )
      reportTo(resource, document, options.doc === undefined)

      const { name } = (await found).origin
      const loadSharing = () => loadCode(() => import('./sharing.ts'))
      document.enableSharing(
        lazy(async () => (await loadSharing()).sharingOf(documents, document.id, name)),
      )
      document.findName = async () =>
        name ??
        (await loadCode(() => import('./catalogue.ts'))).listedName(documents, document.id, 0)
      void documents.syncWithPeers(document)
      note()
      if (host.isPersistent) {
        syncInBackground(documents)
        persistAfterFirstEdit(settings.doc)
      }
      return document
    },
    api: async (document, handle) => {
      const { invitation } = (await found).access
      // The caller that opened the document first may have had no invitation to a higher role, or
      // no initial content.
      if (invitation && document.doc !== settings.doc) document.acceptInvitation(invitation)
      if (
        settings.initial &&
        document.role !== 'read' &&
        document.doc !== settings.doc &&
        document.doc.store.clients.size === 0
      )
        Y.applyUpdate(document.doc, await initialUpdate(host.suite.hash, settings.initial))
      return apiOf(OpenDocuments.of(host), document, handle)
    },
  })
  return reportLossOnClose(OpenDocuments.of(host), opened)
}

/** Loads a document from this device. The returned `note` function records it in the catalogue. */
async function load(
  host: FeatureHost,
  settings: Settings,
  { access, origin, wasDeleted }: FoundDocument,
) {
  const { doc, initial, schema, listed } = settings
  const documents = OpenDocuments.of(host)
  const first =
    initial && !wasDeleted ? { initial: () => initialUpdate(host.suite.hash, initial) } : {}
  const replica = await documents.load(access, { doc, schema, ...first })
  const item = {
    schema,
    openedAtMs: Date.now(),
    ...origin,
  }
  const note = () => {
    const bytes = replica.device.rows.reduce((sum, { update }) => sum + update.length, 0)
    if (
      replica.membership.role !== undefined &&
      !['removed', 'deleted', 'refused'].includes(replica.log.problem ?? '')
    )
      documents.note(access, {
        ...item,
        bytes,
        isUnlisted: !listed,
        isRemoved: false,
        isDeleted: false,
        isUnopened: false,
      })
  }
  return { access, replica, note }
}

/**
 * Requests persistent storage. Without it, browsers may evict a site's data; Safari does so after
 * seven days.
 */
function persistAfterFirstEdit(doc: Y.Doc): void {
  doc.on('update', function onUpdate(_update, _origin, _doc, { local }) {
    if (!local) return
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
  const updateOf = (clientID: number) => {
    const doc = Object.assign(new Y.Doc(), { clientID })
    initial(doc)
    return Y.encodeStateAsUpdate(doc)
  }
  const digest = await hash.sha256(updateOf(0))
  return updateOf(new DataView(digest.buffer, digest.byteOffset).getUint32(0))
}
