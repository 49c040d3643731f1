// Reads the storage of an edge's Durable Objects through its admin routes, while the edge runs.
//
// An object's storage comes in *pages*, each of which carries the object's current `version`. If
// that changes between two pages, they do not form a snapshot, and we read the object again.

import type { StoredObject } from '../../../protocol/admin/recovery/catalog.ts'
import { isEmptyPage, type Page } from '../../../protocol/admin/recovery/pages.ts'
import type { AdminApi } from '../../admin-api.ts'
import { showProgress } from '../../output.ts'
import type { FilePage } from './backup-file.ts'
import { PARALLEL } from './progress.ts'

export const STORAGE_ROUTE = 'v1/backup/storage'
/** An object that keeps changing is read this many times. The last read is accepted as it is. */
const READS_MAX = 3

/** What was read of one object. */
export interface ObjectReport {
  readonly object: StoredObject
  readonly rows: number
  /** False if the object changed during every read. */
  readonly isSnapshot: boolean
}

/** Lists the objects of one network, or of all. */
export async function listObjects(
  api: AdminApi,
  network: string | undefined,
): Promise<StoredObject[]> {
  const listed: StoredObject[] = []

  for (;;) {
    // The edge continues after the object that the query names.
    const last = listed.at(-1)
    const query = { network, binding: last?.binding, name: last?.name }
    const { objects } = await api.request<{ objects: StoredObject[] }>(
      'GET',
      'v1/backup/objects',
      query,
    )

    if (objects.length === 0) {
      return listed
    }

    listed.push(...objects)
  }
}

/** Yields the pages of all objects that have data, and calls `onObjectRead` after each object. */
export async function* readObjects(
  api: AdminApi,
  network: string | undefined,
  onObjectRead?: (report: ObjectReport) => void,
): AsyncGenerator<FilePage> {
  const objects = await listObjects(api, network)

  for (let start = 0; start < objects.length; start += PARALLEL) {
    showProgress(`Reading object ${start + 1} of ${objects.length}`)

    // Most objects have only one page, so we fetch the first pages of several at once.
    const batch = objects.slice(start, start + PARALLEL)
    const firstPages = await Promise.all(
      batch.map(async (object) => ({ object, page: await fetchPage(api, object) })),
    )

    for (const { object, page } of firstPages) {
      if (!isEmptyPage(page.content)) {
        const report = yield* readObject(api, object, page)
        onObjectRead?.(report)
      }
    }
  }
}

/**
 * Yields the pages of one object, numbered from 0. If the object changes in the meantime, this
 * starts again with page 0, which tells the consumer to discard the object's earlier pages.
 */
async function* readObject(
  api: AdminApi,
  object: StoredObject,
  firstPage: Page,
  attempt = 1,
): AsyncGenerator<FilePage, ObjectReport> {
  let page = firstPage
  let rows = 0
  let isSnapshot = true

  for (let pageNumber = 0; ; pageNumber++) {
    const { content, next: cursor } = page
    const isLastPage = cursor === null

    yield { ...object, page: pageNumber, last: isLastPage, content }
    rows += content.rows.length + content.entries.length

    if (isLastPage) {
      return { object, rows, isSnapshot }
    }

    page = await fetchPage(api, object, cursor)

    const hasChanged = page.version !== firstPage.version
    if (hasChanged) {
      if (attempt < READS_MAX) {
        const newFirstPage = await fetchPage(api, object)
        return yield* readObject(api, object, newFirstPage, attempt + 1)
      }

      isSnapshot = false
    }
  }
}

function fetchPage(api: AdminApi, object: StoredObject, cursor?: string): Promise<Page> {
  return api.request('GET', STORAGE_ROUTE, { ...object, cursor })
}
