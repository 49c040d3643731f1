// Names the rooms in which mesh nodes find each other. Each room belongs to one prefix of node ids,
// and is the "neighbourhood" of the nodes that have this prefix.

import { bitAt, leadingBits } from '../../key-space.ts'
import type { Bits } from './room-view.ts'

/** Every node starts in the room of the empty prefix. */
export const ROOT_ROOM: Bits = ''

const PREFIX = 'waypost/mesh'

/**
 * Returns the name of a neighbourhood's room. Applications cannot join rooms with such names
 * (protocol/core/base/names.ts).
 */
export function neighbourhoodRoom(bits: Bits): string {
  return bits === ROOT_ROOM ? PREFIX : `${PREFIX}/${bits}`
}

/** Returns the child neighbourhood that contains the node id. */
export function childRoom(bits: Bits, node: Uint8Array): Bits {
  return bits + bitAt(node, bits.length)
}

/**
 * Returns a random neighbourhood within the bucket. Its prefix has `depth` bits, or `bucket + 1`
 * bits if that is more.
 */
export function bucketRoom(
  self: Uint8Array,
  bucket: number,
  depth: number,
  random: () => number,
): Bits {
  // The nodes of a bucket share its first `bucket` bits with us, and differ in the next one.
  let bits = `${leadingBits(self, bucket)}${1 - bitAt(self, bucket)}`
  while (bits.length < depth) {
    bits += random() < 0.5 ? '0' : '1'
  }

  return bits
}
