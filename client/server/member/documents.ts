// The backend's jobs that read, edit, delete and restore the documents of rooms. The *backend* is
// the Durable Object that acts for the application's server, and a document's *log* is its sequence
// of Yjs updates.
//
// These jobs only pass updates on, and the caller applies them (../documents.ts). Applying them can
// take very long, and would keep this object from granting and rotating keys in the meantime.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  DOCUMENT_LOG_BYTES_MAX,
  type JobInput,
  type JobResult,
} from '../../../protocol/server/jobs.ts'
import type { JobContext } from './job-context.ts'
import { getRoomKeys } from './room-key-jobs.ts'
import { RoomLog } from './room-log.ts'

/** With the date `at`, this reads the document as it was then. */
export async function readDocument(
  context: JobContext,
  { room, at }: JobInput<'readDocument'>,
): Promise<JobResult<'readDocument'>> {
  const result = await withLog(context, room, (log) => (at ? log.readAt(at) : log.read()))

  const bytes = result.updates.reduce((sum, { length }) => sum + length, 0)
  if (bytes > DOCUMENT_LOG_BYTES_MAX) {
    throw new WaypostError('too-large', "the document's log is too large for the backend to read", {
      hint: 'Open it in a page as a writer, which compacts the log once the content is under 16 MiB.',
    })
  }

  return result
}

export function editDocument(
  context: JobContext,
  { room, update }: JobInput<'editDocument'>,
): Promise<void> {
  return withLog(context, room, (log) => log.append(update))
}

/** Replaces the beginning of the log with a snapshot, which the edge has asked for. */
export function compactDocument(
  context: JobContext,
  { room, request: checkpointRequest, update: checkpoint }: JobInput<'compactDocument'>,
): Promise<void> {
  return withLog(context, room, (log) => log.compact(checkpointRequest, checkpoint))
}

/** Does nothing if the document is not deleted. */
export async function undeleteDocument(
  context: JobContext,
  { room }: JobInput<'undeleteDocument'>,
): Promise<void> {
  // A week after its deletion, the edge erases a document, and the room gets a new one. We can
  // detect that only until someone edits the new one.
  const state = await withLog(context, room, async (log) =>
    (await log.isUnusedSuccessor()) ? 'erased' : 'live',
  ).catch((error) => {
    throwUnlessDeleted(error)
    return 'deleted' as const
  })

  if (state === 'erased') {
    throw new WaypostError('deleted', "the room's document was deleted more than a week ago", {
      hint: 'The room has a new, empty document.',
    })
  }

  if (state === 'deleted') {
    await getRoomKeys(context).undeleteAndRotate(room, () =>
      context.withSession(async ({ waypost }) => {
        const log = await RoomLog.open(waypost, room, 'undelete')
        log.close()
      }),
    )
  }
}

/** Also resolves if the document has already been deleted. */
export function deleteDocument(
  context: JobContext,
  { room }: JobInput<'deleteDocument'>,
): Promise<void> {
  const remove = () => withLog(context, room, (log) => log.delete())
  return getRoomKeys(context).stopGrantsAndDelete(room, remove).catch(throwUnlessDeleted)
}

function withLog<Result>(
  context: JobContext,
  room: string,
  work: (log: RoomLog) => Promise<Result>,
): Promise<Result> {
  return context.withSession(({ documents }) => documents.use(room, work))
}

function throwUnlessDeleted(error: unknown): void {
  if (!(error instanceof WaypostError && error.code === 'deleted')) {
    throw error
  }
}
