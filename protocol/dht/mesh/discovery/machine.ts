// Finds other mesh nodes through rooms at the edge, by deciding which rooms to join and which
// members to connect to.
//
// Each room is named after a prefix of node ids. The nodes with that prefix are the room's
// "residents", and the room is their "neighbourhood". When a room becomes crowded, it splits in
// two. A few nodes stay behind as "markers", so that nodes that join later can see that the room
// has split. To fill a distant bucket of its routing table, a node briefly joins another room.
// README.md has the details.
//
// Invariants
// 1. A node is in at most three rooms: its neighbourhood, a split room in which it is a marker, and
//    a room that it has joined temporarily.
// 2. Every `connect` ends with `linked` or `failed`. The pool in the `connections` feature creates
//    the links and limits their number.
// 3. `failed` never causes a `connect` to the same peer, so a host may report it synchronously.

import type { Machine, Random } from '../../../core/base/machine-interface.ts'
import { pickOne } from '../../../core/base/random.ts'
import { NEVER } from '../../../core/base/units.ts'
import { bitAt, compareBytes, leadingBits, sharedBits } from '../../key-space.ts'
import type { LinkedNode } from './link-eviction.ts'
import { leastUsefulPeer } from './link-eviction.ts'
import type { Bits, DiscoveryMember } from './room-view.ts'
import { RoomView } from './room-view.ts'

interface DiscoveryConfig {
  readonly self: Uint8Array
  readonly random: Random
  /** Returns false while the pool of links is full. */
  readonly hasCapacity: () => boolean
  /**
   * Returns true if a link to the peer recently failed, or was recently released because the mesh
   * did not need it.
   */
  readonly isBackingOff: (peer: string) => boolean
}

export type DiscoveryInput =
  | { readonly kind: 'begin' }
  /**
   * The node has joined the room. All members that were already there have been reported with
   * `seen`.
   */
  | { readonly kind: 'entered'; readonly room: Bits }
  /**
   * The node is no longer in the room, or could not join it: the room is full, the edge refused the
   * join, or the edge is unreachable.
   */
  | { readonly kind: 'ended'; readonly room: Bits; readonly isFull: boolean }
  /** A member joined, or changed its metadata. */
  | { readonly kind: 'seen'; readonly room: Bits; readonly member: DiscoveryMember }
  | { readonly kind: 'gone'; readonly room: Bits; readonly peer: string }
  /** The peer has become a neighbour in the mesh, whether or not it shares a room with us. */
  | { readonly kind: 'linked'; readonly peer: string; readonly node: Uint8Array }
  | { readonly kind: 'unlinked'; readonly peer: string }
  /** The mesh needs neighbours in these empty buckets of its routing table. */
  | { readonly kind: 'wanted'; readonly buckets: readonly number[] }
  /** A `connect` failed, or the peer never sent its hello. */
  | { readonly kind: 'failed'; readonly peer: string }
  | { readonly kind: 'wake' }

export type DiscoveryEffect =
  | { readonly kind: 'enter'; readonly room: Bits }
  | { readonly kind: 'leave'; readonly room: Bits }
  /**
   * The host should update this node's metadata in the room to say whether the node is a marker.
   */
  | { readonly kind: 'setMarker'; readonly room: Bits; readonly isMarker: boolean }
  | { readonly kind: 'connect'; readonly room: Bits; readonly peer: string }

const PREFIX = 'waypost/mesh'

/**
 * Returns the name of a neighbourhood's room. Applications cannot join rooms with such names
 * (protocol/core/base/names.ts).
 */
export function neighbourhoodRoom(bits: Bits): string {
  return bits === '' ? PREFIX : `${PREFIX}/${bits}`
}

