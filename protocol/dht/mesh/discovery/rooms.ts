// The rooms in which mesh nodes find each other: their names, and what a node knows about the
// members of each one that it is in.

import { bitAt, compareDistance, hasPrefix, leadingBits } from '../../key-space.ts'

/**
 * A prefix of node ids, written as zeros and ones. It identifies the room in which the nodes with
 * that prefix find each other. The empty prefix is the root room.
 */
export type RoomPrefix = string

/** A member of a room with a verified node id. */
export interface DiscoveryMember {
  readonly peer: string
  readonly node: Uint8Array
  /**
   * A room can split into rooms with longer prefixes. A marker belongs to one of those, and stays
   * here only to signal the split.
   */
  readonly isMarker: boolean
}

/**
 * How long existing members of a room wait for a new member to connect before they initiate the
 * connection themselves. This makes simultaneous offers rare.
 */
export const DISCOVERY_CONNECT_DELAY_MS = 3_000
/**
 * Maximum number of members that a node tracks per room, including members that joined only
 * temporarily. Further members are ignored.
 */
export const DISCOVERY_MEMBERS_MAX = 256

interface TrackedMember {
  readonly member: DiscoveryMember
  /** When this node first learned of the member. */
  readonly knownSinceMs: number
}

export class DiscoveryRoomView {
  readonly prefix: RoomPrefix
  readonly #self: Uint8Array
  #joinedAtMs: number | undefined
  readonly #members = new Map<string, TrackedMember>()
  /**
   * These two lists are cached until the membership changes, because the machine reads them for
   * every input.
   */
  #residents: readonly DiscoveryMember[] | undefined
  #residentsByDistance: readonly DiscoveryMember[] | undefined
  /** When a member last joined or changed its metadata. */
  #lastUpdateAtMs = 0

  constructor(prefix: RoomPrefix, self: Uint8Array) {
    this.prefix = prefix
    this.#self = self
  }

  /** When this node joined the room, or undefined while the join is still in progress. */
  get joinedAtMs(): number | undefined {
    return this.#joinedAtMs
  }

  get hasJoined(): boolean {
    return this.#joinedAtMs !== undefined
  }

  get members(): readonly DiscoveryMember[] {
    return [...this.#members.values()].map(({ member }) => member)
  }

  /**
   * Members whose node ids start with this room's prefix. Other members have joined only
   * temporarily.
   */
  get residents(): readonly DiscoveryMember[] {
    this.#residents ??= this.members.filter(({ node }) => hasPrefix(this.prefix, node))
    return this.#residents
  }

  /** The residents, nearest to this node first. */
  get residentsByDistance(): readonly DiscoveryMember[] {
    this.#residentsByDistance ??= this.residents.toSorted((a, b) =>
      compareDistance(a.node, b.node, this.#self),
    )
    return this.#residentsByDistance
  }

  markJoined(nowMs: number): void {
    this.#joinedAtMs = nowMs
  }

  setMember(member: DiscoveryMember, nowMs: number): void {
    const known = this.#members.get(member.peer)
    if (known === undefined && this.#members.size >= DISCOVERY_MEMBERS_MAX) {
      return
    }

    this.#members.set(member.peer, { member, knownSinceMs: known?.knownSinceMs ?? nowMs })
    this.#lastUpdateAtMs = nowMs
    this.#clearCache()
  }

  removeMember(peer: string): void {
    if (this.#members.delete(peer)) {
      this.#clearCache()
    }
  }

  /**
   * Returns true if this node should connect to the peer now. Of two members, the one that joined
   * later connects immediately, while the other waits for DISCOVERY_CONNECT_DELAY_MS.
   */
  shouldConnect(peer: string, nowMs: number): boolean {
    const knownSinceMs = this.#members.get(peer)?.knownSinceMs
    if (knownSinceMs === undefined || this.#joinedAtMs === undefined) {
      return false
    }

    const wasHereBeforeUs = knownSinceMs <= this.#joinedAtMs
    return wasHereBeforeUs || nowMs >= knownSinceMs + DISCOVERY_CONNECT_DELAY_MS
  }

  /** True while a member that was just seen may still be about to connect to us. */
  hasRecentJoins(nowMs: number): boolean {
    return nowMs < this.#lastUpdateAtMs + DISCOVERY_CONNECT_DELAY_MS
  }

  #clearCache(): void {
    this.#residents = undefined
    this.#residentsByDistance = undefined
  }
}

// ---- the names of the rooms ---------------------------------------------------------------------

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
