// Downloads an earlier version of a document. The edge sends it in pages: a *checkpoint* (a
// snapshot of the log's beginning) if there was one at that time, and then the edits after it.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { ConnectionManager } from './connection-manager.ts'
import type { EntryOpener } from './entry-opener.ts'
import type { LogConnection } from './log-connection.ts'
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
  connections: ConnectionManager,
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
    const { problem } = toInterruption(error)

    const isCuredByReconnecting = problem === undefined
    if (isCuredByReconnecting) {
      connections.handleFailure(connection, error)
      return undefined
    }

    // A failed verification throws an internal error, so we give the application a public one.
    throw problem === 'unverified' ? problemError(problem) : error
  }
}

/**
 * Unlike the current log, a version keeps all edits of removed members. A removal vouches only for
 * entries of the current log, so their older work would otherwise be missing.
 */
async function readPages(
  connection: LogConnection,
  opener: EntryOpener,
  dateMs: number,
): Promise<StoredVersion> {
  const updates: Uint8Array[] = []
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

  return { updates: opener.withoutHarmful(updates), savedAtMs: page.savedAtMs }
}
