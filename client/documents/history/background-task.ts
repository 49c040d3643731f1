// Runs a history's work on files in the background, in one tab of the device at a time.
//
// The work looks at what is stored and does whatever remains, so it is safe to repeat. Every tab
// runs it in turn, which is how one tab finishes what another had begun when it closed or was
// suspended.

import type { FeatureHost } from '../../core/index.ts'
import { withTabLock } from '../../core/internals.ts'
import type { SharedDocument } from '../api.ts'
import { createRetryingTask } from '../retrying-task.ts'

/**
 * Runs `work` now, whenever the document is edited or reconnects, and again after a failure, until
 * the document closes. Its signal also aborts when another tab takes the work over.
 */
export function runOnEveryChange(
  host: FeatureHost,
  document: SharedDocument,
  activity: string,
  work: (signal: AbortSignal) => Promise<void>,
): void {
  const { doc, signal } = document
  const requestRun = createRetryingTask(host, activity, signal, () =>
    withTabLock(host, `${activity} ${document.id}`, signal, work),
  )

  doc.on('update', requestRun)
  document.on('state', requestRun)
  signal.addEventListener('abort', () => doc.off('update', requestRun))

  requestRun()
}
