// Loads the parts of `waypost/documents` that a page does not need to show a stored document.

import { type CallOptions, loadCode, nowMs, within } from '../core/index.ts'
import { withDownloadTimeout } from '../core/internals.ts'

/** Time for a page to show its stored documents, with which the download would compete. */
const PRELOAD_DELAY_MS = 500

export const loadCalls = () => withDownloadTimeout(loadCode(() => import('./calls.ts')))
export const loadGame = () => withDownloadTimeout(loadCode(() => import('./game/join-game.ts')))

/** The site may be unreachable by the time of the application's first call. */
export function preloadCalls(): void {
  // After a failure, the first call tries again, and reports the error.
  setTimeout(() => loadCalls().catch(() => {}), PRELOAD_DELAY_MS)
}

/**
 * Runs one step of a call within its limits. `remaining` holds the call's options, with the
 * time that the step took deducted from `timeoutMs`.
 */
export async function waitWithin<Result, Options extends CallOptions>(
  what: string,
  options: Options,
  work: (ended: AbortSignal) => Promise<Result>,
): Promise<{ result: Result; remaining: Options }> {
  const { timeoutMs, signal } = options ?? {}
  const startedAtMs = nowMs()
  const limits = { timeoutMs: timeoutMs ?? Infinity, signal, closed: new AbortController().signal }
  const result = await within(what, limits, work)

  // The call itself refuses a timeout that is not valid.
  const spentMs = Math.floor(nowMs() - startedAtMs)
  const hasTimeout = typeof timeoutMs === 'number' && timeoutMs > 0
  const remaining = hasTimeout
    ? { ...options, timeoutMs: Math.max(1, timeoutMs - spentMs) }
    : options

  return { result, remaining }
}
