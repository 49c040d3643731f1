// Finds and replaces the files in a message's content. A file is a Blob while the application is
// sending it, and a *reference* to an attachment afterwards.

import { parseReference } from '../../../protocol/attachments/reference.ts'
import { jsonFields } from '../../../protocol/core/base/json.ts'
import type { Attachment } from '../../attachments/index.ts'

/** Files are looked for only this deep, which also ends the search in content that has a cycle. */
const DEPTH_MAX = 4
/** A stamp's id follows the sender's user id in a key, so a space would let it pose as another. */
const STAMP_ID_FORM = /^[\w-]{1,64}$/

/**
 * Identifies a message that had to wait for its files, and says when it was written. The sender may
 * mail such a message again after a crash, with a new mail id, so the history goes by this instead.
 */
export interface QueueStamp {
  readonly id: string
  readonly writtenAtMs: number
}

/** The stamp travels inside the references, so that the content keeps the application's shape. */
type StampedReference = Attachment & { readonly queued?: QueueStamp }

type IsFile<File> = (value: unknown) => value is File

export const isBlob = (value: unknown): value is Blob => value instanceof Blob

export const isReference = (value: unknown): value is Attachment =>
  parseReference(value) !== undefined

const isPlainObject = (value: unknown): value is object =>
  value instanceof Object && Object.getPrototypeOf(value) === Object.prototype

/** Returns a copy of the content in which each file is replaced. */
export function replaceFiles<File>(
  content: unknown,
  isFile: IsFile<File>,
  replace: (file: File) => unknown,
): unknown {
  const visit = (value: unknown, depth: number): unknown => {
    if (isFile(value)) {
      return replace(value)
    }

    if (depth < DEPTH_MAX && Array.isArray(value)) {
      return value.map((item) => visit(item, depth + 1))
    }

    if (depth < DEPTH_MAX && isPlainObject(value)) {
      const fields = Object.entries(value).map(([name, field]) => [name, visit(field, depth + 1)])
      return Object.fromEntries(fields)
    }

    return value
  }

  return visit(content, 0)
}

export function findFiles<File>(content: unknown, isFile: IsFile<File>): File[] {
  const files: File[] = []
  replaceFiles(content, isFile, (file) => files.push(file))

  return files
}

export function addStamp(content: unknown, queued: QueueStamp): unknown {
  return replaceFiles(content, isReference, (reference) => ({ ...reference, queued }))
}

export function removeStamp({ queued: _, ...reference }: StampedReference): Attachment {
  return reference
}

/** Returns undefined unless the content has a valid stamp. */
export function readStamp(content: unknown): QueueStamp | undefined {
  const [reference]: StampedReference[] = findFiles(content, isReference)
  const { id, writtenAtMs } = jsonFields(reference?.queued)

  const isTime = typeof writtenAtMs === 'number' && !Number.isNaN(new Date(writtenAtMs).getTime())
  const isId = typeof id === 'string' && STAMP_ID_FORM.test(id)
  return isId && isTime ? { id, writtenAtMs } : undefined
}

/** Returns a key that is the same for all copies of a file, wherever they are stored. */
export function fileKey({ hash, key, size }: Attachment): string {
  return `${hash} ${key} ${size}`
}
