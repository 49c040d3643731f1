// Lets one tab at a time upload a queued file, or run a round of the background sync.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../../protocol/core/base/promises.ts'
import { type FeatureHost, TabLock } from '../../../host/index.ts'

/**
 * Runs `work` once, under a lock that all tabs share. The signal that it gets aborts with `signal`,
 * and when this tab loses the lock.
 */
export async function withTabLock<Result>(
  host: FeatureHost,
  name: string,
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  signal.throwIfAborted()

  const acquired = Promise.withResolvers<void>()
  const lost = new AbortController()
  const onLost = () => {
    const problem = 'this tab was suspended, or another has taken this work over'
    lost.abort(new WaypostError('aborted', problem))

    // The work is over for this tab, so it must not queue for the lock again.
    lock.close()
  }

  const finished = new AbortController()
  const lock = new TabLock(host, name, {
    onAcquired(term) {
      term.addEventListener('abort', onLost, { signal: finished.signal })
      acquired.resolve()
    },
    onFailure: acquired.reject,
  })

  try {
    await orAborted(acquired.promise, signal)
    return await work(AbortSignal.any([signal, lost.signal]))
  } finally {
    finished.abort()
    lock.close()
  }
}
