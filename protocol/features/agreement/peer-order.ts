// The order in which an agreement lists peers, which is by the bytes of their ids. Member lists
// and the signers of a decision must be in this order, so that nobody can be listed twice.

import { parsePeerId } from '../../core/identity/peer-id-codec.ts'

export function comparePeers(a: string, b: string): number {
  const first = parsePeerId(a)
  const second = parsePeerId(b)
  const differsAt = first.findIndex((byte, index) => byte !== second[index])

  return differsAt < 0 ? 0 : (first[differsAt] as number) - (second[differsAt] as number)
}

/** Returns the peers in order, without duplicates. */
export function sortPeers(peers: Iterable<string>): string[] {
  return [...new Set(peers)].sort(comparePeers)
}

/** Returns true if the peers are in order, and none is repeated. */
export function isSorted(peers: readonly string[]): boolean {
  return peers.slice(1).every((peer, index) => comparePeers(peers[index] as string, peer) < 0)
}
