// Reads an earlier version of a log, for `versionAt()` and for the backend. Few pages do that, so
// it is not a part of connection.ts, which all of them load.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { decode, encode, u64 } from '../../../../protocol/core/base/formats/codec.ts'
import {
  documentFrame,
  VERSION_PAGE,
  type VersionPage,
} from '../../../../protocol/features/documents/frames.ts'
import { SyncFailure } from '../../../../protocol/features/documents/problems.ts'
import type { LogConnection } from './connection.ts'

/**
 * Downloads the newest version that the edge had stored by this date. It keeps the edits of
 * members that have been removed since, because their work was part of that version.
 */
export async function readVersion(
  connection: LogConnection,
  dateMs: number,
): Promise<{ updates: Uint8Array[]; savedAtMs: number }> {
  let page = await requestPage(connection, dateMs, 0)
  let seq = page.after
  const { checkpoint } = page

  const checkpointEntry = await connection.verifyCheckpoint(checkpoint)
  const updates = checkpointEntry ? [await connection.decrypt(checkpointEntry, seq)] : []

  while (page.entries.length > 0) {
    for (const entry of await connection.verifyEdits(page.entries)) {
      seq += 1
      updates.push(await connection.decrypt(entry, seq))
    }

    // Another checkpoint means that the log has been compacted meanwhile.
    page = await requestPage(connection, dateMs, seq)
    if (!equalBytes(page.checkpoint, checkpoint)) {
      throw new SyncFailure()
    }
  }

  return { updates, savedAtMs: page.savedAtMs }
}

async function requestPage(
  connection: LogConnection,
  dateMs: number,
  afterSeq: number,
): Promise<VersionPage> {
  const frame = documentFrame('readVersion', afterSeq, encode(u64, dateMs))
  const { result, payload } = await connection.request(frame, true)

  // The edge has no other reason to refuse this request.
  if (result !== 'ok') {
    throw new WaypostError('not-allowed', 'only an admin can read earlier versions', {
      hint: 'Check `document.role` first.',
    })
  }

  if (payload.length === 0) {
    const problem = 'the edge has no version of the document that is so old'
    throw new WaypostError('not-found', problem, { hint: 'Try a later date.' })
  }

  return decode(VERSION_PAGE, payload)
}
