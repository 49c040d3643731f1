// Loads the parts of `waypost/documents` that a page does not need to show a stored document.

import { type CallOptions, loadCode, nowMs, whenReady, within } from '../core/index.ts'
import { withDownloadTimeout } from '../core/internals.ts'

/** Time for a page to show its stored documents, with which the download would compete. */
const PRELOAD_DELAY_MS = 500

export const loadCalls = () => withDownloadTimeout(loadCode(() => import('./calls.ts')))

/** The site may be unreachable by the time of the application's first call. */
export function preloadCalls(): void {
  // After a failure, the first call tries again, and reports the error.
  setTimeout(() => loadCalls().catch(() => {}), PRELOAD_DELAY_MS)
}

/** Waits for the client or room for as long as it takes, unless it closes or the signal aborts. */
export function waitUntilReady(handle: object, caller: string, signal: AbortSignal): Promise<void> {
  return whenReady(handle, caller, { timeoutMs: Infinity, signal })
}

/**
 * Loads a call's code, and waits for its client or room, within the call's limits. `remaining`
 * holds the call's options, with the time that this took deducted from `timeoutMs`.
 */
export async function waitWithin<Result, Options extends CallOptions>(
  what: string,
  handle: object,
  options: Options,
  load: () => Promise<Result>,
): Promise<{ result: Result; remaining: Options }> {
  const { timeoutMs, signal } = options ?? {}
  const startedAtMs = nowMs()
  const limits = { timeoutMs: timeoutMs ?? Infinity, signal, closed: new AbortController().signal }
  const [result] = await Promise.all([within(what, limits, load), whenReady(handle, what, options)])

  // The call itself refuses a timeout that is not valid.
  const spentMs = Math.floor(nowMs() - startedAtMs)
  const hasTimeout = typeof timeoutMs === 'number' && timeoutMs > 0
  const remaining = hasTimeout
    ? { ...options, timeoutMs: Math.max(1, timeoutMs - spentMs) }
    : options

  return { result, remaining }
}
