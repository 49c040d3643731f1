// Finds other nodes of the mesh through rooms at the edge. The machine decides which rooms to join
// and which members to connect to, and its host does both. README.md has the details.
//
// For example, a node whose id begins with 011 first joins the root room. It finds markers there
// and moves to room 0, finds markers again, and settles in room 01, which has none. It then
// connects to the nearest residents of that neighbourhood, and fills its near buckets from them
// too. For a distant bucket, it visits another room.
//
// Invariants
// 1. A node is in at most three rooms: its neighbourhood, one that it is visiting, and one that has
//    split, where it stays to tell new arrivals so (`markedRoom`).
// 2. Every `connect` ends with `linked` or `failed`. The pool in the `connections` feature creates
//    the links and limits their number.
// 3. `failed` never causes a `connect` to the same peer, so a host may report it synchronously.

import { addToCount, pickOne } from '../../../core/base/containers/collections.ts'
import type { Machine, Random } from '../../../core/base/machine-interface.ts'
import { compareBytes, compareDistance, sharedBits } from '../../key-space.ts'
import {
  DISCOVERY_BITS_MAX,
  DISCOVERY_BUSY_WAKE_MS,
  DISCOVERY_IDLE_WAKE_MS,
  DISCOVERY_LONELY_MS,
  DISCOVERY_MARKERS,
  DISCOVERY_NEAREST,
  DISCOVERY_OTHERS_MIN,
  DISCOVERY_PARENT_STAY_MS,
  DISCOVERY_RESIDENTS_MAX,
  DISCOVERY_RETRY_MS,
  DISCOVERY_SPREAD_MS,
  FAILURE_PAUSE_MS,
} from './limits.ts'
import {
  childPrefix,
  type DiscoveryMember,
  DiscoveryRoomView,
  ROOT_PREFIX,
  type RoomPrefix,
  randomPrefixInBucket,
  shorterPrefixInBucket,
} from './rooms.ts'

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
  /** The node has its id, and may start joining rooms. */
  | { readonly kind: 'begin' }
  /**
   * The node has joined the room. All members that were already there have been reported with
   * `memberUpdated`.
   */
  | { readonly kind: 'joined'; readonly room: RoomPrefix }
  /**
   * The node is no longer in the room, or could not join it: the room is full, the edge refused the
   * join, or the edge is unreachable.
   */
  | { readonly kind: 'roomLost'; readonly room: RoomPrefix; readonly isFull: boolean }
  /** A member joined, or changed its metadata. */
  | { readonly kind: 'memberUpdated'; readonly room: RoomPrefix; readonly member: DiscoveryMember }
  /** A member left the room. */
  | { readonly kind: 'memberLeft'; readonly room: RoomPrefix; readonly peer: string }
  /** The peer has become a neighbour in the mesh, whether or not it shares a room with us. */
  | { readonly kind: 'linked'; readonly peer: string; readonly node: Uint8Array }
  | { readonly kind: 'unlinked'; readonly peer: string }
  /** The mesh needs neighbours in these empty buckets of its routing table. */
  | { readonly kind: 'needsNeighbours'; readonly buckets: readonly number[] }
  /** A `connect` failed, or the peer never sent its hello. */
  | { readonly kind: 'failed'; readonly peer: string }
  | { readonly kind: 'wake' }

export type DiscoveryEffect =
  /** The host should join the room, and report `joined` or `roomLost`. */
  | { readonly kind: 'join'; readonly room: RoomPrefix }
  | { readonly kind: 'leave'; readonly room: RoomPrefix }
  /**
   * The host should update this node's metadata in the room to say whether the node is a marker.
   */
  | { readonly kind: 'setMarker'; readonly room: RoomPrefix; readonly isMarker: boolean }
  /** The host should connect to this member, and report `linked` or `failed`. */
  | { readonly kind: 'connect'; readonly room: RoomPrefix; readonly peer: string }

/** A temporary visit to another room, to find a neighbour for an empty bucket. */
interface BucketSearch {
  readonly bucket: number
  readonly room: DiscoveryRoomView
  hasTriedMember: boolean
}

export class DiscoveryMachine implements Machine<DiscoveryInput, DiscoveryEffect> {
  readonly #config: DiscoveryConfig
  #nowMs = 0
  #effects: DiscoveryEffect[] = []

