// Loads a client's features, and creates the client with them. The application chooses most of
// them by importing them. The checks of users and the reports are not optional.

import { WaypostError } from '../protocol/core/base/errors.ts'
import { orAborted } from '../protocol/core/base/promises.ts'
import type { Feature, Waypost } from './core/api.ts'
import { type LoadOptions, loadCode } from './core/base/lazy-code.ts'
import { WaypostClient } from './core/client.ts'
import type { ClientParts } from './core/client-parts.ts'
import { loadRequests } from './core/edge/edge.ts'
import { BLOCKED, setBlocked } from './core/room/blocked-peers.ts'

/** `open` is missing if the feature has been deleted from the repository. */
interface FeatureCode {
  open?(waypost: Waypost): unknown
}

export interface LoadedFeatures {
  readonly names: readonly string[]
  readonly code: readonly FeatureCode[]
}

const loadUserChecks = () => loadCode<FeatureCode>(() => import('./user-checks.ts'))
const loadReports = (options: LoadOptions) =>
  loadCode<FeatureCode>(() => import('./reports.ts'), options)

/** `mayHaveUser` is true if the client has a token or a persistent identity. */
export async function loadFeatures(
  features: readonly Feature[],
  mayHaveUser: boolean,
): Promise<LoadedFeatures> {
  const byName = new Map(features.map((feature) => [feature.name, feature]))
  const downloads = [...byName.values()].map((feature) =>
    loadCode<FeatureCode>(() => feature.load()),
  )
  if (mayHaveUser) {
    downloads.unshift(loadUserChecks())
  }

  return { names: [...byName.keys()], code: await Promise.all(downloads) }
}

/** All features are open when this returns, so none of them can miss a message. */
export function createClient(parts: ClientParts, features: LoadedFeatures): WaypostClient {
  const client = new WaypostClient(parts, {
    chosen: features.names,
    async openUsers(waypost) {
      const code = await loadUserChecks()
      code.open?.(waypost)
    },
  })

  for (const code of features.code) {
    code.open?.(client.api)
  }
  return client
}

/**
 * Once a socket is open, starts the reports, and downloads what the client needs to recover from an
 * outage. By the time of an outage, the site may be unreachable too.
 */
export function startBackgroundWork(client: WaypostClient): void {
  const { edges, failures } = client.parts
  const options = { retryWhile: () => !client.isClosed }

  const stopWaiting = edges.events.add('online', () => {
    stopWaiting()

    loadRequests(options).catch(failures.reporter('preparing for outages'))
    loadReports(options)
      .then((code) => client.isClosed || code.open?.(client.api))
      .catch(failures.reporter('starting the reports'))
  })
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
