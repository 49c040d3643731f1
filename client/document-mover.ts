// Lets `replaceIdentity()` move the user's documents. Documents are built on the users feature, so
// that feature cannot name them itself. Their code, and Yjs with it, loads only during the call.

import { loadCode } from './core/base/lazy-code.ts'
import type { DocumentMover } from './users/index.ts'

export const documentMover: DocumentMover = async (waypost, next) => {
  const { moveDocuments } = await loadCode(() => import('./documents/index.ts'))
  return moveDocuments(waypost, next)
}
