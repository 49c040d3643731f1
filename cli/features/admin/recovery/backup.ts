// `npx waypost backup`: copies the storage of all objects into a file, while the edge runs. The
// other recovery commands read objects and files with the same functions.

import { once } from 'node:events'
import { createReadStream, createWriteStream, renameSync, rmSync } from 'node:fs'
import { pipeline } from 'node:stream/promises'
import { createGunzip, createGzip } from 'node:zlib'
import { plural } from '../../../../protocol/core/base/format.ts'
import type { StoredObject } from '../../../../protocol/features/admin/recovery/catalog.ts'
import {
  isEmptyPage,
  type Page,
  type PageContent,
} from '../../../../protocol/features/admin/recovery/pages.ts'
import { AdminApi } from '../../../admin-api.ts'
import { CommandError, say, showProgress } from '../../../terminal.ts'

const USAGE = 'backup https://my-app.example/edge backup.gz'

interface BackupSummary {
  readonly objects: number
  readonly rows: number
  /** The names of the objects that changed during every attempt to read them. */
  readonly inconsistent: readonly string[]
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

/** If some objects cannot be read, this saves the others beside `file`, and rejects. */
export async function saveBackup(
  api: AdminApi,
  file: string,
  network: string | undefined,
): Promise<BackupSummary> {
  const reports: ObjectReport[] = []
  const pages = readObjects(api, network, (report) => reports.push(report))
  await writeBackup(file, pages)

  return {
    objects: reports.length,
    rows: reports.reduce((sum, { rows }) => sum + rows, 0),
    inconsistent: reports
      .filter(({ isSnapshot }) => !isSnapshot)
      .map(({ object }) => describe(object)),
  }
}

// ---- reading the objects ------------------------------------------------------------------------

// Each page carries its object's current `version`. If that changes between two pages, they do not
// form a snapshot, and we read the object again.

export const STORAGE_ROUTE = 'v1/backup/storage'
/** An object that keeps changing is read this many times. The last read is accepted as it is. */
const READS_MAX = 3

/** What was read of one object. */
interface ObjectReport {
  readonly object: StoredObject
  readonly rows: number
  /** False if the object changed during every read. */
  readonly isSnapshot: boolean
}

/** Ends a read in which every other object has been read. */
class UnreadableObjects extends CommandError {}

/** The edge answers with these codes if it works, but one object does not. */
const OBJECT_FAILURES = ['internal', 'object-refused']

const describe = ({ binding, name }: StoredObject) => `${binding} ${name}`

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
  const problems: string[] = []

  for (let start = 0; start < objects.length; start += PARALLEL) {
    showProgress(`Reading object ${start + 1} of ${objects.length}`)

    // Most objects have only one page, so we fetch the first pages of several at once.
    const batch = objects.slice(start, start + PARALLEL)
    const reads = batch.map((object) => ({ object, firstPage: fetchPage(api, object) }))
    await Promise.allSettled(reads.map(({ firstPage }) => firstPage))

    for (const { object, firstPage } of reads) {
      try {
        const page = await firstPage
        if (!isEmptyPage(page.content)) {
          const report = yield* readObject(api, object, page)
          onObjectRead?.(report)
        }
      } catch (error) {
        problems.push(explainObjectFailure(object, error))
      }
    }
  }

  if (problems.length > 0) {
    const summary = `${plural(problems.length, 'object')} could not be read:`
    throw new UnreadableObjects([summary, ...problems].join('\n'))
  }
}

