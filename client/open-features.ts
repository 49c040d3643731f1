// Opens the features that are listed in features.ts. This module is loaded together with those
// features.

import { WaypostError } from '../protocol/core/base/errors.ts'
import { orAborted } from '../protocol/core/base/promises.ts'
import type { Waypost } from './core/api.ts'
import { oncePer } from './core/base/once-per.ts'
import type { WaypostClient } from './core/client.ts'
import { BLOCKED, setBlocked } from './core/room/blocked-peers.ts'
import * as features from './features.ts'

const openedOf = oncePer((_: Waypost) => new Set<unknown>())

/**
 * Opens all features that are not open yet. If one fails, the others still open, and the
 * call then rejects with that error.
 */
export async function openFeatures(waypost: Waypost): Promise<void> {
  const opened = openedOf(waypost)
  const missing = Object.values<(waypost: Waypost) => unknown>(features).filter(
    (open) => !opened.has(open),
  )
  const results = await Promise.allSettled(
    missing.map(async (open) => {
      await open(waypost)
      opened.add(open)
    }),
  )
  for (const result of results) if (result.status === 'rejected') throw result.reason
}

async function restoreBlocked(client: WaypostClient): Promise<void> {
  for (const [key] of (await client.parts.storage?.list(BLOCKED)) ?? [])
    setBlocked(client, key.slice(BLOCKED.length), true)
}

/**
 * Resolves when a client with a persistent identity may be handed to the application. Closes the
 * client if that fails.
 */
export async function started(
  client: WaypostClient,
  signal = new AbortController().signal,
): Promise<void> {
  void client.parts.lifecycle?.ended.then((reason) => client.close(reason))
  try {
    await orAborted(
      Promise.all([restoreBlocked(client), client.features?.extensions.ready]),
      signal,
    )
  } catch (problem) {
    await client.close(problem instanceof WaypostError ? problem : undefined)
    throw problem
  }
}
