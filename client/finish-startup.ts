// The last step of starting a client with a persistent identity. It is downloaded with
// user-checks.ts, so that a page without such an identity does not pay for it.

import { WaypostError } from '../protocol/core/base/errors.ts'
import { orAborted } from '../protocol/core/base/promises.ts'
import type { WaypostClient } from './core/client.ts'
import type { Edges } from './core/edge/edges.ts'
import { applyBlocked, BLOCKED_PREFIX } from './core/room/blocked-peers.ts'

/** Blocks the peers that this identity has blocked in earlier sessions. */
async function restoreBlocked(client: WaypostClient): Promise<void> {
  const entries = await client.parts.storage?.list(BLOCKED_PREFIX)
  for (const [key] of entries ?? []) {
    applyBlocked(client, key.slice(BLOCKED_PREFIX.length), true)
  }
}

/**
 * The edge's description lists fallback edges. We fetch it once we are online, which stores that
 * list on this device for a later outage.
 */
function storeFallbackEdges(edges: Edges): void {
  const fetchIfOnline = () => {
    if (edges.isOnline && !edges.failover?.isRunning) {
      edges.current.fetchInfo().catch(() => {}) // The edge's `problem` records the error.
    }
  }

  edges.events.add('online', fetchIfOnline)
  fetchIfOnline()
}

/**
 * Resolves when a client with a persistent identity may be handed to the application. Closes the
 * client if that fails.
 */
export async function finishStartup(
  client: WaypostClient,
  signal = new AbortController().signal,
): Promise<void> {
  // The identity can end at any time, for example when another tab signs out.
  void client.parts.lifecycle?.ended.then((reason) => client.close(reason))
  storeFallbackEdges(client.parts.edges)

  try {
    const ready = Promise.all([restoreBlocked(client), client.features?.extensions.ready])
    await orAborted(ready, signal)
  } catch (problem) {
    await client.close(problem instanceof WaypostError ? problem : undefined)
    throw problem
  }
}