  /** The room that the node lives in or is joining. Undefined while it waits to join one. */
  #neighbourhood: DiscoveryRoomView | undefined
  /** The split room in which this node has stayed behind as a marker. */
  #markedRoom: DiscoveryRoomView | undefined
  /** When to join a neighbourhood, if the node is in none. Undefined until `begin`. */
  #joinAtMs: number | undefined
  /** When to move to the child neighbourhood after a split. */
  #moveToChildAtMs: number | undefined
  /** Since when the neighbourhood has had too few residents. */
  #lonelySinceMs: number | undefined
  /** A node that has moved back to a parent room ignores that room's split until this time. */
  #ignoreSplitUntilMs = 0
  #search: BucketSearch | undefined
  #wantedBuckets: readonly number[] = []

  readonly #linkedPeers = new Map<string, LinkedNode<string>>()
  /** Peers that we are connecting to, each with the prefix of the room in which we found it. */
  readonly #prefixByConnectingPeer = new Map<string, RoomPrefix>()
  /** When each peer that has just failed may be tried again. */
  readonly #pausedUntilMs = new Map<string, number>()

  constructor(config: DiscoveryConfig) {
    this.#config = config
  }

  get wakeAtMs(): number | undefined {
    if (this.#joinAtMs === undefined) {
      return undefined
    }

    const isBusy = this.#search !== undefined || this.#moveToChildAtMs !== undefined

    // A member that has just joined should connect to us. If it does not, we soon connect to it.
    const expectsConnection = this.#neighbourhood?.hasRecentJoins(this.#nowMs) === true

    const delayMs = isBusy || expectsConnection ? DISCOVERY_BUSY_WAKE_MS : DISCOVERY_IDLE_WAKE_MS
    return this.#nowMs + delayMs
  }

  /** The prefix of this node's neighbourhood, or undefined if it has not joined one. */
  get neighbourhood(): RoomPrefix | undefined {
    return this.#neighbourhood?.hasJoined === true ? this.#neighbourhood.prefix : undefined
  }

  /**
   * Returns the peer whose link the connection pool should close first, or undefined if all of
   * these peers are among our nearest nodes.
   */
  leastUseful(peers: readonly string[]): string | undefined {
    const linked = [...this.#linkedPeers.values()]
    return leastUsefulPeer(this.#config.self, linked, DISCOVERY_NEAREST, (peer) =>
      peers.includes(peer),
    )
  }

  receive(input: DiscoveryInput, nowMs: number): readonly DiscoveryEffect[] {
    this.#nowMs = nowMs
    this.#effects = []

    this.#endExpiredPauses()
    this.#applyInput(input)
    this.#advance()
    return this.#effects
  }

  #applyInput(input: DiscoveryInput): void {
    switch (input.kind) {
      case 'begin':
        this.#joinAtMs = this.#nowMs
        return

      case 'joined':
        return this.#findRoom(input.room)?.markJoined(this.#nowMs)

      case 'roomLost':
        return this.#onRoomLost(input.room, input.isFull)

      case 'memberUpdated':
        return this.#findRoom(input.room)?.setMember(input.member, this.#nowMs)

      case 'memberLeft':
        return this.#findRoom(input.room)?.removeMember(input.peer)

      case 'linked':
        return this.#onLinked(input.peer, input.node)

      case 'unlinked':
        this.#linkedPeers.delete(input.peer)
        return

      case 'failed':
        return this.#onFailed(input.peer)

      case 'needsNeighbours':
        this.#wantedBuckets = input.buckets
        return

      case 'wake':
        return // Only time has passed, and `#advance` runs after every input.
    }
  }

  /** Runs after every input, and takes whichever steps have become due. */
  #advance(): void {
    this.#moveIfDue()

