// Lets a test see why a client cannot start, where an application would let it keep trying.

import type { ReadyWaypost, Waypost } from '../../../client/index.ts'

/**
 * Resolves like `waypost.ready`. At the first failure, it closes the client, and rejects once that
 * has released its identity.
 */
export function firstAttempt<Ready extends ReadyWaypost>(waypost: Waypost<Ready>): Promise<Ready> {
  const { promise, resolve, reject } = Promise.withResolvers<Ready>()
  const starting = new AbortController()
  let failure: unknown

  const giveUp = (_state: string, error?: Error) => {
    failure ??= error
    if (error !== undefined) {
      void waypost.close()
    }
  }

  waypost.on('state', giveUp, { signal: starting.signal })
  waypost.on('close', () => reject(failure), { signal: starting.signal })
  waypost.ready.then(
    (ready) => {
      starting.abort()
      resolve(ready)
    },
    (error) => {
      failure ??= error
    },
  )

  return promise
}
