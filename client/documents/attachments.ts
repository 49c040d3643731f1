// Connects a document to its attachments. This file is loaded on demand, by queued-files.ts or
// with a mail history.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { OwningDocument } from '../attachments/index.ts'
import type { CallOptions } from '../core/index.ts'
import type { Role } from './api.ts'
import { problemError } from './problems.ts'

export { attachFile, attachReference, remove, UploadQueue } from '../attachments/index.ts'

/** What attachments need from an open document. */
export interface AttachingDocument {
  readonly id: string
  readonly room: string | undefined
  readonly role: Role | undefined
  readonly synced: boolean
  readonly accessKey: Uint8Array
  on(event: 'status', listener: () => void): void
  syncEdits(options: CallOptions): Promise<void>
}

export function toOwningDocument(document: AttachingDocument): OwningDocument {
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
        await document.syncEdits({ signal })
        await send(document.accessKey)
      }
    },
  }
}