    const neighbourhood = this.#neighbourhood
    if (neighbourhood?.hasJoined === true) {
      this.#connectToNearest(neighbourhood)
      this.#fillBuckets(neighbourhood)
    }
  }

  /** Connects to the `DISCOVERY_NEAREST` nearest residents that we can reach. */
  #connectToNearest(neighbourhood: DiscoveryRoomView): void {
    let reachableCount = 0
    for (const { peer } of neighbourhood.residentsByDistance) {
      const isUnreachable = !this.#linkedPeers.has(peer) && this.#isBackingOff(peer)
      if (isUnreachable) {
        continue
      }

      // Of two members, the one that joined later connects. The other first waits for it.
      if (neighbourhood.shouldConnect(peer, this.#nowMs)) {
        this.#connect(neighbourhood, peer)
      }

      reachableCount++
      if (reachableCount === DISCOVERY_NEAREST) {
        return
      }
    }
  }

  #findRoom(prefix: RoomPrefix): DiscoveryRoomView | undefined {
    const rooms = [this.#neighbourhood, this.#markedRoom, this.#search?.room]
    return rooms.find((room) => room?.prefix === prefix)
  }

  #emit(effect: DiscoveryEffect): void {
    this.#effects.push(effect)
  }

  // ---- the choice of our neighbourhood ----------------------------------------------------------

  #moveIfDue(): void {
    if (this.#neighbourhood === undefined) {
      if (this.#joinAtMs !== undefined && this.#nowMs >= this.#joinAtMs) {
        this.#moveTo(ROOT_PREFIX)
      }

      return
    }

    if (this.#neighbourhood.hasJoined) {
      this.#handleSplit(this.#neighbourhood)
    }

    // The split may have moved the node to a room that it has yet to join.
    if (this.#neighbourhood.hasJoined) {
      this.#mergeIfLonely(this.#neighbourhood)
    }
  }

  /** Called when the node was removed from a room, or could not join it. */
  #onRoomLost(prefix: RoomPrefix, isFull: boolean): void {
    if (this.#search?.room.prefix === prefix) {
      this.#search = undefined
      return
    }

    if (this.#markedRoom?.prefix === prefix) {
      this.#markedRoom = undefined
      return
    }

    if (this.#neighbourhood?.prefix !== prefix) {
      return
    }

    // Treat a full room as if it had split, since the child neighbourhood will have space.
    if (isFull && prefix.length < DISCOVERY_BITS_MAX) {
      return this.#moveTo(childPrefix(prefix, this.#config.self))
    }

    this.#neighbourhood = undefined
    this.#joinAtMs = this.#nowMs + DISCOVERY_RETRY_MS
  }

  /**
   * Moves to a neighbourhood. If the node is already in that room as a marker, it stays and becomes
   * an ordinary resident.
   */
  #moveTo(prefix: RoomPrefix): void {
    const markedRoom = this.#markedRoom
    if (markedRoom?.prefix === prefix) {
      this.#neighbourhood = markedRoom
      this.#markedRoom = undefined
      this.#emit({ kind: 'setMarker', room: prefix, isMarker: false })
    } else {
      this.#neighbourhood = new DiscoveryRoomView(prefix, this.#config.self)
      this.#emit({ kind: 'join', room: prefix })
    }

    this.#moveToChildAtMs = undefined
    this.#lonelySinceMs = undefined
  }

  /** Starts a split of the room if necessary, or follows one that other nodes have started. */
  #handleSplit(neighbourhood: DiscoveryRoomView): void {
    const canSplit = neighbourhood.prefix.length < DISCOVERY_BITS_MAX
    if (!canSplit || this.#nowMs < this.#ignoreSplitUntilMs) {
      return
    }

    const markerCount = neighbourhood.residents.filter(({ isMarker }) => isMarker).length
    if (markerCount === 0) {
      this.#moveToChildAtMs = undefined
      this.#startSplitIfCrowded(neighbourhood)
    } else {
      this.#followSplit(neighbourhood, markerCount)
    }
  }

  /** The residents with the lowest ids start the split, by becoming the room's markers. */
  #startSplitIfCrowded(neighbourhood: DiscoveryRoomView): void {
    const otherResidents = neighbourhood.residents
    const isCrowded = otherResidents.length + 1 > DISCOVERY_RESIDENTS_MAX
    const lowerIds = otherResidents.filter(({ node }) => compareBytes(node, this.#config.self) < 0)
    const isChosenAsMarker = lowerIds.length < DISCOVERY_MARKERS

    if (isCrowded && isChosenAsMarker) {
      this.#moveToChild(neighbourhood, { staysBehind: true })
    }
  }

  /** Moves to the child room, and stays behind as a marker if the split room has too few. */
  #followSplit(neighbourhood: DiscoveryRoomView, markerCount: number): void {
    // A node that has just joined moves to the child room at once. Existing residents move at
    // random times, so that they do not all join it together.
    const hasJustJoined = neighbourhood.joinedAtMs === this.#nowMs
    const waitMs = hasJustJoined ? 0 : this.#config.random() * DISCOVERY_SPREAD_MS
    this.#moveToChildAtMs ??= this.#nowMs + waitMs

    if (this.#nowMs >= this.#moveToChildAtMs) {
      this.#moveToChild(neighbourhood, { staysBehind: markerCount < DISCOVERY_MARKERS })
    }
  }

  /** A node can be a marker in only one room. If it already is one, it leaves regardless. */
  #moveToChild(
    neighbourhood: DiscoveryRoomView,
    { staysBehind }: { readonly staysBehind: boolean },
  ): void {
    if (staysBehind && this.#markedRoom === undefined) {
      this.#markedRoom = neighbourhood
      this.#emit({ kind: 'setMarker', room: neighbourhood.prefix, isMarker: true })
    } else {
      this.#emit({ kind: 'leave', room: neighbourhood.prefix })
    }

    this.#moveTo(childPrefix(neighbourhood.prefix, this.#config.self))
  }

  /**
   * Moves back to the parent neighbourhood if there are too few residents here, in order to find
   * other isolated nodes.
   */
  #mergeIfLonely(neighbourhood: DiscoveryRoomView): void {
    const isLonely =
      neighbourhood.prefix.length > 0 && neighbourhood.residents.length < DISCOVERY_OTHERS_MIN
    if (!isLonely) {
      this.#lonelySinceMs = undefined
      return
    }

    this.#lonelySinceMs ??= this.#nowMs

    if (this.#nowMs < this.#lonelySinceMs + DISCOVERY_LONELY_MS) {
      return
    }

    this.#ignoreSplitUntilMs = this.#nowMs + DISCOVERY_PARENT_STAY_MS
    this.#emit({ kind: 'leave', room: neighbourhood.prefix })
    this.#moveTo(neighbourhood.prefix.slice(0, -1))
  }

  // ---- empty buckets ----------------------------------------------------------------------------

  /**
   * Connects to nodes that would fill empty buckets. The nearest buckets can be filled from this
   * room's residents. For any other bucket, the node has to join another room temporarily.
   */
  #fillBuckets(neighbourhood: DiscoveryRoomView): void {
    this.#continueSearch()

    // The nodes of these buckets share the room's whole prefix with us, so they are residents.
    const isWithinNeighbourhood = (bucket: number) => bucket >= neighbourhood.prefix.length

    for (const bucket of this.#wantedBuckets) {
      if (this.#hasLinkInBucket(bucket)) {
        continue
      }

      if (isWithinNeighbourhood(bucket)) {
        this.#connectToBucket(neighbourhood, bucket)
      } else if (this.#search === undefined && this.#config.hasCapacity()) {
        const { self, random } = this.#config
        const prefix = randomPrefixInBucket(self, bucket, neighbourhood.prefix.length, random)
        this.#beginSearch(bucket, prefix)
      }
    }

    // Each bucket gets one attempt, and the mesh reports it again later if it stays empty. Only one
    // search runs at a time, so the other distant buckets keep waiting.
    const hasHadAttempt = (bucket: number) =>
      isWithinNeighbourhood(bucket) || bucket === this.#search?.bucket
    this.#wantedBuckets = this.#wantedBuckets.filter((bucket) => !hasHadAttempt(bucket))
  }

  /**
   * Continues the search for a neighbour in a temporarily joined room. The node connects to a
   * suitable member if there is one. If there is none, it leaves, and may try a room with a shorter
   * prefix in the same bucket.
   */
  #continueSearch(): void {
    const search = this.#search
    if (search?.room.hasJoined !== true) {
      return
    }

    const { bucket, room } = search
    if (this.#hasLinkInBucket(bucket)) {
      return this.#endSearch(search)
    }

    if (this.#isConnectingIn(room)) {
      return
    }

    const hasBegunConnecting = this.#connectToBucket(room, bucket)
    if (hasBegunConnecting) {
      search.hasTriedMember = true
      return
    }

    this.#endSearch(search)

    // We have only guessed how long the prefixes are in that bucket. If the room had nobody to try,
    // the bucket's nodes may live in a room with a shorter prefix.
    const largerRoomPrefix = shorterPrefixInBucket(room.prefix, bucket)
    if (largerRoomPrefix !== undefined && !search.hasTriedMember && this.#config.hasCapacity()) {
      this.#beginSearch(bucket, largerRoomPrefix)
    }
  }

  /** Connects to a random member that belongs in the bucket. Returns true if an attempt began. */
  #connectToBucket(room: DiscoveryRoomView, bucket: number): boolean {
    const { self, random } = this.#config
    const candidates = room.members.filter(
      ({ peer, node }) => sharedBits(self, node) === bucket && !this.#isBackingOff(peer),
    )
    const chosen = pickOne(candidates, random)

    return chosen !== undefined && this.#connect(room, chosen.peer)
  }

  #beginSearch(bucket: number, prefix: RoomPrefix): void {
    this.#search = {
      bucket,
      room: new DiscoveryRoomView(prefix, this.#config.self),
      hasTriedMember: false,
    }
    this.#emit({ kind: 'join', room: prefix })
  }

  #endSearch({ room }: BucketSearch): void {
    this.#search = undefined
    this.#emit({ kind: 'leave', room: room.prefix })
  }

  // ---- links ------------------------------------------------------------------------------------

  /** Returns true if an attempt began. */
  #connect(room: DiscoveryRoomView, peer: string): boolean {
    if (
      this.#linkedPeers.has(peer) ||
      this.#prefixByConnectingPeer.has(peer) ||
      !this.#config.hasCapacity()
    ) {
      return false
    }

    this.#prefixByConnectingPeer.set(peer, room.prefix)
    this.#emit({ kind: 'connect', room: room.prefix, peer })

    return true
  }

  #isBackingOff(peer: string): boolean {
    return this.#pausedUntilMs.has(peer) || this.#config.isBackingOff(peer)
  }

  #hasLinkInBucket(bucket: number): boolean {
    return [...this.#linkedPeers.values()].some(
      ({ node }) => sharedBits(this.#config.self, node) === bucket,
    )
  }

  #isConnectingIn(room: DiscoveryRoomView): boolean {
    return [...this.#prefixByConnectingPeer.values()].includes(room.prefix)
  }

  #onLinked(peer: string, node: Uint8Array): void {
    const known = this.#linkedPeers.get(peer)
    if (known !== undefined) {
      this.#linkedPeers.set(peer, { ...known, node })
      return
    }

    const isInbound = !this.#prefixByConnectingPeer.has(peer)
    this.#prefixByConnectingPeer.delete(peer)
    this.#linkedPeers.set(peer, { peer, node, isInbound })
  }

  #onFailed(peer: string): void {
    this.#prefixByConnectingPeer.delete(peer)
    this.#pausedUntilMs.set(peer, this.#nowMs + FAILURE_PAUSE_MS)
  }

  #endExpiredPauses(): void {
    for (const [peer, untilMs] of this.#pausedUntilMs) {
      if (this.#nowMs >= untilMs) {
        this.#pausedUntilMs.delete(peer)
      }
    }
  }
}