/** Throws the error again if it would stop every other object too. */
function explainObjectFailure(object: StoredObject, error: unknown): string {
  if (error instanceof CommandError && OBJECT_FAILURES.includes(error.code ?? '')) {
    return `${describe(object)}: ${error.message}`
  }

  throw error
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

// ---- the file -----------------------------------------------------------------------------------

// A backup file is gzipped JSON Lines: a header, then the pages of each object in order, then an
// end marker. The gzip checksum detects corruption, and the end marker detects truncation.

const CHUNK_BYTES = 2 ** 18
const HEADER = '{"waypostBackup":1}'
const END = '{"end":true}'
/**
 * The zlib strategy that uses only Huffman coding. It removes the overhead of base64, and does not
 * search for repeated strings, which would be a waste of time because most of the data is
 * encrypted.
 */
const HUFFMAN_ONLY = 2

/**
 * One page in a backup file. If an object changed while it was being read, its pages start again
 * from 0.
 */
export interface FilePage extends StoredObject {
  readonly page: number
  readonly last: boolean
  readonly content: PageContent
}

/** Writes a backup. An existing file at this path is replaced only when the new one is complete. */
async function writeBackup(path: string, pages: AsyncIterable<FilePage>): Promise<void> {
  const partial = `${path}.partial`
  let unreadable: UnreadableObjects | undefined

  async function* lines() {
    yield `${HEADER}\n`

    try {
      for await (const page of pages) {
        yield `${JSON.stringify(page)}\n`
      }
    } catch (error) {
      if (!(error instanceof UnreadableObjects)) {
        throw error
      }

      unreadable = error
    }

    yield `${END}\n`
  }

  try {
    rmSync(partial, { force: true })
    const file = createWriteStream(partial, { mode: 0o600, flags: 'wx', flush: true })
    await once(file, 'open')
    await pipeline(lines, createGzip({ strategy: HUFFMAN_ONLY, chunkSize: CHUNK_BYTES }), file)

    if (unreadable !== undefined) {
      const incomplete = `${path}.incomplete`
      renameSync(partial, incomplete)
      throw new CommandError(unreadable.message, `All other objects are saved in ${incomplete}.`)
    }

    renameSync(partial, path)
  } catch (error) {
    // Any other error comes from reading the pages, and already explains itself.
    const isFileError = error instanceof Error && 'syscall' in error
    if (!isFileError) {
      throw error
    }

    throw new CommandError(`${path} cannot be written: ${error.message}`)
  } finally {
    rmSync(partial, { force: true })
  }
}

/** Yields the pages of a backup, after checking that the whole file is intact. */
export async function* readBackup(path: string): AsyncGenerator<FilePage> {
  // The first pass only checks the file, so that a damaged backup restores nothing.
  let first: string | undefined
  let last: string | undefined

  try {
    for await (const line of readLines(path)) {
      first ??= line
      last = line
    }
  } catch (error) {
    throw new CommandError(
      `${path} cannot be read: ${(error as Error).message}`,
      'Nothing was restored.',
    )
  }

  if (first !== HEADER || last !== END) {
    throw new CommandError(`${path} is not a complete backup of Waypost.`, 'Nothing was restored.')
  }

  for await (const line of readLines(path)) {
    if (line !== HEADER && line !== END) {
      yield JSON.parse(line)
    }
  }
}

async function* readLines(path: string): AsyncGenerator<string> {
  const text = createGunzip({ chunkSize: CHUNK_BYTES }).setEncoding('utf8')
  pipeline(createReadStream(path), text).catch(() => {}) // Reading `text` throws the same error.

  let unfinished = ''
  for await (const chunk of text as AsyncIterable<string>) {
    // A chunk continues the unfinished line, and each line break in it begins a new one.
    const [continuation, ...lines] = chunk.split('\n')
    unfinished += continuation

    for (const line of lines) {
      yield unfinished
      unfinished = line
    }
  }
}

// ---- timing and parallel requests ---------------------------------------------------------------

/** How many requests run concurrently. */
const PARALLEL = 8

export const secondsSince = (startMs: number) =>
  `${((performance.now() - startMs) / 1_000).toFixed(1)} s`

/** Runs `work` on the items with limited concurrency, and stops at the first error. */
export async function inParallel<Item>(
  items: AsyncIterable<Item> | Iterable<Item>,
  work: (item: Item) => Promise<unknown>,
  workers = PARALLEL,
): Promise<void> {
  // The workers share one iterator, so each item goes to one of them, and an error ends it for all.
  async function* iterate() {
    yield* items
  }
  const shared = iterate()

  const worker = async () => {
    for await (const item of shared) {
      await work(item)
    }
  }

  await Promise.all(Array.from({ length: workers }, worker))
}
