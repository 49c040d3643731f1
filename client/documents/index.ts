// `waypost/documents`: local-first Yjs documents that sync through an encrypted log at the edge.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import {
  type CallOptions,
  checkOptions,
  type FeatureHost,
  hostOf,
  loadFailed,
  openHandle,
  type Waypost,
  within,
} from '../core/index.ts'
import type { DocumentMover } from '../users/index.ts'
import type {
  DocumentEvents,
  DocumentOptions,
  ListedDocument,
  ListListener,
  SharedDocument,
} from './api.ts'
import { syncInBackground } from './background-sync.ts'
import { FOLDERS, SUCCESSOR } from './device-log.ts'
import {
  parseUrl,
  privateAccess,
  seedOfPassword,
  sharedAccess,
  urlAccess,
} from './document-access.ts'
import { apiOf, type DocumentApi, reportLossOnClose, reportTo } from './document-handle.ts'
import { OpenDocuments } from './open-documents.ts'
import { problemError } from './problems.ts'
import { limitsOf, type SyncedDocument } from './synced-document.ts'

export type {
  DocumentEvents,
  DocumentMembers,
  DocumentOptions,
  DocumentVersion,
  FieldsOptions,
  ListedDocument,
  ListListener,
  Member,
  Role,
  SharedDocument,
  SharedFields,
} from './api.ts'
export { fields } from './fields.ts'

/** How long `listDocuments` waits for catalogue updates from the identity's other devices. */
const LIST_WAIT_MS = 3_000

/**
 * Opens a document, and resolves with the content stored on this device. The call waits for the
 * edge only when you open a document by its URL for the first time.
 *
 * The document reconnects automatically. If the edge or your `token()` refuses the user, the handle
 * closes and `error` says why. Handles on the same document share one Y.Doc.
 *
 * @throws {WaypostError} `timeout` after `timeoutMs`, `not-allowed` if the URL does not grant
 * access to this identity, `invalid-url` if it is incomplete, or `deleted`.
 * @example
 * const notes = await openDocument(waypost, 'notes')
 * notes.doc.getText('body').insert(0, 'Works offline.')
 */
export async function openDocument(
  waypost: Waypost,
  nameOrUrl: string,
  options: DocumentOptions = {},
): Promise<SharedDocument> {
  const settings = checkArguments(nameOrUrl, options)
  const host = hostOf(waypost, 'documents')
  host.edges.forgetRefusal()
  const found = findAccess(host, nameOrUrl, settings)
  const opened = await openHandle<DocumentEvents, SyncedDocument, DocumentApi>(host, {
    title: 'the document',
    key: found.then(({ access }) => toBase64url(access.id)),
    events: ['status', 'members'],
    limits: options,
    settings: { version: settings.schema, doc: options.doc },
    create: async (resource) => {
      const documents = OpenDocuments.of(host)
      await documents.releaseDoc(settings.doc)
      const { access, replica, note, userIds } = await load(host, nameOrUrl, settings, await found)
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
      const name = settings.url ? undefined : nameOrUrl
      const loadSharing = () => import('./sharing.ts').catch(loadFailed)
      document.useSharing(
        lazy(async () => (await loadSharing()).sharingOf(documents, document.id, name)),
        userIds,
      )
      document.findName = async () =>
        name ??
        (await import('./catalogue.ts').catch(loadFailed)).listedName(documents, document.id, 0)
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
        !settings.url &&
        document.doc !== settings.doc &&
        document.doc.store.clients.size === 0
      )
        Y.applyUpdate(document.doc, await initialUpdate(host.suite.hash, settings.initial))
      return apiOf(OpenDocuments.of(host), document, handle)
    },
  })
  return reportLossOnClose(OpenDocuments.of(host), opened)
}

type Settings = ReturnType<typeof checkArguments>

async function findAccess(host: FeatureHost, nameOrUrl: string, { url, password }: Settings) {
  const documents = OpenDocuments.of(host)
  await documents.erased
  let seed = password === undefined ? undefined : await seedOfPassword(host, nameOrUrl, password)
  if (url !== undefined && url.seed === undefined)
    seed = await host.storage.get(FOLDERS.seed + toBase64url(url.id))
  if (seed) return { access: await sharedAccess(host, seed), seed }
  if (url) return { access: await urlAccess(host, url), seed }
  const [own, isSuccessor] = await Promise.all([
    privateAccess(host, `name ${nameOrUrl}`),
    host.client.hasPredecessor() || host.storage.get(SUCCESSOR + host.self.id),
  ])
  const access = isSuccessor
    ? await (await import('./replacement.ts').catch(loadFailed)).inheritedAccess(
        documents,
        nameOrUrl,
        own,
      )
    : own
  const id = toBase64url(access.id)
  if ((await host.storage.get(FOLDERS.deleted + id)) && !(await documents.hasCopy(id)))
    throw problemError('deleted')
  return { access, seed }
}

