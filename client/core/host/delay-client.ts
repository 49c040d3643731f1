// Lets a feature put its own work ahead of the client's start, so that the user sees stored data
// sooner. Deriving the client's keys would block the page's thread.

import { sleep } from '../../../protocol/core/base/promises.ts'
import type { Waypost } from '../api.ts'
import { pendingClients } from '../edge/pending-client.ts'

/**
 * Makes `connect()` wait for this work, and for the application to use its result. Call it right
 * after `connect()`. The work must wait neither for the client nor for the network.
 */
export function delayClientUntil(connecting: Promise<Waypost>, work: Promise<unknown>): void {
  const pending = pendingClients.get(connecting)
  if (pending !== undefined) {
    // `sleep(0)` gives the application a turn of the event loop in which to use the result.
    pending.urgentWork = Promise.allSettled([pending.urgentWork, work.then(() => sleep(0))])
  }
}
