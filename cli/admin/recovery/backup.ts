// `npx waypost backup`: copies the storage of all objects into a file, while the edge runs.

import {
  isEmptyPage,
  type Page,
  type StoredObject,
} from '../../../protocol/admin/recovery/pages.ts'
import { AdminApi } from '../../admin-api.ts'
import { CommandError } from '../../command-error.ts'
import { type FilePage, writeBackup } from './backup-file.ts'
import { counted, PARALLEL, say, secondsSince, showProgress } from './progress.ts'

export const STORAGE = 'v1/backup/storage'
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
  readonly changing: string[]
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
  const { objects, rows, changing } = await backUp(api, file, network)
  say(
    `Saved ${counted(rows, 'row')} of ${counted(objects, 'object')} to ${file} in ${secondsSince(startMs)}.`,
  )

  if (changing.length > 0) {
    throw new CommandError(
      `These objects kept changing: ${changing.join(', ')}.`,
      'Their pages were read at different times, so their backups may be inconsistent.',
    )
  }
}

export async function backUp(
  api: AdminApi,
  file: string,
  network: string | undefined,
): Promise<BackupCounts> {
  const counts = { objects: 0, rows: 0, changing: [] }
  await writeBackup(file, readObjects(api, network, counts))
  return counts
}

export async function listObjects(
  api: AdminApi,
  network: string | undefined,
): Promise<StoredObject[]> {
  const all: StoredObject[] = []
  for (;;) {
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
  for (let at = 0; at < objects.length; at += PARALLEL) {
    showProgress(`Reading object ${at + 1} of ${objects.length}`)

    const read = async (object: StoredObject) => [object, await readPage(api, object)] as const
    for (const [object, first] of await Promise.all(objects.slice(at, at + PARALLEL).map(read))) {
      if (!isEmptyPage(first.content)) {
        yield* readObject(api, object, first, counts)
      }
    }
  }
}

async function* readObject(
  api: AdminApi,
  object: StoredObject,
  first: Page,
  counts: BackupCounts,
): AsyncGenerator<FilePage> {
  let [{ content, next, version }, page, reads, rows, isMixed] = [first, 0, 1, 0, false]
  for (;;) {
    yield { ...object, page, last: next === null, content }
    rows += content.rows.length + content.entries.length

    if (next === null) {
      break
    }

    let following = await readPage(api, object, next)
    page++

    if (following.version !== version && reads++ < READS_MAX) {
      ;[following, page, rows] = [await readPage(api, object), 0, 0]
    }

    isMixed ||= page > 0 && following.version !== version
    ;({ content, next, version } = following)
  }

  counts.objects++
  counts.rows += rows

  if (isMixed) {
    counts.changing.push(`${object.binding} ${object.name}`)
  }
}

const readPage = (api: AdminApi, object: StoredObject, cursor?: string) =>
  api.request<Page>('GET', STORAGE, { ...object, cursor })
