// The calls with which the application's server lists and deletes attachments. They work without an
// attachment's reference, which contains its key, so the server cannot read the attachments that it
// lists.

import type { AttachmentPage } from '../../../protocol/features/attachments/service.ts'
import type { Transport } from './transport.ts'

/** What the edge knows about an attachment. It knows neither its name nor its key. */
export interface ListedAttachment {
  readonly id: string
  /** The id of the document that it belongs to. An attachment without a document expires. */
  readonly document?: string
  /** The name of the room, if it belongs to a room's document. */
  readonly room?: string
  /** The user who uploaded it, unless that was a guest. */
  readonly userId?: string
  /** The size in bytes. */
  readonly size: number
  readonly uploadedAt: Date
}

/** The calls of a `Backend` that concern attachments. */
export interface AttachmentCalls {
  /**
   * Resolves to the attachments that take storage in this network, including detached and
   * unfinished ones. A filter does not make the call cheaper: it reads one row per attachment.
   *
   * @example
   * const uploads = await backend.listAttachments({ userId: 'mallory' })
   */
  listAttachments(filter?: {
    readonly room?: string
    readonly userId?: string
  }): Promise<ListedAttachment[]>
  /**
   * Erases an attachment at once, which cannot be undone. Pass an entry of `listAttachments()` or a
   * reference. It also resolves if the attachment is already gone.
   *
   * @example
   * for (const attachment of await backend.listAttachments({ room: 'old-board' })) {
   *   await backend.deleteAttachment(attachment)
   * }
   */
  deleteAttachment(attachment: Pick<ListedAttachment, 'id' | 'document' | 'room'>): Promise<void>
}

export function attachmentCalls(transport: Transport): AttachmentCalls {
  return {
    async listAttachments(filter = {}) {
      // Callers usually go on to delete what they have listed. So we reject a mistyped filter,
      // which would otherwise match every attachment.
      const isValid = ([name, value]: [string, unknown]) =>
        (name === 'room' || name === 'userId') && typeof value === 'string'
      if (typeof filter !== 'object' || !Object.entries(filter).every(isValid)) {
        throw new TypeError('listAttachments: the filter takes the strings `room` and `userId`')
      }

      const found: ListedAttachment[] = []
      let after: string | undefined
      do {
        const page = await transport.callRoute<AttachmentPage>('attachments', { ...filter, after })
        for (const { uploadedAtMs, ...attachment } of page.attachments) {
          found.push({ ...attachment, uploadedAt: new Date(uploadedAtMs) } as ListedAttachment)
        }

        after = page.next
      } while (after !== undefined)

      return found
    },

    async deleteAttachment({ id, document, room }) {
      await transport.callRoute('attachments/delete', { id, document, room })
    },
  }
}
