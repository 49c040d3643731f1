// The chunk that moves the user's documents during `replaceIdentity()`.

import { loadCode } from './core/index.ts'
import type { DocumentMover } from './users/index.ts'

export const moveDocuments: DocumentMover = async (waypost, next) => {
  const { moveAll } = await loadCode(() => import('./documents/list/replacement.ts'))
  return moveAll(waypost, next)
}
