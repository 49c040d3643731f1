// Node ids and the XOR distance between them, as in Kademlia. The distance is symmetric, so all lookups of a key end at the same nodes.

import { compareDistance } from '../shard-name.ts'

export const NODE_BYTES = 32

/** SHA-256 over a PeerId and its proof of work. The host verifies it before it links the neighbour. */
export type NodeId = Uint8Array

/** Nearest first. */
export function byDistance(key: Uint8Array): (a: NodeId, b: NodeId) => number {
  return (a, b) => compareDistance(a, b, key)
}
