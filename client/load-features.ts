// Downloads a client's features. The application chooses most of them by importing them, but the
// checks of users are not optional.

import type { Feature, Waypost } from './core/api.ts'
import { loadCode } from './core/base/lazy-code.ts'
import type { WaypostClient } from './core/client.ts'

/** `open` is missing if the feature has been deleted from the repository. */
export interface FeatureCode {
  /** Called before the client is created. Throws if the edges' addresses are not acceptable. */
  checkEdges?(urls: readonly URL[]): void
  open?(waypost: Waypost): unknown
  /** With a persistent identity, `connect()` waits for this after all features have opened. */
  finishStartup?(client: WaypostClient, signal?: AbortSignal): Promise<void>
}

export interface LoadedFeatures {
  readonly names: readonly string[]
  readonly modules: readonly FeatureCode[]
}

export const loadUserChecks = () => loadCode<FeatureCode>(() => import('./user-checks.ts'))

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

  return { names: [...byName.keys()], modules: await Promise.all(downloads) }
}
