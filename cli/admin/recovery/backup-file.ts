// A backup file is gzipped JSON Lines: a header, then the pages of each object in order, then an
// end marker. The gzip checksum detects corruption, and the end marker detects truncation.

import { once } from 'node:events'
import { createReadStream, createWriteStream, renameSync, rmSync } from 'node:fs'
import { pipeline } from 'node:stream/promises'
import { createGunzip, createGzip } from 'node:zlib'
import type { StoredObject } from '../../../protocol/admin/recovery/catalog.ts'
import type { PageContent } from '../../../protocol/admin/recovery/pages.ts'
import { CommandError } from '../../command-error.ts'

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
export async function writeBackup(path: string, pages: AsyncIterable<FilePage>): Promise<void> {
  const partial = `${path}.partial`
  async function* lines() {
    yield `${HEADER}\n`

    for await (const page of pages) {
      yield `${JSON.stringify(page)}\n`
    }

    yield `${END}\n`
  }

  try {
    rmSync(partial, { force: true })
    const file = createWriteStream(partial, { mode: 0o600, flags: 'wx', flush: true })
    await once(file, 'open')
    await pipeline(lines, createGzip({ strategy: HUFFMAN_ONLY, chunkSize: CHUNK_BYTES }), file)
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
