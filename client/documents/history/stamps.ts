// A *stamp* identifies a message that had to wait for the upload of its files, and says when it was
// written. After a crash, the sender may mail such a message a second time, with a new mail id. The
// stamp stays the same, so the recipient can list the message only once.
//
// The stamp travels inside the references to the files, so that the content keeps the shape that
// the application gave it.

import { jsonFields } from '../../../protocol/core/base/json.ts'
import type { Attachment } from '../../attachments/index.ts'
import { findFiles, isReference, replaceFiles } from './content-files.ts'

export interface Stamp {
  readonly id: string
  readonly writtenAtMs: number
}

/** On the wire, the field with the stamp is called `queued`. */
type StampedReference = Attachment & { readonly queued?: Stamp }

/**
 * The recipient stores the message under `received <user id> <stamp id>`. With a space in the
 * stamp's id, a sender could produce the key of another user's message.
 */
const STAMP_ID_FORM = /^[\w-]{1,64}$/

/** Returns a copy of the content in which every reference has the stamp. */
export function stampContent(content: unknown, stamp: Stamp): unknown {
  return replaceFiles(content, isReference, (reference) => ({ ...reference, queued: stamp }))
}

export function withoutStamp({ queued: _, ...reference }: StampedReference): Attachment {
  return reference
}

/** Returns undefined unless the content's first reference has a valid stamp. */
export function findStamp(content: unknown): Stamp | undefined {
  const [reference]: StampedReference[] = findFiles(content, isReference)
  const { id, writtenAtMs } = jsonFields(reference?.queued)

  const isTime = typeof writtenAtMs === 'number' && !Number.isNaN(new Date(writtenAtMs).getTime())
  const isId = typeof id === 'string' && STAMP_ID_FORM.test(id)
  return isId && isTime ? { id, writtenAtMs } : undefined
}
