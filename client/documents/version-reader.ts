// Downloads an earlier version of a document. The edge sends it in pages: a *checkpoint* (a
// snapshot of the log's beginning) if there was one at that time, and then the edits after it.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { EntryOpener } from './entry-opener.ts'
import type { LogConnection } from './log-connection.ts'
import type { LogConnector } from './log-connector.ts'
import { problemError } from './problems.ts'
import { toInterruption } from './sync-errors.ts'
import { SyncFailure } from './sync-failure.ts'

/** The content of an earlier version, and when the edge stored the last part of it. */
export interface StoredVersion {
  readonly updates: Uint8Array[]
  readonly savedAtMs: number
}

/**
 * Resolves to the newest version that the edge had stored by this date, or to undefined if the
 * caller should try again on the next connection.
 */
export async function readVersion(
  connections: LogConnector,
  opener: EntryOpener,
  dateMs: number,
): Promise<StoredVersion | undefined> {
  const connection = connections.latest
  if (connection === undefined) {
    return undefined
  }

  try {
    return await readPages(connection, opener, dateMs)
  } catch (error) {
    // An error without a `problem` only calls for a new connection.
    const { problem } = toInterruption(error)
    if (problem === undefined) {
      connections.handleFailure(connection, error)
      return undefined
    }

    // A failed verification throws an internal error, so we give the application a public one.
    throw problem === 'unverified' ? problemError(problem) : error
  }
}

/**
 * Downloads, verifies and decrypts all pages of a version. It keeps the edits of members that have
 * been removed since, because their work was part of that version.
 */
async function readPages(
  connection: LogConnection,
  opener: EntryOpener,
  dateMs: number,
): Promise<StoredVersion> {
  const updates: Uint8Array[] = []

  // The log's entries are numbered. We ask for those after a number, starting with 0. `page.after`
  // is the number before the page's first entry, which on the first page is the checkpoint's.
  let page = await connection.readVersion(dateMs, 0)
  let seq = page.after

  const { checkpoint } = page
  if (checkpoint.length > 0) {
    const entry = await opener.verifyCheckpoint(checkpoint)
    updates.push(await opener.decrypt(connection, seq, entry))
  }

  while (page.entries.length > 0) {
    for (const entry of await opener.verifyEdits(page.entries)) {
      seq += 1
      updates.push(await opener.decrypt(connection, seq, entry))
    }

    page = await connection.readVersion(dateMs, seq)
    if (!equalBytes(page.checkpoint, checkpoint)) {
      throw SyncFailure.reconnect('the log was compacted')
    }
  }

  // An update is harmful if applying it would damage a Y.Doc.
  return { updates: opener.withoutHarmful(updates), savedAtMs: page.savedAtMs }
}
