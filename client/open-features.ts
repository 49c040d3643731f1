// Opens the features of features.ts. Loaded with them.

import type { Waypost } from './core/api.ts'
import * as features from './features.ts'

/** Skips those in `opened`. A feature that fails does not stop the others, and the call rejects with its error. */
export async function openFeatures(waypost: Waypost, opened: Set<unknown>): Promise<void> {
  const errors: unknown[] = []
  for (const open of Object.values<(waypost: Waypost) => unknown>(features)) {
    if (opened.has(open)) continue
    try {
      await open(waypost)
      opened.add(open)
    } catch (error) {
      errors.push(error)
    }
  }
  if (errors.length > 0) throw errors[0]
}
