// The chunk that enrols the client's user, checks the keys of others, and finishes the start of a
// persistent identity. No application can leave it out: it loads whenever a client has a login, a
// token or a persistent identity, or meets a user.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted } from '../../protocol/core/base/promises.ts'
import type { Edges } from '../core/edge/edges.ts'
import type { Storage } from '../core/identity/storage.ts'
import { applyBlocked, BLOCKED_PREFIX } from '../runtime/blocked-peers.ts'
import type { Client } from '../runtime/client.ts'

export { getUsers as open } from '../features/users/index.ts'

/** Resolves when the client is ready. Closes the client if that fails. */
export async function finishStartup(client: Client, signal: AbortSignal): Promise<void> {
  const { lifecycle, edges } = client.parts
  const storage = client.parts.storage as Storage // A persistent identity always has one.

  // The identity can end at any time, for example when another tab signs out. It has no lifecycle
  // in the backend, or while it is only being prepared as the replacement of another identity.
  void lifecycle?.ended.then((reason) => client.close(reason))
  refreshEdgeInfoWhenOnline(edges)

  try {
    // The feature `users` is ready once it has done its part in enrolling this device at the edge.
    const enrolment = client.features?.extensions.ready
    await orAborted(Promise.all([restoreBlocked(client, storage), enrolment]), signal)
  } catch (error) {
    await client.close(error instanceof WaypostError ? error : undefined)
    throw error
  }
}

/** Blocks the peers that this identity has blocked in earlier sessions. */
async function restoreBlocked(client: Client, storage: Storage): Promise<void> {
  for (const [key] of await storage.list(BLOCKED_PREFIX)) {
    applyBlocked(client, key.slice(BLOCKED_PREFIX.length), true)
  }
}

/**
 * The edge's info lists fallback edges, and `fetchInfo` stores that list on this device. Calling it
 * whenever we are online prepares us for a later outage.
 */
function refreshEdgeInfoWhenOnline(edges: Edges): void {
  const fetchIfOnline = () => {
    // A running failover fetches the info itself, to check the edges' health.
    if (edges.isOnline && !edges.failover?.isRunning) {
      edges.current.fetchInfo().catch(() => {}) // The edge's `infoError` records the error.
    }
  }

  edges.events.add('online', fetchIfOnline)
  fetchIfOnline()
}
