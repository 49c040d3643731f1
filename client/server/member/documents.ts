// Reads, edits, restores and deletes the documents of rooms. The application's callback runs in its
// own process, so only Yjs updates pass through here.

import * as Y from 'yjs'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { JobInput } from '../../../protocol/server/jobs.ts'
import { undeleteRoomDocument } from '../../documents/room-admin.ts'
import type { MemberAccess } from './member-access.ts'
import { roomKeysOf } from './room-key-jobs.ts'

export function readDocument(
  member: MemberAccess,
  { room, at }: JobInput<'readDocument'>,
): Promise<Uint8Array> {
  return member.withSession(({ documents }) =>
    documents.use(room, async (document) => {
      await document.sync()
      const { doc } = at === undefined ? document : await document.versionAt(at)
      return Y.encodeStateAsUpdate(doc)
    }),
  )
}

export function editDocument(
  member: MemberAccess,
  { room, update }: JobInput<'editDocument'>,
): Promise<undefined> {
  return member.withSession(({ documents }) =>
    documents.use(room, async (document) => {
      // The update builds on what the caller has read, which a reopened document may have to load.
      if (!document.synced) {
        await document.sync()
      }

      Y.applyUpdate(document.doc, update)
      await document.sync()
      return undefined
    }),
  )
}

export function restoreDocument(
  member: MemberAccess,
  { room, at }: JobInput<'restoreDocument'>,
): Promise<void> {
  return member.withSession(async ({ waypost, documents }) => {
    try {
      await documents.use(room, (document) => document.sync())
    } catch (error) {
      throwUnlessDeleted(error)
      await roomKeysOf(member).reopen(room, () => undeleteRoomDocument(waypost, room))
    }

    if (at !== undefined) {
      await documents.use(room, async (document) => {
        await document.sync()
        await document.restore(await document.versionAt(at))
      })
    }
  })
}

export function deleteDocument(
  member: MemberAccess,
  { room }: JobInput<'deleteDocument'>,
): Promise<void> {
  return member.withSession(({ documents }) =>
    documents
      .use(room, async (document) => {
        await document.sync()
        await document.delete()
      })
      .catch(throwUnlessDeleted),
  )
}

function throwUnlessDeleted(error: unknown): void {
  if (!(error instanceof WaypostError && error.code === 'deleted')) {
    throw error
  }
}
