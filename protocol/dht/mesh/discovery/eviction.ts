// Chooses which link the mesh gives up when the pool of links is full.

import { compareDistance, sharedBits } from '../../shard-name.ts'

export interface Linked<P> {
  readonly peer: P
  readonly node: Uint8Array
  /** The peer made the link. This node did not choose it. */
  readonly isInbound: boolean
}

/**
 * Chooses a link to close: the oldest of the fullest bucket, but never one of the `nearest` nodes. Links that the peer made are closed
 * first. Otherwise peers that connect often would soon replace all others. Returns undefined if no link can be closed.
 */
export function leastUsefulPeer<P>(
  self: Uint8Array,
  linked: readonly Linked<P>[],
  nearest: number,
  mayGo: (peer: P) => boolean = () => true,
): P | undefined {
  const far = linked.toSorted((a, b) => compareDistance(a.node, b.node, self)).slice(nearest)
  const sizes = new Map<number, number>()
  const sizeOf = ({ node }: Linked<P>) => sizes.get(sharedBits(self, node)) ?? 0
  for (const one of far) sizes.set(sharedBits(self, one.node), sizeOf(one) + 1)
  let least: Linked<P> | undefined
  // Links are sorted by age. Of equal ones, the first is the oldest.
  for (const one of linked) {
    if (!far.includes(one) || !mayGo(one.peer)) continue
    const isLess =
      least === undefined || (one.isInbound === least.isInbound ? sizeOf(one) > sizeOf(least) : one.isInbound)
    if (isLess) least = one
  }
  return least?.peer
}
