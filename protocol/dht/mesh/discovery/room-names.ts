// Names the rooms in which mesh nodes find each other. Each room belongs to one prefix of node ids.
// A prefix (`RoomPrefix`) is a string of zeros and ones, such as '0110'.

import { bitAt, leadingBits } from '../../key-space.ts'
import type { RoomPrefix } from './room-view.ts'

/** Every node starts in the room of the empty prefix. */
export const ROOT_PREFIX: RoomPrefix = ''

/** Applications cannot join rooms with such names (protocol/core/base/names.ts). */
const ROOM_NAME_BASE = 'waypost/mesh'

export function toRoomName(prefix: RoomPrefix): string {
  return prefix === ROOT_PREFIX ? ROOM_NAME_BASE : `${ROOM_NAME_BASE}/${prefix}`
}

/** Extends a prefix of the node id by that id's next bit. */
export function childPrefix(prefix: RoomPrefix, nodeId: Uint8Array): RoomPrefix {
  return `${prefix}${bitAt(nodeId, prefix.length)}`
}

/**
 * Returns a random prefix within a Kademlia bucket. The nodes of bucket n share their first n bits
 * with us, and differ in the next one. The prefix has those n + 1 bits, or `length` if that is
 * more.
 */
export function randomPrefixInBucket(
  ownNodeId: Uint8Array,
  bucket: number,
  length: number,
  random: () => number,
): RoomPrefix {
  const differingBit = bitAt(ownNodeId, bucket) === 0 ? '1' : '0'

  let prefix = `${leadingBits(ownNodeId, bucket)}${differingBit}`
  while (prefix.length < length) {
    prefix += random() < 0.5 ? '0' : '1'
  }

  return prefix
}

/**
 * Returns the prefix of a larger room in the same bucket, by halving the part that goes beyond the
 * bucket's own bits. Returns undefined if the prefix already covers the whole bucket.
 */
export function shorterPrefixInBucket(prefix: RoomPrefix, bucket: number): RoomPrefix | undefined {
  const bucketLength = bucket + 1
  const extraLength = prefix.length - bucketLength
  if (extraLength === 0) {
    return undefined
  }

  return prefix.slice(0, bucketLength + Math.floor(extraLength / 2))
}
