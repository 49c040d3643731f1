// The entry point of `waypost/attachments`. The first call loads the code.

import { loadCode } from './core/base/lazy-code.ts'
import type { Attachment, Attachments } from './features/attachments/index.ts'

export type {
  Attachment,
  AttachmentCallOptions,
  AttachmentDownloadOptions,
  Attachments,
  AttachmentTransferOptions,
  AttachmentUploadOptions,
} from './features/attachments/index.ts'

const loadAttachments = () => loadCode(() => import('./features/attachments/index.ts'))

/**
 * Encrypted files that wait at the edge, so that their sender need not stay online.
 *
 * @example
 * const attachment = await attachments.upload(waypost, file)
 * const copy = await attachments.download(waypost, attachment)
 */
export const attachments: Attachments = {
  upload: async (...args) => (await loadAttachments()).upload(...args),
  download: async (...args) => (await loadAttachments()).download(...args),
  stream: async (...args) => (await loadAttachments()).stream(...args),
  delete: async (...args) => (await loadAttachments()).remove(...args),
}

/**
 * Returns true if a value, such as one from another user, has the fields of an `Attachment`. A
 * download verifies their content. With Zod, write `z.custom<Attachment>(isAttachment)`.
 *
 * @example
 * const photos = notes.doc.getArray('photos').toArray().filter(isAttachment)
 */
export function isAttachment(value: unknown): value is Attachment {
  const { name, type, size, id, key, hash, document, room } = (value ?? {}) as Partial<Attachment>
  const isText = (field: unknown) => typeof field === 'string'

  const hasValidSize = Number.isInteger(size) && (size as number) >= 0
  const hasRequiredFields = [name, type, id, key, hash].every(isText) && hasValidSize
  const hasValidOwner = [document, room].every((field) => field === undefined || isText(field))
  return hasRequiredFields && hasValidOwner
}
