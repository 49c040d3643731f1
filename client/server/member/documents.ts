// The jobs for the documents of rooms. Updates only pass through here: the caller applies them
// (../documents.ts), so that no document can keep this object from granting and rotating keys.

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
    // If the log can be read, the document either was never deleted, or is gone for good and the
    // room has a new one. Only in the second case is the log an unused successor.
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
