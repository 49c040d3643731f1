// One part of the index from which the application's server lists a network's attachments. Its rows
// are keyed by the names of the attachments' objects.

import {
  type AttachmentEntry,
  type AttachmentIndexService,
  type AttachmentPage,
  type AttachmentSearch,
  type FileDetails,
  parseObjectName,
} from '../../../protocol/features/attachments/service.ts'
import { markStored } from '../../core/storage-events.ts'

const PREFIX = 'file/'
/** The rows that one call of `list` reads. */
const PAGE_ROWS = 1_000

export class AttachmentIndex implements AttachmentIndexService {
  readonly #storage: DurableObjectStorage

  constructor(ctx: DurableObjectState) {
    this.#storage = ctx.storage
  }

  add(objectName: string, details: FileDetails): void {
    this.#storage.kv.put(PREFIX + objectName, details)
    markStored(this.#storage) // Registers this object for backups.
  }

  remove(objectName: string): void {
    // Anyone can ask to delete a file that does not exist, which must not cost a write.
    const { kv } = this.#storage
    if (kv.get(PREFIX + objectName) !== undefined) {
      kv.delete(PREFIX + objectName)
    }
  }

  list(search: AttachmentSearch): AttachmentPage {
    const range = { prefix: PREFIX, startAfter: PREFIX + (search.after ?? ''), limit: PAGE_ROWS }
    const rows = [...this.#storage.kv.list<FileDetails>(range)]

    const attachments = rows
      .map(([key, details]) => ({ ...parseObjectName(key.slice(PREFIX.length)), ...details }))
      .filter((entry) => matchesSearch(entry, search))

    // Only a full page can have a successor.
    const lastKey = rows[PAGE_ROWS - 1]?.[0]
    return { attachments, next: lastKey?.slice(PREFIX.length) }
  }
}

function matchesSearch({ room, userId }: AttachmentEntry, search: AttachmentSearch): boolean {
  const isInRoom = search.room === undefined || search.room === room
  const isFromUser = search.userId === undefined || search.userId === userId

  return isInRoom && isFromUser
}
