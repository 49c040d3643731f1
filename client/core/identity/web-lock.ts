// Acquires a lock that all tabs of an origin share, with the browser's Web Locks API.

import type { LockOptions } from './storage.ts'

/** Resolves to a function that releases the lock. Rejects if the signal is aborted before that. */
export function acquireWebLock(
  name: string,
  { signal, steal, onLost }: LockOptions & { signal: AbortSignal },
): Promise<() => void> {
  const granted = Promise.withResolvers<() => void>()
  const released = Promise.withResolvers<void>()
  let isGranted = false

  // The browser holds the lock until the promise from this callback resolves.
  const hold = () => {
    isGranted = true
    granted.resolve(released.resolve)
    return released.promise
  }

  // The request can also reject after the lock was granted: when the lock is stolen, or in WebKit
  // when the page enters the back/forward cache.
  navigator.locks
    .request(name, steal ? { steal } : { signal }, hold)
    .catch((problem) => (isGranted ? onLost?.() : granted.reject(problem)))

  return granted.promise
}
