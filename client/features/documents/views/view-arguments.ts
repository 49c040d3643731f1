// Checks the arguments that `fields()` and `hostMap()` have in common.

import type { SharedDocument } from '../api.ts'
import type { Doc } from '../yjs.ts'

/** Returns the document's Y.Doc. Throws a TypeError unless it is given a document and a name. */
export function checkViewArguments(
  caller: string,
  document: Doc | Pick<SharedDocument, 'doc'>,
  name: string,
): Doc {
  const doc = (document as Partial<SharedDocument> | undefined)?.doc ?? (document as Doc)
  if (typeof doc?.getArray !== 'function') {
    throw new TypeError(`${caller}: the first argument must be a Y.Doc or an open document`)
  }

  if (typeof name !== 'string') {
    throw new TypeError(`${caller}: the second argument must be a name, such as 'state'`)
  }

  return doc
}
