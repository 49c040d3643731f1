// Anyone can generate new key pairs for free, so announcements and IPNS records count against the
// quota of the writer's IP address instead of their signer. Shards never see the address. They get
// an *address tag*, which is a keyed hash of the address followed by one byte for its region.

import { REGIONS, type Region } from '../core/edge/regions.ts'

const HASH_BYTES = 12

export function createAddressTag(addressHash: Uint8Array, region: Region | ''): Uint8Array {
  // Regions are numbered from 1, and 0 means that the region is unknown.
  const regionNumber = region === '' ? 0 : REGIONS.indexOf(region) + 1
  return Uint8Array.of(...addressHash.subarray(0, HASH_BYTES), regionNumber)
}

/** The owner of a quota is either an address tag or a peer id, which is longer. */
export function isAddressTag(owner: Uint8Array): boolean {
  return owner.length === HASH_BYTES + 1
}

/** Returns '' if the edge did not know the region. */
export function regionOfAddressTag(tag: Uint8Array): Region | '' {
  const regionNumber = tag[HASH_BYTES] ?? 0
  return REGIONS[regionNumber - 1] ?? ''
}
