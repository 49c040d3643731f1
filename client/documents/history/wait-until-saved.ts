// Lets the mail history wait until its latest edits have been stored.

import type { OpenedDocument } from '../sync-engine.ts'

/**
 * Resolves when the edits so far would survive a crash, or when the document starts to close,
 * because closing saves them itself.
 */
export async function waitUntilSaved({ handle: document, engine }: OpenedDocument): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  const check = () => {
    // Unlike the handle's `saved`, this includes a message that another device has recorded.
    if (engine.document.saved !== 'memory' || document.signal.aborted) {
      resolve()
    }
  }

  const stop = document.on('status', check)
  document.signal.addEventListener('abort', check)
  check()
  await promise

  stop()
  document.signal.removeEventListener('abort', check)
}
