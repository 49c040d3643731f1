// Names of the rooms where nodes of the mesh meet. They contain the first bits of node ids.

import { bitOf, bitsOf, isBelow } from '../../shard-name.ts'
import type { Bits } from './types.ts'

const PREFIX = 'waypost/mesh'

/** Applications cannot join rooms with such names (protocol/core/base/names.ts). */
export function neighbourhoodRoom(bits: Bits): string {
  return bits === '' ? PREFIX : `${PREFIX}/${bits}`
}

/** Returns the next smaller neighbourhood that contains the node id. */
export function childOf(bits: Bits, place: Uint8Array): Bits {
  return bits + bitOf(place, bits.length)
}

/** Returns a random neighbourhood of the bucket with `depth` bits, or with more if the bucket needs them. */
export function bucketRoom(self: Uint8Array, bucket: number, depth: number, random: () => number): Bits {
  let bits = `${bitsOf(self, bucket)}${1 - bitOf(self, bucket)}`
  while (bits.length < depth) bits += random() < 0.5 ? '0' : '1'
  return bits
}

export function livesIn(bits: Bits, place: Uint8Array): boolean {
  return isBelow(bits, place)
}
