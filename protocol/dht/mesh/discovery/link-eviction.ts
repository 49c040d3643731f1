// Chooses which link to close when the connection pool is full, so that the mesh (the peer-to-peer
// half of the DHT) keeps the links that it needs most for routing. The discovery machine calls it.

import { compareDistance, sharedBits } from '../../key-space.ts'

export interface LinkedNode<P> {
  readonly peer: P
  /** The peer's id in the DHT's key space. */
  readonly node: Uint8Array
  /** True if the other peer initiated the link. */
  readonly isInbound: boolean
}

/**
 * Chooses a link to close. Inbound links are closed first, so that peers that connect to us often
 * cannot displace everyone else. Among the candidates, the oldest link in the fullest bucket is
 * chosen. Links to the `protectedCount` closest nodes are never closed. Returns undefined if no
 * link can be closed.
 */
export function leastUsefulPeer<P>(
  self: Uint8Array,
  linked: readonly LinkedNode<P>[],
  protectedCount: number,
  mayClose: (peer: P) => boolean = () => true,
): P | undefined {
  const nearestFirst = linked.toSorted((a, b) => compareDistance(a.node, b.node, self))
  const distant = nearestFirst.slice(protectedCount)

  // A bucket consists of the nodes whose ids share the same number of leading bits with ours.
  const bucketSizes = new Map<number, number>()
  for (const { node } of distant) {
    const bucket = sharedBits(self, node)
    bucketSizes.set(bucket, (bucketSizes.get(bucket) ?? 0) + 1)
  }

  const bucketSize = ({ node }: LinkedNode<P>) => bucketSizes.get(sharedBits(self, node)) ?? 0
  const isLessUseful = (link: LinkedNode<P>, other: LinkedNode<P>) => {
    if (link.isInbound !== other.isInbound) {
      return link.isInbound
    }

    return bucketSize(link) > bucketSize(other)
  }

  // `linked` is sorted oldest first, so the oldest link wins a tie.
  let worst: LinkedNode<P> | undefined
  for (const link of linked) {
    const isCandidate = distant.includes(link) && mayClose(link.peer)
    if (isCandidate && (worst === undefined || isLessUseful(link, worst))) {
      worst = link
    }
  }

  return worst?.peer
}
