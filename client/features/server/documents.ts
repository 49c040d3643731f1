// Reads, edits and restores the documents of rooms for the application's server.
//
// The backend decrypts and appends a document's updates for us. We apply them here, in the calling
// process, because a malicious writer can make that take minutes, and the backend serves every
// room.

import { hasErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { KIB, MIB } from '../../../protocol/core/base/units.ts'
import {
  DOCUMENT_LOG_BYTES_MAX,
  JOB_BYTES_MAX,
  type JobInput,
} from '../../../protocol/features/server/jobs.ts'
import {
  buildCheckpoint,
  type Doc,
  mergeInHalves,
  replayIntoDoc,
  restoringUpdate,
  visitRanges,
} from '../documents/yjs.ts'
import type { Transport } from './transport.ts'

/** Leaves space for the rest of the job. The edge would refuse a larger checkpoint too. */
const CHECKPOINT_BYTES_MAX = JOB_BYTES_MAX - KIB
/**
 * Above this size of the log, we refuse edits that add content. That leaves space for the deletions
 * which make the content fit in a checkpoint again.
 */
const GROWTH_BYTES_MAX = DOCUMENT_LOG_BYTES_MAX - MIB

export async function read(transport: Transport, version: JobInput<'readDocument'>): Promise<Doc> {
  return replayIntoDoc(await readAndCompact(transport, version))
}

export async function edit<Result>(
  transport: Transport,
  room: string,
  change: (doc: Doc) => Result,
): Promise<Awaited<Result>> {
  const log = await readAndCompact(transport, { room })
  const doc = replayIntoDoc(log)
  const updates: Uint8Array[] = []
  doc.on('update', (update) => updates.push(update))

  const result = await change(doc)

  if (updates.length > 0) {
    const update = mergeInHalves(updates)
    checkGrowth(log, update, GROWTH_BYTES_MAX)
    await append(transport, room, update)
  }

  return result
}

export async function restore(transport: Transport, room: string, at: Date): Promise<void> {
  const earlier = await read(transport, { room, at })
  const log = await readAndCompact(transport, { room })
  const latest = replayIntoDoc(log)

  let update: Uint8Array
  try {
    update = restoringUpdate(latest, earlier)
  } catch (cause) {
    const problem = 'restoreDocument: the content is nested too deeply to replace'
    throw new WaypostError('too-large', problem, {
      hint: 'Copy the version from `readDocument(room, { at })` to another room.',
      cause,
    })
  }

  // A restore deletes all present content, so it may use the space that is left for deletions.
  checkGrowth(log, update, DOCUMENT_LOG_BYTES_MAX)
  await append(transport, room, update)
}

/** Keeps the server from writing a log that it could neither read nor compact. */
function checkGrowth(log: readonly Uint8Array[], update: Uint8Array, bytesMax: number): void {
  const bytes = log.reduce((sum, { length }) => sum + length, update.length)
  if (bytes <= bytesMax) {
    return
  }

  let addsContent = false
  visitRanges(update, (kind) => {
    addsContent ||= kind === 'insertions'
  })

  if (addsContent) {
    throw new WaypostError('too-large', "the edit would make the document's log too large", {
      hint: `Delete content until it is under ${JOB_BYTES_MAX / MIB} MiB, in an edit that adds nothing.`,
    })
  }
}

/**
 * Resolves to the log's updates. The edge cannot decrypt a log, so it asks its writers for
 * checkpoints. If the backend passes on such a request we build one, because a log that only the
 * server writes would otherwise never be compacted.
 */
async function readAndCompact(
  transport: Transport,
  version: JobInput<'readDocument'>,
): Promise<readonly Uint8Array[]> {
  const { updates, checkpointRequest } = await transport.runJob('readDocument', version)
  if (checkpointRequest === undefined) {
    return updates
  }

  // There is no checkpoint if Yjs fails to merge the updates.
  const checkpoint = buildCheckpoint(updates)
  if (checkpoint === undefined || checkpoint.length > CHECKPOINT_BYTES_MAX) {
    return updates
  }

  const { room } = version
  await transport.runJob('compactDocument', {
    room,
    request: checkpointRequest,
    update: checkpoint,
  })
  return [checkpoint]
}

/** Stores an edit. If the log is full, it compacts the log and tries once more. */
async function append(transport: Transport, room: string, update: Uint8Array): Promise<void> {
  try {
    return await transport.runJob('editDocument', { room, update })
  } catch (error) {
    if (!hasErrorCode(error, 'too-large')) {
      throw error
    }
  }

  // When the log is full, the edge asks for a checkpoint, after which the edit may fit.
  await readAndCompact(transport, { room })
  await transport.runJob('editDocument', { room, update })
}
