// A Y.Doc can neither refuse an edit nor forget one, and later edits depend on earlier ones. So
// once a reader has edited a Y.Doc, or its unsent edits have been discarded, it has *diverged*: it
// still receives edits, but nothing in it is ever stored or sent again.

import type { Doc } from 'yjs'
import { openTabChannel } from '../core/internals.ts'

/**
 * Divergence belongs to the Y.Doc, because an application can pass its own Y.Doc to `openDocument`
 * a second time.
 */
export const diverged = new WeakSet<Doc>()

/**
 * Opens the channel that makes every copy of a document on this device give up its unsent edits,
 * including those of the background sync.
 */
export function openDiscardChannel(
  network: string,
  identityId: string,
  documentId: string,
): BroadcastChannel | undefined {
  return openTabChannel(`waypost discards ${network} ${identityId} ${documentId}`)
}
