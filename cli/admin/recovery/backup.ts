// `npx waypost backup`: copies the storage of all objects into a file, while the edge runs.

import {
  isEmptyPage,
  type Page,
  type StoredObject,
} from '../../../protocol/admin/recovery/pages.ts'
import { plural } from '../../../protocol/core/base/format.ts'
import { AdminApi } from '../../admin-api.ts'
import { CommandError } from '../../command-error.ts'
import { say, showProgress } from '../../output.ts'
import { type FilePage, writeBackup } from './backup-file.ts'
import { PARALLEL, secondsSince } from './progress.ts'

export const STORAGE_ROUTE = 'v1/backup/storage'
const USAGE = 'backup https://my-app.example/edge backup.gz'
/** An object that changes while it is being read is read again, up to this many times in total. */
const READS_MAX = 3

export interface BackupCounts {
  objects: number
  rows: number
  /**
   * Objects that changed during every attempt to read them. Their pages do not form a consistent
   * snapshot.
   */
  readonly inconsistent: string[]
}

export async function backup(
  edge: string | undefined,
  file: string | undefined,
  network?: string,
): Promise<void> {
  const api = new AdminApi(edge, USAGE)
  if (file === undefined) {
    throw new CommandError('backup needs the name of a file.', `For example: npx waypost ${USAGE}`)
  }

  const startMs = performance.now()
  const { objects, rows, inconsistent } = await saveBackup(api, file, network)
  say(
    `Saved ${plural(rows, 'row')} of ${plural(objects, 'object')} to ${file} in ${secondsSince(startMs)}.`,
  )

  if (inconsistent.length > 0) {
    throw new CommandError(
      `These objects kept changing: ${inconsistent.join(', ')}.`,
      'Their pages were read at different times, so their backups may be inconsistent.',
    )
  }
}

export async function saveBackup(
  api: AdminApi,
  file: string,
  network: string | undefined,
): Promise<BackupCounts> {
  const counts = { objects: 0, rows: 0, inconsistent: [] }
  await writeBackup(file, readObjects(api, network, counts))
  return counts
}

export async function listObjects(
  api: AdminApi,
  network: string | undefined,
): Promise<StoredObject[]> {
  const all: StoredObject[] = []
  for (;;) {
    // The list continues after the last object that we have.
    const query = { network, ...all.at(-1) }
    const { objects } = await api.request<{ objects: StoredObject[] }>(
      'GET',
      'v1/backup/objects',
      query,
    )

    if (objects.length === 0) {
      return all
    }

    all.push(...objects)
  }
}

/**
 * Yields the pages of all objects. Most objects have only one page, so the first pages of several
 * objects are read in parallel.
 */
export async function* readObjects(
  api: AdminApi,
  network: string | undefined,
  counts: BackupCounts,
): AsyncGenerator<FilePage> {
  const objects = await listObjects(api, network)
  for (let start = 0; start < objects.length; start += PARALLEL) {
    showProgress(`Reading object ${start + 1} of ${objects.length}`)

    const batch = objects.slice(start, start + PARALLEL)
    const firstPages = await Promise.all(
      batch.map(async (object) => ({ object, page: await readPage(api, object) })),
    )

    for (const { object, page } of firstPages) {
      if (!isEmptyPage(page.content)) {
        yield* readObject(api, object, page, counts)
      }
    }
  }
}

/**
 * Yields the pages of one object, and adds it to `counts`. If the object is written to between two
 * pages, we start again from its first page. After READS_MAX reads, we accept the mixed pages.
 */
async function* readObject(
  api: AdminApi,
  object: StoredObject,
  firstPage: Page,
  counts: BackupCounts,
): AsyncGenerator<FilePage> {
  let current = firstPage
  let pageNumber = 0
  let reads = 1
  let rows = 0
  let isInconsistent = false

  for (;;) {
    const { content, next, version } = current
    yield { ...object, page: pageNumber, last: next === null, content }
    rows += content.rows.length + content.entries.length

    if (next === null) {
      break
    }

    current = await readPage(api, object, next)
    pageNumber++

    const hasChanged = current.version !== version
    if (hasChanged && reads < READS_MAX) {
      // Start again, to get a consistent snapshot.
      current = await readPage(api, object)
      reads++
      pageNumber = 0
      rows = 0
    } else if (hasChanged) {
      isInconsistent = true
    }
  }

  counts.objects++
  counts.rows += rows

  if (isInconsistent) {
    counts.inconsistent.push(`${object.binding} ${object.name}`)
  }
}

const readPage = (api: AdminApi, object: StoredObject, cursor?: string) =>
  api.request<Page>('GET', STORAGE_ROUTE, { ...object, cursor })