/** Returns the child neighbourhood that contains the node id. */
function childOf(bits: Bits, node: Uint8Array): Bits {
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

/**
 * A neighbourhood splits when it has more residents than this, counting this node. Each of the two
 * new rooms then has about 64 residents.
 */
export const DISCOVERY_RESIDENTS_MAX = 128
/**
 * Number of residents that stay behind in a split room to direct joining nodes to its two child
 * rooms. It is unlikely that all eight leave at the same time.
 */
export const DISCOVERY_MARKERS = 8
/**
 * If a node's neighbourhood has fewer than this many other residents for DISCOVERY_LONELY_MS, the
 * node moves back to the parent neighbourhood.
 */
export const DISCOVERY_OTHERS_MIN = 4
export const DISCOVERY_LONELY_MS = 120_000
/**
 * A node that has moved back to the parent neighbourhood stays there for this long, even though
 * that room has split. This gives other isolated nodes time to find it.
 */
export const DISCOVERY_RETURNED_MS = 600_000
/**
 * Maximum length of a neighbourhood prefix, beyond which rooms no longer split. With 64 nodes per
 * room, prefixes of this length are enough for four million nodes.
 */
export const DISCOVERY_BITS_MAX = 16
/**
 * When a room splits, its members move at random times within this period, so that they do not all
 * join the new rooms at once.
 */
export const DISCOVERY_SPREAD_MS = 10_000
/**
 * Number of nearest residents that a node connects to. With fewer links, the nodes around a key
 * would not be connected to each other.
 */
export const DISCOVERY_NEAREST = 4
/**
 * A node that cannot join its neighbourhood, or was removed from it, tries again after this time.
 */
export const DISCOVERY_RETRY_MS = 30_000
/**
 * Minimum pause after a failure. The pool's longer backoff does not cover a peer that the host can
 * no longer find, such as a member whose `gone` has yet to arrive.
 */
const FAILURE_PAUSE_MS = 1_000
/**
 * Wake-up intervals. The shorter one applies during a bucket search or a split, and just after a
 * member has joined.
 */
export const DISCOVERY_BUSY_MS = 1_000
export const DISCOVERY_IDLE_MS = 15_000

interface BucketSearch {
  readonly bucket: number
  readonly room: RoomView
}

export class DiscoveryMachine implements Machine<DiscoveryInput, DiscoveryEffect> {
  readonly #config: DiscoveryConfig
  readonly #linked = new Map<string, LinkedNode<string>>()
  /** Peers that we are connecting to, each with the room in which we found it. */
  readonly #connecting = new Map<string, Bits>()
  /** When each peer that has just failed may be tried again. */
  readonly #pausedUntilMs = new Map<string, number>()
  #neighbourhood: RoomView | undefined
  #markedRoom: RoomView | undefined
  #search: BucketSearch | undefined
  #wanted: readonly number[] = []
  /** When to join a neighbourhood, if the node is in none. */
  #joinAtMs = NEVER
  /** When to move to the child neighbourhood after a split. */
  #deeperAtMs: number | undefined
  #lonelySinceMs: number | undefined
  #returnedUntilMs = 0
  #nowMs = 0
  #effects: DiscoveryEffect[] = []

  constructor(config: DiscoveryConfig) {
    this.#config = config
  }

  get wakeAtMs(): number | undefined {
    if (this.#joinAtMs === NEVER) {
      return undefined
    }

    const isBusy = this.#search !== undefined || this.#deeperAtMs !== undefined
    const hasRecentJoins = this.#neighbourhood?.hasRecentJoins(this.#nowMs) === true
    return this.#nowMs + (isBusy || hasRecentJoins ? DISCOVERY_BUSY_MS : DISCOVERY_IDLE_MS)
  }

  /** The prefix of this node's neighbourhood, or undefined if it has not joined one. */
  get neighbourhood(): Bits | undefined {
    return this.#neighbourhood?.hasEntered === true ? this.#neighbourhood.bits : undefined
  }

  /**
   * Returns the peer whose link the connection pool should close first, or undefined if all of
   * these peers are among our nearest nodes.
   */
  leastUseful(peers: readonly string[]): string | undefined {
    const linked = [...this.#linked.values()]
    return leastUsefulPeer(this.#config.self, linked, DISCOVERY_NEAREST, (peer) =>
      peers.includes(peer),
    )
  }

  receive(input: DiscoveryInput, nowMs: number): readonly DiscoveryEffect[] {
    this.#nowMs = nowMs
    this.#effects = []

    for (const [peer, untilMs] of this.#pausedUntilMs) {
      if (nowMs >= untilMs) {
        this.#pausedUntilMs.delete(peer)
      }
    }

    this.#receive(input)
    this.#settle()
    return this.#effects
  }

  #receive(input: DiscoveryInput): void {
    switch (input.kind) {
      case 'begin':
        this.#joinAtMs = this.#nowMs
        return

      case 'entered':
        return this.#findRoom(input.room)?.markEntered(this.#nowMs)

      case 'ended':
        return this.#onRoomEnded(input.room, input.isFull)

      case 'seen':
        return this.#findRoom(input.room)?.setMember(input.member, this.#nowMs)

      case 'gone':
        return this.#findRoom(input.room)?.removeMember(input.peer)

      case 'linked': {
        const { peer, node } = input
        // A link is inbound unless we were connecting to the peer. A known link keeps its direction.
        const isInbound = this.#linked.get(peer)?.isInbound ?? !this.#connecting.delete(peer)
        this.#linked.set(peer, { peer, node, isInbound })
        return
      }

      case 'unlinked':
        this.#linked.delete(input.peer)
        return

      case 'failed':
        this.#connecting.delete(input.peer)
        this.#pausedUntilMs.set(input.peer, this.#nowMs + FAILURE_PAUSE_MS)
        return

      case 'wanted':
        this.#wanted = input.buckets
        return
    }
  }

  #settle(): void {
    if (this.#neighbourhood === undefined) {
      if (this.#nowMs >= this.#joinAtMs) {
        this.#moveTo('')
      }

      return
    }

    // Either step may move the node to a room that it has yet to enter.
    if (this.#neighbourhood.hasEntered) {
      this.#splitIfCrowded(this.#neighbourhood)
    }

    if (this.#neighbourhood.hasEntered) {
      this.#mergeIfLonely(this.#neighbourhood)
    }

    if (!this.#neighbourhood.hasEntered) {
      return
    }

    this.#connectToNearest(this.#neighbourhood)
    this.#fillBuckets(this.#neighbourhood)
  }

  /**
   * Moves to a neighbourhood. If the node is already in that room as a marker, it stays and becomes
   * an ordinary resident.
   */
  #moveTo(bits: Bits): void {
    const markedRoom = this.#markedRoom
    if (markedRoom?.bits === bits) {
      this.#neighbourhood = markedRoom
      this.#markedRoom = undefined
      this.#emit({ kind: 'setMarker', room: bits, isMarker: false })
    } else {
      this.#neighbourhood = this.#enter(bits)
    }

    this.#deeperAtMs = undefined
    this.#lonelySinceMs = undefined
  }

  /**
   * Moves to the child neighbourhood if this room has markers, which means that it has split. If
   * the room is overfull and has no markers yet, this node may start the split.
   */
  #splitIfCrowded(neighbourhood: RoomView): void {
    const { bits } = neighbourhood
    if (bits.length >= DISCOVERY_BITS_MAX || this.#nowMs < this.#returnedUntilMs) {
      return
    }

    const residents = neighbourhood.residents
    const markers = residents.filter(({ isMarker }) => isMarker).length
    if (markers === 0) {
      this.#deeperAtMs = undefined

      // All residents choose the same markers: those with the lowest ids.
      const isFull = residents.length + 1 > DISCOVERY_RESIDENTS_MAX
      const lowerIds = residents.filter(({ node }) => compareBytes(node, this.#config.self) < 0)
      if (isFull && lowerIds.length < DISCOVERY_MARKERS) {
        this.#moveDeeper(neighbourhood, { staysBehind: true })
      }

      return
    }

    // A node that has just joined moves to the child room at once. Existing residents move at
    // random times, so that they do not all join it together.
    const hasJustJoined = neighbourhood.enteredAtMs === this.#nowMs
    const waitMs = hasJustJoined ? 0 : this.#config.random() * DISCOVERY_SPREAD_MS
    this.#deeperAtMs ??= this.#nowMs + waitMs

    if (this.#nowMs >= this.#deeperAtMs) {
      this.#moveDeeper(neighbourhood, { staysBehind: markers < DISCOVERY_MARKERS })
    }
  }

  #moveDeeper(neighbourhood: RoomView, { staysBehind }: { readonly staysBehind: boolean }): void {
    if (staysBehind && this.#markedRoom === undefined) {
      this.#markedRoom = neighbourhood
      this.#emit({ kind: 'setMarker', room: neighbourhood.bits, isMarker: true })
    } else {
      this.#leave(neighbourhood)
    }

    this.#moveTo(childOf(neighbourhood.bits, this.#config.self))
  }

  /**
   * Moves back to the parent neighbourhood if there are too few residents here, in order to find
   * other isolated nodes.
   */
  #mergeIfLonely(neighbourhood: RoomView): void {
    const isLonely =
      neighbourhood.bits.length > 0 && neighbourhood.residents.length < DISCOVERY_OTHERS_MIN
    if (!isLonely) {
      this.#lonelySinceMs = undefined
      return
    }

    this.#lonelySinceMs ??= this.#nowMs

    if (this.#nowMs < this.#lonelySinceMs + DISCOVERY_LONELY_MS) {
      return
    }

    this.#returnedUntilMs = this.#nowMs + DISCOVERY_RETURNED_MS
    this.#leave(neighbourhood)
    this.#moveTo(neighbourhood.bits.slice(0, -1))
  }

  #onRoomEnded(bits: Bits, isFull: boolean): void {
    const neighbourhood = this.#neighbourhood
    if (this.#markedRoom?.bits === bits) {
      this.#markedRoom = undefined
    } else if (this.#search?.room.bits === bits) {
      this.#search = undefined
    } else if (neighbourhood?.bits === bits) {
      // Treat a full room as if it had split, since the child neighbourhood will have space.
      if (isFull && bits.length < DISCOVERY_BITS_MAX) {
        return this.#moveTo(childOf(bits, this.#config.self))
      }

      this.#neighbourhood = undefined
      this.#joinAtMs = this.#nowMs + DISCOVERY_RETRY_MS
    }
  }

  #connectToNearest(neighbourhood: RoomView): void {
    let nearCount = 0
    for (const { peer } of neighbourhood.nearest) {
      if (!this.#linked.has(peer) && this.#isBackingOff(peer)) {
        continue
      }

      if (neighbourhood.shouldConnect(peer, this.#nowMs)) {
        this.#connect(neighbourhood, peer)
      }

      nearCount++
      if (nearCount === DISCOVERY_NEAREST) {
        return
      }
    }
  }

  /**
   * Connects to nodes that would fill empty buckets. The nearest buckets can be filled from this
   * room's residents. For any other bucket, the node has to join another room temporarily.
   */
  #fillBuckets(neighbourhood: RoomView): void {
    this.#continueSearch()

    for (const bucket of this.#wanted) {
      if (this.#isFilled(bucket)) {
        continue
      }

      if (bucket >= neighbourhood.bits.length) {
        this.#connectToBucket(neighbourhood, bucket)
      } else if (this.#search === undefined && this.#config.hasCapacity()) {
        const { self, random } = this.#config
        const bits = bucketRoom(self, bucket, neighbourhood.bits.length, random)
        this.#search = { bucket, room: this.#enter(bits) }
      }
    }

    // We make one attempt to fill each bucket. If the bucket stays empty, the mesh reports it again
    // later.
    this.#wanted = this.#wanted.filter(
      (bucket) => bucket < neighbourhood.bits.length && bucket !== this.#search?.bucket,
    )
  }

  /**
   * Continues the search for a neighbour in a temporarily joined room. The node connects to a
   * suitable member if there is one. If there is none, it leaves, and may try a room with a shorter
   * prefix in the same bucket.
   */
  #continueSearch(): void {
    const search = this.#search
    if (search?.room.hasEntered !== true) {
      return
    }

    const { bucket, room } = search
    if (this.#isFilled(bucket)) {
      return this.#endSearch(search)
    }

    const isConnecting = [...this.#connecting.values()].includes(room.bits)
    if (isConnecting) {
      return
    }

    if (this.#connectToBucket(room, bucket)) {
      return
    }

    this.#endSearch(search)

    // Halve the part of the prefix that goes beyond the bucket's own.
    const bucketBits = bucket + 1
    const shorterLength = bucketBits + ((room.bits.length - bucketBits) >>> 1)
    if (shorterLength === room.bits.length || room.hasTriedMember || !this.#config.hasCapacity()) {
      return
    }

    this.#search = { bucket, room: this.#enter(room.bits.slice(0, shorterLength)) }
  }

  #connectToBucket(room: RoomView, bucket: number): boolean {
    const { self, random } = this.#config
    const candidates = room.members.filter(
      ({ peer, node }) => sharedBits(self, node) === bucket && !this.#isBackingOff(peer),
    )
    const chosen = pickOne(candidates, random)

    return chosen !== undefined && this.#connect(room, chosen.peer)
  }

  #connect(room: RoomView, peer: string): boolean {
    if (this.#linked.has(peer) || this.#connecting.has(peer) || !this.#config.hasCapacity()) {
      return false
    }

    room.hasTriedMember = true
    this.#connecting.set(peer, room.bits)
    this.#emit({ kind: 'connect', room: room.bits, peer })

    return true
  }

  #isBackingOff(peer: string): boolean {
    return this.#pausedUntilMs.has(peer) || this.#config.isBackingOff(peer)
  }

  #isFilled(bucket: number): boolean {
    return [...this.#linked.values()].some(
      ({ node }) => sharedBits(this.#config.self, node) === bucket,
    )
  }

  #findRoom(bits: Bits): RoomView | undefined {
    return [this.#neighbourhood, this.#markedRoom, this.#search?.room].find(
      (room) => room?.bits === bits,
    )
  }

  #enter(bits: Bits): RoomView {
    this.#emit({ kind: 'enter', room: bits })
    return new RoomView(bits, this.#config.self)
  }

  #endSearch({ room }: BucketSearch): void {
    this.#search = undefined
    this.#leave(room)
  }

  #leave({ bits }: RoomView): void {
    this.#emit({ kind: 'leave', room: bits })
  }

  #emit(effect: DiscoveryEffect): void {
    this.#effects.push(effect)
  }
}
