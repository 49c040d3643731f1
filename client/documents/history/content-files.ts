// Finds and replaces the files in a message's content. A file is a Blob while the application is
// sending it, and a *reference* to an attachment afterwards.

import { parseReference } from '../../../protocol/attachments/reference.ts'
import type { Attachment } from '../../attachments/index.ts'

/** Files are looked for only this deep, which also ends the search in content that has a cycle. */
const DEPTH_MAX = 4

type IsFile<Match> = (value: unknown) => value is Match

export const isBlob = (value: unknown): value is Blob => value instanceof Blob

export const isReference = (value: unknown): value is Attachment =>
  parseReference(value) !== undefined

const isPlainObject = (value: unknown): value is object =>
  value instanceof Object && Object.getPrototypeOf(value) === Object.prototype

/** Returns a copy of the content in which each file is replaced. */
export function replaceFiles<Match>(
  content: unknown,
  isFile: IsFile<Match>,
  replace: (file: Match) => unknown,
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

export function findFiles<Match>(content: unknown, isFile: IsFile<Match>): Match[] {
  const files: Match[] = []

  // We need only the traversal, and discard the copy that it makes.
  replaceFiles(content, isFile, (file) => files.push(file))

  return files
}

/** Returns a key that is the same for all copies of a file, wherever they are stored. */
export function fileKey({ hash, key, size }: Attachment): string {
  return `${hash} ${key} ${size}`
}
