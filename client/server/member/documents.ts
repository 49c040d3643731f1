// The backend's jobs that read, edit, delete and restore the documents of rooms. The *backend* is
// the Durable Object that acts for the application's server, and a document's *log* is its sequence
// of Yjs updates.
//
// These jobs only pass updates on, and the caller applies them (../documents.ts). Applying them can
// take very long, and would keep this object from granting and rotating keys in the meantime.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type JobInput, type JobResult, LOG_BYTES_MAX } from '../../../protocol/server/jobs.ts'
import { type RoomLog, undeleteRoomDocument } from '../../documents/room-admin.ts'
import type { JobContext } from './job-context.ts'
import { getRoomKeys } from './room-key-jobs.ts'

export async function readDocument(
  context: JobContext,
  { room, at }: JobInput<'readDocument'>,
): Promise<JobResult<'readDocument'>> {
  const result = await withLog(context, room, (log) => (at ? log.readAt(at) : log.read()))

  const bytes = result.updates.reduce((sum, { length }) => sum + length, 0)
  if (bytes > LOG_BYTES_MAX) {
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

export function compactDocument(
  context: JobContext,
  { room, request, update }: JobInput<'compactDocument'>,
): Promise<void> {
  return withLog(context, room, (log) => log.compact(request, update))
}

export function undeleteDocument(
  context: JobContext,
  { room }: JobInput<'undeleteDocument'>,
): Promise<void> {
  return context.withSession(async ({ waypost, documents }) => {
    // Reading the log of a deleted document fails with `deleted`.
    let isErased: boolean
    try {
      isErased = await documents.use(room, hasReplacedErasedDocument)
    } catch (error) {
      throwUnlessDeleted(error)
      return getRoomKeys(context).reopen(room, () => undeleteRoomDocument(waypost, room))
    }

    if (isErased) {
      throw new WaypostError('deleted', "the room's document was deleted more than a week ago", {
        hint: 'The room has a new, empty document.',
      })
    }
  })
}

/** A week after its deletion, a document is erased. We can tell while its successor is empty. */
async function hasReplacedErasedDocument(log: RoomLog): Promise<boolean> {
  await log.sync()
  return log.isUnusedSuccessor
}

/** Also resolves if the document has already been deleted. */
export function deleteDocument(
  context: JobContext,
  { room }: JobInput<'deleteDocument'>,
): Promise<void> {
  const remove = () => withLog(context, room, (log) => log.delete())
  return getRoomKeys(context).retire(room, remove).catch(throwUnlessDeleted)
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
