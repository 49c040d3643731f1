// A lock for work that any tab may do, and that a tab which the browser has frozen must not block.
//
// Work on a slow link can take any time, so a waiting tab asks the holder whether it still runs,
// and steals the lock only if there is no answer. The holder needs no timer for that, which a
// browser would throttle in the background.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { openTabChannel } from '../base/platform.ts'
import { setProgressDeadline } from '../base/within.ts'
import type { FeatureHost } from '../host/feature-host.ts'

/** How often a waiting tab asks the holder, and so how long the holder has to answer. */
const ASK_EVERY_MS = 15_000

/**
 * Runs `work` under a lock that all tabs share. The signal that it gets aborts with `signal`, and
 * when another tab takes the work over.
 */
export async function withTabLock<Result>(
  host: FeatureHost,
  name: string,
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const lost = new AbortController()
  const unlock = await takeOrStealLock(host, name, signal, () =>
    lost.abort(new WaypostError('aborted', 'another tab has taken this work over')),
  )

  const channel = openLockChannel(host, name)
  channel?.addEventListener('message', ({ data }) => {
    if (data === 'question' && !lost.signal.aborted) {
      channel.postMessage('answer')
    }
  })

  try {
    return await work(AbortSignal.any([signal, lost.signal]))
  } finally {
    channel?.close()
    unlock()
  }
}

/** Resolves to the function that releases the lock. */
async function takeOrStealLock(
  host: FeatureHost,
  name: string,
  signal: AbortSignal,
  onLost: () => void,
): Promise<() => void> {
  let unlock = await waitForLock(host, name, signal, onLost)

  while (unlock === undefined) {
    let hasAnswer = false
    const channel = openLockChannel(host, name)
    channel?.addEventListener('message', ({ data }) => {
      hasAnswer ||= data === 'answer'
    })
    channel?.postMessage('question')

    unlock = await waitForLock(host, name, signal, onLost).finally(() => channel?.close())
    if (unlock === undefined && !hasAnswer) {
      return host.storage.lock(name, { steal: true, onLost })
    }
  }

  return unlock
}

/** Resolves to undefined if the lock is still held when it is time to ask. */
async function waitForLock(
  { storage }: FeatureHost,
  name: string,
  signal: AbortSignal,
  onLost: () => void,
): Promise<(() => void) | undefined> {
  signal.throwIfAborted()

  const waiting = new AbortController()
  const deadline = { timeoutMs: ASK_EVERY_MS, signal }
  const cancelDeadline = setProgressDeadline(deadline, () => waiting.abort())

  try {
    return await storage.lock(name, { signal: waiting.signal, onLost })
  } catch (error) {
    signal.throwIfAborted()
    if (!waiting.signal.aborted) {
      throw error
    }

    return undefined
  } finally {
    cancelDeadline()
  }
}

function openLockChannel({ self }: FeatureHost, name: string): BroadcastChannel | undefined {
  return openTabChannel(`waypost lock ${self.network} ${self.id} ${name}`)
}
