// Opens the features that are listed in features.ts. This module is loaded together with them.

import type { Waypost } from './core/api.ts'
import * as features from './features.ts'

/** Opens all features at once, except those in `opened`. A feature that fails does not stop the others, and the call rejects with its error. */
export async function openFeatures(waypost: Waypost, opened: Set<unknown>): Promise<void> {
  const missing = Object.values<(waypost: Waypost) => unknown>(features).filter((open) => !opened.has(open))
  const results = await Promise.allSettled(
    missing.map(async (open) => {
      await open(waypost)
      opened.add(open)
    }),
  )
  for (const result of results) if (result.status === 'rejected') throw result.reason
}
