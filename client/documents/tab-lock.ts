// A lock for work that any tab may do, and that a tab which the browser has frozen must not block.

import type { Storage } from '../core/index.ts'
import { setProgressDeadline } from '../core/internals.ts'

interface TabLockOptions {
  /** How long we wait for the lock before we steal it. */
  readonly waitMs: number
  /** Returns when the other tab last made progress. `waitMs` starts again at that time. */
  readonly progressAtMs?: () => number
  /** Cancels the wait. */
  readonly signal?: AbortSignal
  /** Called if the lock is taken away from us. */
  readonly onLost?: () => void
}

/** Takes a lock that all tabs share, and resolves to the function that releases it. */
export async function takeOrStealLock(
  storage: Storage,
  name: string,
  { waitMs, progressAtMs, signal, onLost = () => {} }: TabLockOptions,
): Promise<() => void> {
  signal?.throwIfAborted()

  const waiting = new AbortController()
  const deadline = { timeoutMs: waitMs, progressAtMs, signal }
  const cancelDeadline = setProgressDeadline(deadline, () => waiting.abort())

  try {
    return await storage.lock(name, { signal: waiting.signal, onLost })
  } catch (error) {
    signal?.throwIfAborted()
    if (!waiting.signal.aborted) {
      throw error
    }

    return await storage.lock(name, { steal: true, onLost })
  } finally {
    cancelDeadline()
  }
}
