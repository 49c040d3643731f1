// Lets the mail history wait until its latest edits have been stored.

import type { SharedDocument } from '../api.ts'

/**
 * Resolves when the edits so far would survive a crash, or when the document starts to close,
 * because closing saves them itself.
 */
export async function waitUntilSaved(document: SharedDocument): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  const check = () => {
    if (document.saved !== 'memory' || document.signal.aborted) {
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
