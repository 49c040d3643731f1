// `waypost/documents`: Yjs documents that open from this device, and sync through an encrypted log at the edge.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import { DOCUMENT_RETRY_MS } from '../../protocol/documents/limits.ts'
import {
  type CallOptions,
  checkOptions,
  type FeatureHost,
  hostOf,
  loadFailed,
  type Waypost,
} from '../core/index.ts'
import type { DocumentOptions, ListedDocument, SharedDocument } from './api.ts'
import { within } from './deadline.ts'
import { FOLDERS } from './device-log.ts'
import { linkAccess, ownAccess, seedOfPassword, sharedAccess } from './document-access.ts'
import { parseLink } from './document-link.ts'
import { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'

export type {
  DocumentMembers,
  DocumentOptions,
  DocumentProblem,
  FieldsOptions,
  ListedDocument,
  Member,
  Role,
  SharedDocument,
  SharedFields,
} from './api.ts'
export { fields } from './fields.ts'

/** The documents that the application opens get the network first. */
const FIRST_SYNC_MS = 3_000
const SYNC_PERIOD_MS = 10 * 60_000
/** How long `listDocuments` waits for the lists of the identity's other devices. */
const LIST_WAIT_MS = 3_000

/**
 * Opens a document, and resolves with the content that this device has. Only the first opening of a link waits for the edge.
 *
 * The document reconnects by itself. If the edge or your `token()` refuses the user, `problem` becomes `refused`, and `error` says why.
 *
 * @throws {WaypostError} `timeout` after `timeoutMs`, or `not-allowed` if a link does not let this identity in.
 * @example
 * const notes = await openDocument(waypost, 'notes')
 * notes.doc.getText('body').insert(0, 'Works offline.')
 */
export async function openDocument(
  waypost: Waypost,
  nameOrLink: string,
  options: DocumentOptions = {},
): Promise<SharedDocument> {
  const settings = checked(nameOrLink, options)
  const host = hostOf(waypost, 'documents')
  host.edges.forgetRefusal()
  let replica: Replica | undefined
  const deadline = { ...options, closed: host.signal, cause: () => replica?.log.cause }
  return within('openDocument', deadline, async (signal) => {
    const loaded = await load(host, nameOrLink, settings)
    replica = loaded.replica
    const documents = OpenDocuments.of(host)
    // If the deadline has passed, this closes the replica again.
    const limits = { signal, timeoutMs: options.timeoutMs ?? DEFAULT_TIMEOUT_MS }
    const document = await documents.connect(loaded.access, replica, limits, loaded.note)
    void documents.link(document, waypost)
    loaded.note()
    if (host.isPersistent) {
      syncLater(documents)
      persistAfterFirstEdit(settings.doc)
    }
    return document
  })
}

/** Reads a document from this device. `note` records it for the catalogue. */
async function load(host: FeatureHost, nameOrLink: string, settings: ReturnType<typeof checked>) {
  const { link, password, doc, initial, schema } = settings
  const documents = OpenDocuments.of(host)
  let seed = password === undefined ? undefined : await seedOfPassword(host, nameOrLink, password)
  if (link !== undefined && link.seed === undefined)
    seed = await host.storage.get(FOLDERS.seed + toBase64url(link.id))
  const access = await (seed
    ? sharedAccess(host, seed)
    : link
      ? linkAccess(host, link)
      : ownAccess(host, `name ${nameOrLink}`))
  const first = initial && !link ? { initial: () => initialUpdate(host.suite.hash, initial) } : {}
  const replica = await documents.load(access, { doc, schema, ...first })
  const item = { schema, openedAtMs: Date.now(), ...(seed && { seed }), ...(!link && { name: nameOrLink }) }
  const note = () => {
    const bytes = replica.device.rows.reduce((sum, { update }) => sum + update.length, 0)
    if (replica.membership.slot) documents.note(access, { ...item, bytes })
  }
  return { access, replica, note }
}

/** Browsers evict the storage of sites that did not ask to keep it. Safari does after seven days. */
function persistAfterFirstEdit(doc: Y.Doc): void {
  doc.on('update', function ask(_update, _origin, _doc, { local }) {
    if (!local) return
    doc.off('update', ask)
    globalThis.navigator?.storage?.persist?.().catch(() => {}) // The browser is free to decline anyway.
  })
}

/**
 * Resolves to the documents that this identity has opened on any device, the latest first. It waits up to three seconds for the edge, or
 * half of `timeoutMs` if that is less, and then answers with what this device knows.
 *
 * @example
 * for (const { name, link } of await listDocuments(waypost)) console.log(name ?? link)
 */
export async function listDocuments(waypost: Waypost, options: CallOptions = {}): Promise<ListedDocument[]> {
  checkOptions('listDocuments', options, ['timeoutMs', 'signal'])
  const host = hostOf(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  host.edges.forgetRefusal()
  if (host.isPersistent) syncLater(documents)
  const edgeWaitMs = Math.min(LIST_WAIT_MS, (options.timeoutMs ?? DEFAULT_TIMEOUT_MS) / 2)
  return within('listDocuments', { ...options, closed: host.signal }, async () =>
    (await import('./catalogue.ts').catch(loadFailed)).listCatalogue(documents, edgeWaitMs),
  )
}

/** Starts the background sync, unless it runs already. */
function syncLater(documents: OpenDocuments, delayMs = FIRST_SYNC_MS): void {
  const run = async () => {
    let waitMs: number | undefined = SYNC_PERIOD_MS
    try {
      await (await import('./catalogue.ts')).syncClosedDocuments(documents)
    } catch (error) {
      // Open documents report a refusal. The next `openDocument` or `listDocuments` starts the sync again.
      if (error instanceof WaypostError && error.code === 'not-allowed') waitMs = undefined
      else waitMs = DOCUMENT_RETRY_MS
    }
    documents.syncTimer = undefined
    if (waitMs !== undefined) syncLater(documents, waitMs)
  }
  if (documents.host.signal.aborted) return
  documents.syncTimer ??= setTimeout(run, delayMs)
  // A process in Node does not stay alive for this.
  ;(documents.syncTimer as { unref?: () => void }).unref?.()
}

function checked(nameOrLink: string, options: DocumentOptions) {
  checkOptions('openDocument', options, ['password', 'doc', 'initial', 'schema', 'timeoutMs', 'signal'])
  if (typeof nameOrLink !== 'string' || nameOrLink === '')
    throw new TypeError('openDocument: expected a name or a link, as a string that is not empty')
  const link = parseLink(nameOrLink)
  const { password, doc = new Y.Doc(), initial, schema = 0 } = options
  // A missing password must not open a private document in place of the shared one.
  if ('password' in options && (typeof password !== 'string' || password === '' || link !== undefined))
    throw new TypeError('openDocument: password must be a string that is not empty. A link needs none')
  if (!(doc instanceof Y.Doc))
    throw new TypeError('openDocument: doc must be a Y.Doc. Is yjs installed twice?')
  if (initial !== undefined && typeof initial !== 'function')
    throw new TypeError('openDocument: initial must be a function')
  if (!Number.isInteger(schema) || schema < 0 || schema > 0xffff)
    throw new RangeError('openDocument: schema must be a whole number from 0 to 65535')
  return { link, password, doc, initial, schema }
}

/** The Yjs client id is a hash of the content. So all devices make the same update, and the content appears once. */
async function initialUpdate(hash: Hash, initial: (doc: Y.Doc) => void): Promise<Uint8Array> {
  const updateOf = (clientID: number) => {
    const doc = Object.assign(new Y.Doc(), { clientID })
    initial(doc)
    return Y.encodeStateAsUpdate(doc)
  }
  const digest = await hash.sha256(updateOf(0))
  return updateOf(new DataView(digest.buffer, digest.byteOffset).getUint32(0))
}
