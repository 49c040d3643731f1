// Lists an identity's documents, and syncs the closed ones in the background.
//
// The list (the catalogue) is itself a private document, so it syncs to the identity's other devices.

import * as Y from 'yjs'
import { concat } from '../../protocol/core/base/bytes.ts'
import { decodeCbor } from '../../protocol/core/base/cbor.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DAY_MS, NO_BYTES } from '../../protocol/core/base/units.ts'
import { parseDocumentFrame, SYNC_ITEM_BYTES } from '../../protocol/documents/frames.ts'
import { SYNC_DOCUMENTS_MAX } from '../../protocol/documents/limits.ts'
import type { ListedDocument } from './api.ts'
import { FOLDERS } from './device-log.ts'
import { formatUrl, privateAccess, sharedAccess, urlAccess } from './document-access.ts'
import type { DocumentAccess } from './membership.ts'
import type { CatalogueNote, OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'

/** How many days of usage history the catalogue keeps for each document. */
const HISTORY_DAYS = 90
const RECENT_DAYS = 7
const FREQUENT_DOCUMENTS = 50

/**
 * Groups document ids by sync priority: those opened in the last week, then the 50 opened most often in the
 * last 90 days, then the rest.
 */
export function syncPhases(
  items: ReadonlyMap<string, { readonly days: readonly number[] }>,
  nowMs: number,
): string[][] {
  const daysWithin = (id: string, span: number) =>
    items.get(id)?.days.filter((day) => day >= nowMs / DAY_MS - span).length ?? 0
  const ids = [...items.keys()].sort((a, b) => daysWithin(b, HISTORY_DAYS) - daysWithin(a, HISTORY_DAYS))
  const recent = ids.filter((id) => daysWithin(id, RECENT_DAYS) > 0)
  const older = ids.filter((id) => daysWithin(id, RECENT_DAYS) === 0)
  const frequent = older.filter((id) => daysWithin(id, HISTORY_DAYS) > 0).slice(0, FREQUENT_DOCUMENTS)
  return [recent, frequent, older.slice(frequent.length)]
}

interface CatalogueItem extends CatalogueNote {
  /** The days on which the document was opened, as days since 1970 in ascending order. */
  readonly days: readonly number[]
}

const SYNC_TIMEOUT_MS = 60_000

const idOf = (name: string) => fromBase64url(name) ?? NO_BYTES

/** Syncs the catalogue and lists it. If the edge is unreachable, the list comes from this device's copy of the catalogue. */
export async function listCatalogue(documents: OpenDocuments, edgeWaitMs: number): Promise<ListedDocument[]> {
  const items = await readCatalogue(documents, edgeWaitMs)
  return [...items]
    .map(([id, { name, bytes, openedAtMs }]) => ({
      url: formatUrl({ id: idOf(id) }),
      name,
      bytes,
      openedAt: new Date(openedAtMs),
    }))
    .sort((a, b) => b.openedAt.getTime() - a.openedAt.getTime())
}

/**
 * Syncs the documents with unsent edits first, then the rest in the order of `syncPhases`. A lock prevents other tabs from syncing at
 * the same time. Rejects if the edge is unreachable.
 */
export async function syncClosedDocuments(documents: OpenDocuments): Promise<void> {
  const { storage } = documents.host
  const release = await storage.lock('sync')
  try {
    const items = await readCatalogue(documents, SYNC_TIMEOUT_MS)
    const unsent = new Set((await storage.list(FOLDERS.pending)).map(([key]) => key.split('/')[1] ?? ''))
    const savesData = (globalThis.navigator as { connection?: { saveData?: boolean } })?.connection?.saveData
    const phases = syncPhases(items, Date.now()).slice(0, savesData ? -1 : undefined)
    const names = [...new Set([...unsent, ...phases.flat()])].filter((name) => items.has(name))
    while (names.length > 0) {
      const batch = names.splice(0, SYNC_DOCUMENTS_MAX).filter((name) => !documents.isOpen(name))
      const hasChanges = await findChanged(documents, batch)
      for (const [index, name] of batch.entries())
        if (hasChanges[index] || unsent.has(name)) await syncDocument(documents, name, items.get(name))
    }
  } finally {
    release()
  }
}

/**
 * Merges this device's records of opened documents into the catalogue, and then syncs the catalogue. Resolves to the items, keyed by
 * document id.
 */
async function readCatalogue(
  documents: OpenDocuments,
  timeoutMs: number,
): Promise<Map<string, CatalogueItem>> {
  const { storage, isPersistent } = documents.host
  const access = await privateAccess(documents.host, 'catalogue')
  const notes = await storage.list(FOLDERS.opened)
  const replica = await documents.load(access, { doc: new Y.Doc(), schema: 0 })
  const items = replica.doc.getMap<CatalogueItem>('documents')
  for (const [key, bytes] of notes) {
    const [, name = '', day] = key.split('/')
    const before = items.get(name)
    const days = [...new Set([...(before?.days ?? []), Number(day)])]
      .sort((a, b) => a - b)
      .slice(-HISTORY_DAYS)
    items.set(name, { ...before, ...(decodeCbor(bytes)[0] as CatalogueNote), days })
  }
  await replica.device.commit()
  const changes = new Map<string, Uint8Array | undefined>()
  if (replica.device.isStored) for (const [key] of notes) changes.set(key, undefined)
  await (isPersistent ? runSync(documents, access, replica, timeoutMs) : replica.close())
  const stored = new Map(await storage.list(FOLDERS.seed))
  for (const [name, { seed }] of items)
    if (seed && !stored.has(FOLDERS.seed + name)) changes.set(FOLDERS.seed + name, seed)
  if (changes.size > 0) await storage.commit(changes)
  return new Map(items.entries())
}

/**
 * Asks the edge in one request which documents have changed. For a document that has never been synced in the background, we send an
 * all-zero access key. The edge does not recognise that key, and so reports the document as changed.
 */
async function findChanged({ host, edge }: OpenDocuments, names: string[]): Promise<boolean[]> {
  if (names.length === 0) return []
  const requests = names.map(async (name) => {
    const id = idOf(name)
    const cursor = await host.storage.get(FOLDERS.cursor + name)
    return concat([id, cursor ?? new Uint8Array(SYNC_ITEM_BYTES - id.length)])
  })
  const body = concat(await Promise.all(requests))
  const response = await edge.fetch('v1/documents/sync', { method: 'POST', body, signal: host.signal })
  if (response.status === 403) throw new WaypostError('not-allowed', 'the edge refused to sync documents')
  if (!response.ok) throw new Error(`the edge answered the sync request with status ${response.status}`)
  return response.json()
}

async function syncDocument(documents: OpenDocuments, name: string, item?: CatalogueItem): Promise<void> {
  const { host } = documents
  const access = await (item?.seed ? sharedAccess(host, item.seed) : urlAccess(host, { id: idOf(name) }))
  const replica = await documents.load(access, { doc: new Y.Doc(), schema: item?.schema ?? 0 })
  await runSync(documents, access, replica, SYNC_TIMEOUT_MS)
  const cursor = parseDocumentFrame(replica.log.readFrame)?.payload
  await host.storage.commit(new Map([[FOLDERS.cursor + name, cursor]]))
}

/** Keeps a replica connected until it is fully synced or reports a problem, then closes it. */
async function runSync(
  documents: OpenDocuments,
  access: DocumentAccess,
  replica: Replica,
  timeoutMs: number,
) {
  try {
    const document = await documents.connect(access, replica, { timeoutMs })
    const isDone = () => document.problem !== undefined || (document.synced && document.saved === 'edge')
    await document.until('sync', isDone, { timeoutMs }).finally(() => document.close())
  } catch (error) {
    documents.host.reportFailure('syncing in the background')(error) // The next background sync tries again.
  }
}
