// Lists an identity's documents, and syncs the closed ones in the background.
//
// The list (the catalogue) is itself a private document, so it syncs to the identity's other
// devices. It has an item for each document that the identity has opened. A document that someone
// else has shared is listed from its share (shares.ts) until it is first opened. It is never
// downloaded before that, so other users cannot use up this device's storage or bandwidth.

import * as Y from 'yjs'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  type ClosedDocument,
  HISTORY_DAYS,
  planRound,
  type RoundOutcome,
} from '../../protocol/documents/background-sync.ts'
import { UNDELETE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import { type Storage, wallClockMs } from '../core/index.ts'
import type { ListedDocument, ListListener } from './api.ts'
import { FOLDERS } from './device-log.ts'
import { privateAccess, sharedAccess, urlAccess } from './document-access.ts'
import { formatUrl } from './document-url.ts'
import { inherit, isOwn } from './inheritance.ts'
import type { DocumentAccess } from './membership.ts'
import type { CatalogueNote, OpenDocuments } from './open-documents.ts'
import { reportUncaught } from './problems.ts'
import type { Replica } from './replica.ts'
import { roomAccess } from './room-document.ts'
import { deleteShare, type ReceivedShare, ShareInbox } from './shares.ts'
import type { SyncedDocument } from './synced-document.ts'

interface CatalogueItem extends CatalogueNote {
  /** The days on which the document was opened, as days since 1970 in ascending order. */
  readonly days: readonly number[]
}

interface Contents {
  /**
   * The ids of the documents that are reported as deleted, and of which this device has no copy.
   */
  readonly deleted: ReadonlySet<string>
  /** Those of them that an admin may still be able to undelete. */
  readonly recentlyDeleted: Map<string, CatalogueItem>
  /** The documents that this identity has opened and is still a member of, by id. */
  readonly items: Map<string, CatalogueItem>
  readonly unopened: readonly ReceivedShare[]
  /** The names of the documents that the user opens by name, by id. */
  readonly ownNames: ReadonlyMap<string, string | undefined>
  /** True once a device has copied the catalogue of the identity's predecessor into this one. */
  readonly isInherited: boolean
  /** The state of the catalogue's own sync when it was read. */
  readonly sync: Pick<SyncedDocument, 'synced' | 'saved' | 'problem' | 'error'> | undefined
}

const SYNC_TIMEOUT_MS = 60_000
/** How long a round waits for that of another tab, which the browser may have frozen. */
const LOCK_WAIT_MS = 60_000

const idOf = (name: string) => fromBase64url(name) ?? NO_BYTES

/**
 * Syncs the catalogue and lists it. If the edge is unreachable, the list comes from this device's
 * copy of the catalogue.
 */
export async function listCatalogue(
  documents: OpenDocuments,
  edgeWaitMs: number,
  { deleted = false } = {},
): Promise<ListedDocument[]> {
  const contents = await readCatalogue(documents, edgeWaitMs)
  if (!deleted) {
    return listOf(contents)
  }

  const items = contents.recentlyDeleted
  return listOf({ items, unopened: [] }).map((listed) => ({
    ...listed,
    deletedAt: new Date(items.get(listed.id)?.deletedAtMs ?? 0),
  }))
}

/** Resolves to the name under which a document is listed, or to an empty string. */
export async function listedName(
  documents: OpenDocuments,
  id: string,
  edgeWaitMs: number,
): Promise<string> {
  const item = (await readCatalogue(documents, edgeWaitMs)).items.get(id)
  return item?.name ?? item?.invitedTo ?? ''
}

/**
 * Deletes the shares of a document. That would not unlist one that has an item in the catalogue, so
 * this device's copy is checked first.
 */
export async function dismissShare(documents: OpenDocuments, id: string): Promise<void> {
  const item = (await readCatalogue(documents, 0)).items.get(id)
  if (item !== undefined && !item.isUnlisted) {
    throw new WaypostError('not-found', 'this document is not a pending share', {
      hint: 'To take it off the list, open it with `listed: false`.',
    })
  }

  await deleteShare(documents, id)
}

/**
 * Keeps the catalogue connected until the signal aborts, and calls the listener whenever the list
 * or its error has changed.
 */
export async function watchCatalogue(
  documents: OpenDocuments,
  signal: AbortSignal,
  listener: ListListener,
) {
  const catalogue = await Catalogue.load(documents)
  const document = await documents.connect(catalogue.access, catalogue.replica, { signal })
  const updates = new SerialQueue()
  let isQueued = false
  let reported = ''
  let list: ListedDocument[] = []
  const update = async () => {
    isQueued = false

    if (signal.aborted) {
      return
    }

    let { error } = document
    try {
      await catalogue.mergeNotes()
      list = listOf(await catalogue.read(document))
    } catch (cause) {
      error = new WaypostError('storage-failed', 'the list of documents could not be read', {
        cause,
      })
    }

    const before = reported
    reported = JSON.stringify([list, error?.code])

    if (reported !== before && !signal.aborted) {
      listener(list, error)
    }
  }

  const changed = () => {
    if (!isQueued) {
      updates.run(update).catch(reportUncaught)
    }

    isQueued = true
  }

  catalogue.inbox.onChange = changed
  document.doc.on('update', changed)
  document.on('status', changed)
  documents.noteListeners.add(changed)
  changed()

  if (!signal.aborted) {
    await new Promise((resolve) => signal.addEventListener('abort', resolve))
  }

  documents.noteListeners.delete(changed)
  await document.close()
}

/**
 * The shares come first, newest first, and then the other documents, most recently opened first.
 */
function listOf({ items, unopened }: Pick<Contents, 'items' | 'unopened'>): ListedDocument[] {
  const listed = [...items].filter(([, item]) => !item.isUnlisted)
  const opened = listed.sort(([, a], [, b]) => b.openedAtMs - a.openedAtMs)
  const shared = unopened.toReversed().map((share) => [share.document, share] as const)

  return [...shared, ...opened].map(([id, item]: readonly [string, Partial<CatalogueItem>]) => ({
    id,
    url: formatUrl({ id: idOf(id), room: item.room }),
    name: item.name ?? item.invitedTo ?? item.room,
    ...(item.room !== undefined && { room: item.room }),
    sharedBy: item.sharedBy,
    bytes: item.bytes ?? 0,
    openedAt:
      item.openedAtMs === undefined || item.isUnopened ? undefined : new Date(item.openedAtMs),
  }))
}

/**
 * Runs one round of the background sync. A lock prevents other tabs from doing so at the same time.
 * Rejects if the edge refuses this client.
 */
export function syncClosedDocuments(
  documents: OpenDocuments,
  { isRefresh } = { isRefresh: true },
): Promise<RoundOutcome> {
  return withRoundLock(documents.host.storage, async () => {
    const { items, sync } = await readCatalogue(documents, SYNC_TIMEOUT_MS)
    if (sync?.error?.code === 'not-allowed') {
      throw sync.error
    }

    if (!sync?.synced && sync?.problem === undefined) {
      return 'failed'
    }

    const { connection } = (globalThis.navigator ?? {}) as { connection?: { saveData?: boolean } }
    const unsent = await findUnsent(documents)
    const { ids, hasBacklog } = planRound(await describeClosed(documents, items, unsent), {
      dateMs: wallClockMs(),
      isRefresh,
      savesData: connection?.saveData === true,
    })

    let outcome: RoundOutcome = hasBacklog ? 'backlog' : 'done'
    for (const id of ids) {
      documents.host.signal.throwIfAborted()

      if (documents.isOpen(id) && !unsent.has(id)) {
        continue
      }

      const result = await syncDocument(documents, id, items.get(id)).catch(
        documents.host.report.failure('syncing in the background'),
      )
      if (result !== 'done') {
        outcome = 'failed'
      }

      // Further downloads could not be kept either. Documents with unsent edits come first.
      if (result === 'storage-failed' && !unsent.has(id)) {
        break
      }
    }

    return outcome
  })
}

/** The lock only avoids duplicate work, so it is safe to take it from a tab that has stopped. */
async function withRoundLock(
  storage: Storage,
  round: () => Promise<RoundOutcome>,
): Promise<RoundOutcome> {
  const waiting = new AbortController()
  const timer = setTimeout(() => waiting.abort(), LOCK_WAIT_MS)
  const unlock = await storage
    .lock('sync', { signal: waiting.signal })
    .catch((error) => {
      if (!waiting.signal.aborted) {
        throw error
      }

      return storage.lock('sync', { steal: true })
    })
    .finally(() => clearTimeout(timer))

  return round().finally(unlock)
}

/**
 * Resolves to the ids of the documents with stored edits that this client is not sending. Even an
 * open document can have some, if another tab made them while this one was frozen.
 */
async function findUnsent(documents: OpenDocuments): Promise<Set<string | undefined>> {
  const pending = await documents.host.storage.list(FOLDERS.pending)
  const unattended = pending.filter(([key]) => !documents.isSending(key))
  return new Set(unattended.map(([key]) => key.split('/')[1]))
}

async function describeClosed(
  documents: OpenDocuments,
  items: Contents['items'],
  unsent: ReadonlySet<string | undefined>,
): Promise<ClosedDocument[]> {
  const { storage } = documents.host
  const checked = new Map(await storage.list(FOLDERS.checked))

  return [...items]
    .filter(([id, { isUnopened }]) => !isUnopened && (unsent.has(id) || !documents.isOpen(id)))
    .map(([id, { openedAtMs, days, isDeleted }]) => {
      const date = checked.get(FOLDERS.checked + id)
      return {
        id,
        openedAtMs,
        days,
        checkedAtMs: date && (decodeCbor(date)[0] as number),
        hasUnsentEdits: unsent.has(id),
        isReportedDeleted: isDeleted === true,
      }
    })
}

/**
 * Syncs the catalogue, for at most `timeoutMs`, and resolves to its contents. With 0, it reads only
 * this device's copy.
 */
export async function readCatalogue(
  documents: OpenDocuments,
  timeoutMs: number,
): Promise<Contents> {
  const catalogue = await Catalogue.load(documents)
  const { access, replica } = catalogue
  await catalogue.mergeNotes()

  if (!documents.host.self.isPersistent || timeoutMs === 0) {
    return catalogue.read().finally(() => replica.close())
  }

  return runSync(documents, access, replica, { timeoutMs }, (document) => catalogue.read(document))
}

class Catalogue {
  readonly access: DocumentAccess
  readonly replica: Replica
  readonly inbox: ShareInbox
  readonly #documents: OpenDocuments
  /** The shares whose deletion we have requested. */
  readonly #deleted = new Set<string>()

  static async load(documents: OpenDocuments): Promise<Catalogue> {
    const access = await privateAccess(documents.host, 'catalogue')
    const inbox = new ShareInbox(documents)
    const replica = await documents.load(access, { doc: new Y.Doc(), schema: 0 }, inbox.intercept)

    return new Catalogue(documents, access, replica, inbox)
  }

  private constructor(
    documents: OpenDocuments,
    access: DocumentAccess,
    replica: Replica,
    inbox: ShareInbox,
  ) {
    this.#documents = documents
    this.access = access
    this.replica = replica
    this.inbox = inbox
  }

  /** Merges this device's records of opened documents into the catalogue. */
  async mergeNotes(): Promise<void> {
    const { storage } = this.#documents.host
    const { doc, device } = this.replica
    const items = doc.getMap<CatalogueItem>('documents')
    const notes = await storage.list(FOLDERS.opened)
    for (const [key, bytes] of notes) {
      const [, name = '', day] = key.split('/')
      const before = items.get(name)
      const days = [...new Set([...(before?.days ?? []), Number(day)])]
        .sort((a, b) => a - b)
        .slice(-HISTORY_DAYS)
      const item = { ...before, ...(decodeCbor(bytes)[0] as CatalogueNote), days }

      // Each attempt to open a deleted document reports the deletion again.
      const deletedAtMs = before?.isDeleted ? before.deletedAtMs : undefined
      items.set(name, deletedAtMs === undefined ? item : { ...item, deletedAtMs })
    }

    await device.commit()

    if (device.isStored && notes.length > 0) {
      await storage.commit(new Map(notes.map(([key]) => [key, undefined])))
    }
  }

  async read(document?: SyncedDocument): Promise<Contents> {
    const { host } = this.#documents
    const { doc } = this.replica

    if (document?.synced) {
      await inherit(this.#documents, this.replica)
    }

    const shares = await this.inbox.read(document?.synced ?? false)

    // Origins have their own map, so that another device's concurrent note about the same document
    // cannot overwrite them.
    const origins = doc.getMap<Omit<ReceivedShare, 'document' | 'atMs'>>('origins')
    const all = [...doc.getMap<CatalogueItem>('documents')]

    // A copy stays listed and synced, whatever another device reports, until this device has
    // verified the deletion and erased it.
    const deleted = new Set<string>()
    for (const [id, { isDeleted }] of all) {
      if (isDeleted && !(await this.#documents.hasCopy(id))) {
        deleted.add(id)
      }
    }

    const items = new Map(
      all.filter(([id, item]) => (item.isDeleted ? !deleted.has(id) : !item.isRemoved)),
    )
    const deletedAtMs = new Map(
      all.map(([id, item]) => [id, deleted.has(id) ? (item.deletedAtMs ?? 0) : 0]),
    )
    const ownNames = new Map(
      all.filter(([, item]) => isOwn(item)).map(([id, { name }]) => [id, name]),
    )
    const unopened = new Map<string, ReceivedShare>()

    for (const share of shares) {
      const { document: id, atMs, ...origin } = share
      const item = items.get(id)

      // A share from after a deletion means that the document has been undeleted.
      const isNew = item === undefined && atMs > (deletedAtMs.get(id) ?? 0)
      if (isNew) {
        unopened.set(id, unopened.get(id) ?? share)
      } else if (item && item.name === undefined && !origins.has(id)) {
        origins.set(id, origin)
      }
      // We delete a share only when the edge has the catalogue entry that replaces it. If that
      // fails, the next sync tries again.
      else if (document?.synced && document.saved === 'edge' && !this.#deleted.has(id + atMs)) {
        this.#deleted.add(id + atMs)
        deleteShare(this.#documents, id).catch(host.report.failure('deleting a share'))
      }
    }

    for (const [id, item] of items) {
      items.set(id, { ...origins.get(id), ...item })
    }

    await this.#storeSeeds(items)

    const sync = document && {
      synced: document.synced,
      saved: document.saved,
      problem: document.problem,
      error: document.error,
    }

    return {
      items,
      deleted,
      recentlyDeleted: new Map(
        all.filter(([id, item]) => deleted.has(id) && !unopened.has(id) && isRecentlyDeleted(item)),
      ),
      unopened: [...unopened.values()],
      ownNames,
      isInherited: doc.getMap('flags').has('isInherited'),
      sync,
    }
  }

  /** Lets the URL of a password-protected document open it on all of the user's devices. */
  async #storeSeeds(items: ReadonlyMap<string, CatalogueItem>): Promise<void> {
    const { storage } = this.#documents.host
    const stored = new Map(await storage.list(FOLDERS.seed))
    const seeds = new Map<string, Uint8Array>()

    for (const [id, { seed }] of items) {
      if (seed && !stored.has(FOLDERS.seed + id)) {
        seeds.set(FOLDERS.seed + id, seed)
      }
    }

    if (seeds.size > 0) {
      await storage.commit(seeds)
    }
  }
}

function isRecentlyDeleted({ deletedAtMs = 0, isRemoved }: CatalogueItem): boolean {
  return !isRemoved && wallClockMs() < deletedAtMs + UNDELETE_PERIOD_MS
}

/** Resolves to undefined if this device has no key, and the user may no longer get one. */
async function listedAccess(
  documents: OpenDocuments,
  name: string,
  { seed, room }: Partial<CatalogueItem> = {},
): Promise<DocumentAccess | undefined> {
  const { host } = documents
  const id = idOf(name)

  if (room === undefined) {
    return seed ? sharedAccess(host, seed) : urlAccess(host, { id })
  }

  return roomAccess(documents, { name: room }, { id, seed }).catch((error) => {
    if (error.code !== 'not-allowed') {
      throw error
    }

    return undefined
  })
}

/** Unless the result is `done`, the document is worth another attempt soon. */
async function syncDocument(
  documents: OpenDocuments,
  name: string,
  item?: CatalogueItem,
): Promise<'done' | 'failed' | 'storage-failed'> {
  const access = await listedAccess(documents, name, item)
  if (access === undefined) {
    const date = encodeCbor([wallClockMs()], 'date')
    await documents.host.storage.commit(new Map([[FOLDERS.checked + name, date]]))
    return 'done'
  }

  const replica = await documents.load(access, { doc: new Y.Doc(), schema: item?.schema ?? 0 })
  const inspect = async (document?: SyncedDocument) => ({
    isSaved: document?.synced && document.saved === 'edge',
    problem: replica.log.confirmedProblem,
  })

  const limits = { timeoutMs: SYNC_TIMEOUT_MS, finishesDownload: true }
  const { isSaved, problem } = await runSync(documents, access, replica, limits, inspect)

  if (replica.device.hasFailed) {
    return 'storage-failed'
  }

  if (isSaved) {
    return 'done'
  }

  if (problem === undefined || problem === 'quota' || replica.log.refusal?.isPermanent === false) {
    return 'failed'
  }

  if (problem === 'deleted') {
    await documents.erased
    return 'done'
  }

  // A lasting refusal counts as an answer, or such documents would take up every round.
  replica.device.saveCheckedDate(wallClockMs())
  await replica.device.commit()
  return replica.device.hasFailed ? 'storage-failed' : 'done'
}

/**
 * Keeps a replica connected until it is fully synced or cannot sync. Calls `finish`, and then
 * closes the replica. With `finishesDownload`, the timeout is renewed while content keeps arriving,
 * since the next attempt would have to download the checkpoint from its beginning.
 */
async function runSync<Result>(
  documents: OpenDocuments,
  access: DocumentAccess,
  replica: Replica,
  { timeoutMs, finishesDownload = false }: { timeoutMs: number; finishesDownload?: boolean },
  finish: (document?: SyncedDocument) => Promise<Result>,
): Promise<Result> {
  let document: SyncedDocument | undefined
  try {
    const opened = await documents.connect(access, replica, { timeoutMs })
    document = opened

    const isDone = () =>
      opened.syncError !== undefined || (opened.synced && opened.saved === 'edge')

    do {
      const { progress } = replica.log
      await opened.until('sync', isDone, { timeoutMs }).catch((error) => {
        const isDownloading = !opened.synced && replica.log.progress > progress
        if (!finishesDownload || !isDownloading) {
          throw error
        }
      })
    } while (!isDone())
  } catch (error) {
    // The next background sync tries again.
    documents.host.report.failure('syncing in the background')(error)
  }

  return finish(document).finally(() => document?.close())
}
