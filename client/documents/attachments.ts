// Connects a document to its attachments. This file is loaded by the first `attach()` or
// `detach()`, or with a mail history.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { OwningDocument } from '../attachments/index.ts'
import { problemError } from './problems.ts'
import type { SyncedDocument } from './synced-document.ts'

export { attachReference, remove, upload } from '../attachments/index.ts'

export function toOwningDocument(document: SyncedDocument): OwningDocument {
  return {
    id: document.id,
    room: document.room,
    async asWriter(signal, send) {
      if (document.role === 'read') {
        throw problemError('read-only')
      }

      try {
        await send(document.accessKey)
      } catch (error) {
        if (!(error instanceof WaypostError) || error.code !== 'not-allowed') {
          throw error
        }

        // The edge may not know a new document yet, or our key may just have been rotated. Syncing
        // fixes both, and otherwise rejects with the real cause, such as `removed`.
        await document.sync({ signal })
        await send(document.accessKey)
      }
    },
  }
}
