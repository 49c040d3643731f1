// The `useDocument` hook of `waypost/react`. It has its own folder, so that the other hooks do not depend on the documents feature.

import { loadFailed } from '../core/index.ts'
import type { DocumentOptions, SharedDocument } from '../documents/index.ts'
import type { Waypost } from '../index.ts'
import { type Kind, useShared } from '../react/index.ts'

const DOCUMENTS: Kind<SharedDocument, DocumentOptions> = {
  async open(waypost, name, options) {
    // A page loads Yjs only when it opens a document.
    const { openDocument } = await import('../documents/index.ts').catch(loadFailed)
    return openDocument(waypost, name, options)
  },
  watch: (document, changed) => document.on('status', () => changed()),
}

/**
 * Opens a document while the component is mounted. Returns undefined while opening. All components that name the same document share it.
 * The component re-renders when the status changes, but not on every edit. If opening fails temporarily, the hook retries. Only a permanent
 * failure reaches the nearest error boundary.
 */
export function useDocument(
  waypost: Waypost | Promise<Waypost>,
  nameOrUrl: string,
  options?: DocumentOptions,
): SharedDocument | undefined {
  return useShared(DOCUMENTS, waypost, nameOrUrl, options)
}
