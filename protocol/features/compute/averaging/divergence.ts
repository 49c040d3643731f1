// Finds the peers whose training has *diverged*, so that the coordinator can leave them out of a
// round. Their weights have grown so large that they would drown those of all others in the mean.
//
// We compare whole vectors, and not their changes. One honest peer's change can be far larger than
// the others', as when only it has a rare class, but is still small next to the model. Each peer
// reports its own norms, so this guards against accidents only. See decision 20.

import type { ReadyPeer } from './types.ts'
import { median } from './vectors.ts'

/**
 * A vector may be this many times as large as the peer's previous one, or as those of the others.
 * Above both, its call rejects with `diverged`. docs/measurements.md has the effect of this choice.
 */
const GROWTH_MAX = 5

/** Returns the largest norm that a peer's vector may have. `contributors` includes that peer. */
export function normMaxOf(peer: ReadyPeer, contributors: readonly ReadyPeer[]): number {
  // A vector of zeros says nothing about the size of a trained model.
  const others = contributors.filter((other) => other !== peer && other.norm > 0)
  const usualNorm = Math.max(peer.previousNorm, median(others.map(({ norm }) => norm)))

  return usualNorm > 0 ? GROWTH_MAX * usualNorm : Infinity
}