/** Loads a document from this device. The returned `note` function records it in the catalogue. */
async function load(
  host: FeatureHost,
  nameOrUrl: string,
  settings: Settings,
  { access, seed }: Awaited<ReturnType<typeof findAccess>>,
) {
  const { url, doc, initial, schema, listed } = settings
  const documents = OpenDocuments.of(host)
  const first = initial && !url ? { initial: () => initialUpdate(host.suite.hash, initial) } : {}
  const [replica, userIds] = await Promise.all([
    documents.load(access, { doc, schema, ...first }),
    host.storage.get(FOLDERS.userIds + toBase64url(access.id)),
  ])
  const item = {
    schema,
    openedAtMs: Date.now(),
    ...(seed && { seed }),
    ...(url ? { invitedTo: url.name ?? '' } : { name: nameOrUrl }),
  }
  const note = () => {
    const bytes = replica.device.rows.reduce((sum, { update }) => sum + update.length, 0)
    if (
      replica.membership.slot &&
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
  return { access, replica, note, userIds }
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
 * Lists the user's documents. Those that others have shared and that are still unopened come first,
 * followed by those that this identity has opened on any device, most recent first.
 *
 * The call waits for the edge for up to three seconds (or half of `timeoutMs`, if that is less),
 * and then returns the list that is stored on this device.
 *
 * @example
 * for (const { name, url } of await listDocuments(waypost)) console.log(name ?? url)
 */
export async function listDocuments(
  waypost: Waypost,
  options: CallOptions = {},
): Promise<ListedDocument[]> {
  checkOptions('listDocuments', options, ['timeoutMs', 'signal'])
  const host = hostOf(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  host.edges.forgetRefusal()
  syncInBackground(documents)
  const edgeWaitMs = Math.min(LIST_WAIT_MS, (options.timeoutMs ?? DEFAULT_TIMEOUT_MS) / 2)
  return within('listDocuments', { ...options, closed: host.signal }, async () =>
    (await import('./catalogue.ts').catch(loadFailed)).listCatalogue(documents, edgeWaitMs),
  )
}

/**
 * Watches the user's list of documents, and returns a function that stops watching. The listener
 * gets the list that is stored on this device, and is called again whenever it changes, for example
 * because another user has shared a document.
 *
 * If the edge refuses this client, the listener gets the error, and you must watch again once the
 * user has signed in.
 *
 * @example
 * const stop = watchDocuments(waypost, (documents) =>
 *   console.log(documents.map(({ name }) => name)),
 * )
 */
export function watchDocuments(waypost: Waypost, listener: ListListener): () => void {
  if (typeof listener !== 'function')
    throw new TypeError('watchDocuments: the listener must be a function')
  const host = hostOf(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  const stopped = new AbortController()
  const signal = AbortSignal.any([host.signal, stopped.signal])
  host.edges.forgetRefusal()
  syncInBackground(documents)
  import('./catalogue.ts')
    .catch(loadFailed)
    .then((code) => code.watchCatalogue(documents, signal, listener))
    .catch((error) => stopped.signal.aborted || listener([], error))
  return () => stopped.abort()
}

/**
 * Removes an unopened shared document from the user's list, on all devices. The user stays a
 * member, and can still open its URL.
 *
 * @throws {WaypostError} `not-found` if the document would stay listed, because it has been opened
 * or has moved to a new identity.
 * @example
 * for (const { url, sharedBy } of await listDocuments(waypost))
 *   if (sharedBy === 'spammer') await dismissDocument(waypost, url)
 */
export async function dismissDocument(
  waypost: Waypost,
  url: string,
  options: CallOptions = {},
): Promise<void> {
  checkOptions('dismissDocument', options, ['timeoutMs', 'signal'])
  const id = parseUrl(String(url))?.id
  if (id === undefined)
    throw new TypeError('dismissDocument: expected the `url` of a listed document')
  const host = hostOf(waypost, 'documents')
  await within('dismissDocument', { ...options, closed: host.signal }, async () =>
    (await import('./catalogue.ts').catch(loadFailed)).dismissShare(
      OpenDocuments.of(host),
      toBase64url(id),
    ),
  )
}

/**
 * Moves the user's documents to a new identity. Do not call it yourself, but pass it to
 * `replaceIdentity`.
 *
 * @example
 * await replaceIdentity(waypost, { secret, documents: moveDocuments })
 */
export const moveDocuments: DocumentMover = async (waypost, next) =>
  (await import('./replacement.ts').catch(loadFailed)).moveAll(waypost, next)

function checkArguments(nameOrUrl: string, options: DocumentOptions) {
  const known = ['password', 'doc', 'initial', 'version', 'listed', 'timeoutMs', 'signal']
  checkOptions('openDocument', options, known)
  if (typeof nameOrUrl !== 'string' || nameOrUrl === '')
    throw new TypeError('openDocument: expected a name or a URL, as a non-empty string')
  const url = parseUrl(nameOrUrl)
  const { password, doc = new Y.Doc(), initial, version: schema = 0, listed = true } = options
  // Reject `password: undefined`, which would silently open a private document instead of the
  // shared one.
  if (
    'password' in options &&
    (typeof password !== 'string' || password === '' || url !== undefined)
  )
    throw new TypeError(
      'openDocument: password must be a non-empty string, and cannot be combined with a URL',
    )
  if (!(doc instanceof Y.Doc))
    throw new TypeError('openDocument: doc must be a Y.Doc. Is yjs installed twice?')
  if (initial !== undefined && typeof initial !== 'function')
    throw new TypeError('openDocument: initial must be a function')
  if (!Number.isInteger(schema) || schema < 0 || schema > 0xffff)
    throw new RangeError('openDocument: version must be a whole number from 0 to 65535')
  if (typeof listed !== 'boolean') throw new TypeError('openDocument: listed must be a boolean')
  return { url, password, doc, initial, schema, listed }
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