// ---- the link to give up when the pool is full --------------------------------------------------

export interface LinkedNode<P> {
  readonly peer: P
  /** The peer's id in the DHT's key space. */
  readonly node: Uint8Array
  /** True if the other peer initiated the link. */
  readonly isInbound: boolean
}

/**
 * Chooses a link to close. Inbound links are closed first, so that peers that connect to us often
 * cannot displace everyone else. Among the candidates, the oldest link in the fullest bucket is
 * chosen. Links to the `protectedCount` closest nodes are never closed. Returns undefined if no
 * link can be closed.
 */
export function leastUsefulPeer<P>(
  self: Uint8Array,
  linked: readonly LinkedNode<P>[],
  protectedCount: number,
  mayClose: (peer: P) => boolean = () => true,
): P | undefined {
  const nearestFirst = linked.toSorted((a, b) => compareDistance(a.node, b.node, self))
  const distant = nearestFirst.slice(protectedCount)

  // A bucket consists of the nodes whose ids share the same number of leading bits with ours.
  const bucketSizes = new Map<number, number>()
  for (const { node } of distant) {
    addToCount(bucketSizes, sharedBits(self, node), 1)
  }

  const bucketSize = ({ node }: LinkedNode<P>) => bucketSizes.get(sharedBits(self, node)) ?? 0
  const isLessUseful = (link: LinkedNode<P>, other: LinkedNode<P>) => {
    if (link.isInbound !== other.isInbound) {
      return link.isInbound
    }

    return bucketSize(link) > bucketSize(other)
  }

  // `linked` is sorted oldest first, so the oldest link wins a tie.
  let worst: LinkedNode<P> | undefined
  for (const link of linked) {
    const isCandidate = distant.includes(link) && mayClose(link.peer)
    if (isCandidate && (worst === undefined || isLessUseful(link, worst))) {
      worst = link
    }
  }

  return worst?.peer
}
