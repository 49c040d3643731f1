// The source of a write, as the edge sees it: a keyed hash of the client's address, then one byte for its region.
// Keys cost nothing to make. So announcements and IPNS records count against the quota of their source.

import { REGIONS, type Region } from '../core/edge/regions.ts'

const TAG_BYTES = 12

export function encodeSource(addressHash: Uint8Array, region: Region | ''): Uint8Array {
  return Uint8Array.of(...addressHash.subarray(0, TAG_BYTES), region === '' ? 0 : REGIONS.indexOf(region) + 1)
}

/** The owner of a row is a source, or a PeerId of 32 bytes. */
export function isSource(owner: Uint8Array): boolean {
  return owner.length === TAG_BYTES + 1
}

/** Returns '' if the edge did not know the region. */
export function regionOfSource(source: Uint8Array): Region | '' {
  return REGIONS[(source[TAG_BYTES] ?? 0) - 1] ?? ''
}
