// The "source" of a write identifies where it came from: a keyed hash of the client's IP address,
// followed by one byte for its region. Anyone can generate new key pairs for free, so announcements
// and IPNS records count against the quota of their source instead of their signer.

import { REGIONS, type Region } from '../core/edge/regions.ts'

const TAG_BYTES = 12

export function encodeSource(addressHash: Uint8Array, region: Region | ''): Uint8Array {
  // Regions are numbered from 1, and 0 means that the region is unknown.
  const regionNumber = region === '' ? 0 : REGIONS.indexOf(region) + 1
  return Uint8Array.of(...addressHash.subarray(0, TAG_BYTES), regionNumber)
}

/** Returns true if a row's owner is a source rather than a 32-byte PeerId. */
export function isSource(owner: Uint8Array): boolean {
  return owner.length === TAG_BYTES + 1
}

/** Returns '' if the edge did not know the region. */
export function regionOfSource(source: Uint8Array): Region | '' {
  const regionNumber = source[TAG_BYTES] ?? 0
  return REGIONS[regionNumber - 1] ?? ''
}
