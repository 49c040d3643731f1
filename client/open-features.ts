// Opens the features that are listed in features.ts. This module is loaded together with those features.

import type { Waypost } from './core/api.ts'
import * as features from './features.ts'

/** Opens all features that are not yet in `opened`. If one fails, the others still open, and the call then rejects with that error. */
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
