// Runs a history's work on files in the background, in one tab of the device at a time.
//
// The work looks at what is stored and does whatever remains, so it is safe to repeat. Every tab
// runs it in turn, which is how one tab finishes what another had begun when it closed.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import type { ErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { FeatureHost } from '../../core/index.ts'
import type { SharedDocument } from '../api.ts'

const RETRY_BASE_MS = 1_000
const RETRY_MAX_MS = 60_000

const INTERRUPTIONS: readonly ErrorCode[] = [
  'edge-unreachable',
  'timeout',
  'rate-limited',
  'aborted',
  'closed',
  'signed-out',
]

/** True if the work was not refused, but cut short by an outage or by the end of the client. */
export function isInterruption(error: unknown): boolean {
  const { code, retryAfterMs } = error as WaypostError
  return INTERRUPTIONS.includes(code) || retryAfterMs !== undefined
}

/**
 * Runs `work` now, whenever the document is edited or reconnects, and again after a failure, until
 * the document closes.
 */
export function runOnEveryChange(
  host: FeatureHost,
  document: SharedDocument,
  activity: string,
  work: () => Promise<void>,
): void {
  const { doc, signal } = document
  const runs = new SerialQueue()
  let failureCount = 0
  let retryTimer: ReturnType<typeof setTimeout> | undefined

  function requestRun(): void {
    const isAnotherWaiting = runs.size > 1
    if (!isAnotherWaiting) {
      void runs.run(run)
    }
  }

  async function run(): Promise<void> {
    clearTimeout(retryTimer)

    try {
      signal.throwIfAborted()
      const unlock = await host.storage.lock(`${activity} ${document.id}`, { signal })
      await work().finally(unlock)
      failureCount = 0
    } catch (error) {
      if (!signal.aborted) {
        retryLater(error)
      }
    }
  }

  function retryLater(error: unknown): void {
    if (!isInterruption(error)) {
      host.report.failure(activity)(error)
    }

    const delayMs = backoffMs(failureCount, RETRY_BASE_MS, RETRY_MAX_MS, Math.random)
    failureCount += 1
    retryTimer = setTimeout(requestRun, delayMs)
  }

  doc.on('update', requestRun)
  document.on('state', requestRun)
  signal.addEventListener('abort', () => {
    doc.off('update', requestRun)
    clearTimeout(retryTimer)
  })

  requestRun()
}
