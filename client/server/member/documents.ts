// Reads and edits the documents of rooms. The application's callback runs in its own process, so
// only Yjs updates pass through here.

import * as Y from 'yjs'
import type { JobInput } from '../../../protocol/server/jobs.ts'
import type { MemberAccess } from './member-access.ts'

export function readDocument(
  member: MemberAccess,
  { room }: JobInput<'readDocument'>,
): Promise<Uint8Array> {
  return member.withSession(({ documents }) =>
    documents.use(room, async (document) => {
      await document.sync()
      return Y.encodeStateAsUpdate(document.doc)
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
