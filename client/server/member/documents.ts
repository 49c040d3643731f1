// The backend's jobs that read, edit, delete and restore the documents of rooms. The *backend* is
// the Durable Object that acts for the application's server, and a document's *log* is its sequence
// of Yjs updates.
//
// These jobs only pass updates on, and the caller applies them (../documents.ts). Applying them can
// take very long, and would keep this object from granting and rotating keys in the meantime.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type JobInput, type JobResult, LOG_BYTES_MAX } from '../../../protocol/server/jobs.ts'
import { type RoomLog, undeleteRoomDocument } from '../../documents/room-admin.ts'
import type { MemberAccess } from './member-access.ts'
import { getRoomKeys } from './room-key-jobs.ts'

export async function readDocument(
  member: MemberAccess,
  { room, at }: JobInput<'readDocument'>,
): Promise<JobResult<'readDocument'>> {
  const result = await withLog(member, room, (log) => (at ? log.readAt(at) : log.read()))

  const bytes = result.updates.reduce((sum, { length }) => sum + length, 0)
  if (bytes > LOG_BYTES_MAX) {
    throw new WaypostError('too-large', "the document's log is too large for the backend to read", {
      hint: 'Open it in a page as a writer, which compacts the log once the content is under 16 MiB.',
    })
  }

  return result
}

export function editDocument(
  member: MemberAccess,
  { room, update }: JobInput<'editDocument'>,
): Promise<void> {
  return withLog(member, room, (log) => log.append(update))
}

export function compactDocument(
  member: MemberAccess,
  { room, request, update }: JobInput<'compactDocument'>,
): Promise<void> {
  return withLog(member, room, (log) => log.compact(request, update))
}

export function undeleteDocument(
  member: MemberAccess,
  { room }: JobInput<'undeleteDocument'>,
): Promise<void> {
  return member.withSession(async ({ waypost, documents }) => {
    // We find out whether the document is deleted by reading its log, which then fails with
    // `deleted`. If the log can be read, the document either is not deleted, or has been erased for
    // good and replaced by a new one. `isUnusedSuccessor` detects the second case, as long as the
    // new document is empty.
    let isTooLate = false
    try {
      isTooLate = await documents.use(room, (log) => log.sync().then(() => log.isUnusedSuccessor))
    } catch (error) {
      throwUnlessDeleted(error)
      await getRoomKeys(member).reopen(room, () => undeleteRoomDocument(waypost, room))
    }

    if (isTooLate) {
      throw new WaypostError('deleted', "the room's document was deleted more than a week ago", {
        hint: 'The room has a new, empty document.',
      })
    }
  })
}

/** Also resolves if the document has already been deleted. */
export function deleteDocument(
  member: MemberAccess,
  { room }: JobInput<'deleteDocument'>,
): Promise<void> {
  const remove = () => withLog(member, room, (log) => log.delete())
  return getRoomKeys(member).retire(room, remove).catch(throwUnlessDeleted)
}

function withLog<Result>(
  member: MemberAccess,
  room: string,
  work: (log: RoomLog) => Promise<Result>,
): Promise<Result> {
  return member.withSession(({ documents }) => documents.use(room, work))
}

function throwUnlessDeleted(error: unknown): void {
  if (!(error instanceof WaypostError && error.code === 'deleted')) {
    throw error
  }
}
