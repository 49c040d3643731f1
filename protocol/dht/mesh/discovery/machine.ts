// Finds other nodes of the mesh, the peer-to-peer half of the DHT, through rooms at the edge. The
// machine decides which rooms to join and which members to connect to, and its host does both.
//
// Each room is named after a prefix of node ids. A node lives in one room whose prefix matches its
// own id, its *neighbourhood*, which residence.ts chooses. A room's members are its *residents*,
// whose ids have the prefix, and visitors from elsewhere.
//
// This file has two jobs. It connects the node to the nearest residents of its neighbourhood. It
// also fills the empty *buckets* of the routing table, for which it may visit other rooms. Bucket n
// holds the nodes whose ids share exactly n leading bits with ours. README.md has the details.
//
// Invariants
// 1. A node is in at most three rooms: its neighbourhood, one that it is visiting, and one that has
//    split, where it stays to tell new arrivals so (`markedRoom`).
// 2. Every `connect` ends with `linked` or `failed`. The pool in the `connections` feature creates
//    the links and limits their number.
// 3. `failed` never causes a `connect` to the same peer, so a host may report it synchronously.

import type { Machine } from '../../../core/base/machine-interface.ts'
import { pickOne } from '../../../core/base/random.ts'
import { sharedBits } from '../../key-space.ts'
import {
  DISCOVERY_BUSY_WAKE_MS,
  DISCOVERY_IDLE_WAKE_MS,
  DISCOVERY_NEAREST,
  FAILURE_PAUSE_MS,
} from './limits.ts'
import type { LinkedNode } from './link-eviction.ts'
import { leastUsefulPeer } from './link-eviction.ts'
import { Residence } from './residence.ts'
import { randomPrefixInBucket, shorterPrefixInBucket } from './room-names.ts'
import type { Bits } from './room-view.ts'
import { RoomView } from './room-view.ts'
import type { DiscoveryConfig, DiscoveryEffect, DiscoveryInput } from './types.ts'

/** A temporary visit to another room, to find a neighbour for an empty bucket. */
interface BucketSearch {
  readonly bucket: number
  readonly room: RoomView
  hasTriedMember: boolean
}

export class DiscoveryMachine implements Machine<DiscoveryInput, DiscoveryEffect> {
  readonly #config: DiscoveryConfig
  readonly #linkedPeers = new Map<string, LinkedNode<string>>()
  /** Peers that we are connecting to, each with the prefix of the room in which we found it. */
  readonly #prefixByConnectingPeer = new Map<string, Bits>()
  /** When each peer that has just failed may be tried again. */
  readonly #pausedUntilMs = new Map<string, number>()
  readonly #residence: Residence
  #search: BucketSearch | undefined
  #wantedBuckets: readonly number[] = []
  #nowMs = 0
  #effects: DiscoveryEffect[] = []

  constructor(config: DiscoveryConfig) {
    this.#config = config
    this.#residence = new Residence(config, (effect) => this.#emit(effect))
  }

  get wakeAtMs(): number | undefined {
    const { hasBegun, isAboutToMove, neighbourhood } = this.#residence
    if (!hasBegun) {
      return undefined
    }

    const isBusy = this.#search !== undefined || isAboutToMove

    // A member that has just joined should connect to us. If it does not, we soon connect to it.
    const expectsConnection = neighbourhood?.hasRecentJoins(this.#nowMs) === true

    const delayMs = isBusy || expectsConnection ? DISCOVERY_BUSY_WAKE_MS : DISCOVERY_IDLE_WAKE_MS
    return this.#nowMs + delayMs
  }

  /** The prefix of this node's neighbourhood, or undefined if it has not joined one. */
  get neighbourhood(): Bits | undefined {
    const { neighbourhood } = this.#residence
    return neighbourhood?.hasJoined === true ? neighbourhood.bits : undefined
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

    for (const [peer, untilMs] of this.#pausedUntilMs) {
      if (nowMs >= untilMs) {
        this.#pausedUntilMs.delete(peer)
      }
    }

    this.#applyInput(input)
    this.#advance()
    return this.#effects
  }

  #applyInput(input: DiscoveryInput): void {
    switch (input.kind) {
      case 'begin':
        return this.#residence.begin(this.#nowMs)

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
        this.#prefixByConnectingPeer.delete(input.peer)
        this.#pausedUntilMs.set(input.peer, this.#nowMs + FAILURE_PAUSE_MS)
        return

      case 'needsNeighbours':
        this.#wantedBuckets = input.buckets
        return

      case 'wake':
        return // Only time has passed, and `#advance` runs after every input.
    }
  }

  /** Runs after every input, and takes whichever steps have become due. */
  #advance(): void {
    this.#residence.moveIfDue(this.#nowMs)

    const { neighbourhood } = this.#residence
    if (neighbourhood?.hasJoined === true) {
      this.#connectToNearest(neighbourhood)
      this.#fillBuckets(neighbourhood)
    }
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

  #onRoomLost(prefix: Bits, isFull: boolean): void {
    if (this.#search?.room.bits === prefix) {
      this.#search = undefined
    } else {
      this.#residence.onRoomLost(prefix, isFull, this.#nowMs)
    }
  }

  // ---- choosing neighbours ----------------------------------------------------------------------

  /** Connects to the `DISCOVERY_NEAREST` nearest residents that we can reach. */
  #connectToNearest(neighbourhood: RoomView): void {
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

  /**
   * Connects to nodes that would fill empty buckets. The nearest buckets can be filled from this
   * room's residents. For any other bucket, the node has to join another room temporarily.
   */
  #fillBuckets(neighbourhood: RoomView): void {
    this.#continueSearch()

    // The nodes of these buckets share the room's whole prefix with us, so they are residents.
    const isWithinNeighbourhood = (bucket: number) => bucket >= neighbourhood.bits.length

    for (const bucket of this.#wantedBuckets) {
      if (this.#isFilled(bucket)) {
        continue
      }

      if (isWithinNeighbourhood(bucket)) {
        this.#connectToBucket(neighbourhood, bucket)
      } else if (this.#search === undefined && this.#config.hasCapacity()) {
        const { self, random } = this.#config
        const prefix = randomPrefixInBucket(self, bucket, neighbourhood.bits.length, random)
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
    if (this.#isFilled(bucket)) {
      return this.#endSearch(search)
    }

    const isConnecting = [...this.#prefixByConnectingPeer.values()].includes(room.bits)
    if (isConnecting) {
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
    const largerRoomPrefix = shorterPrefixInBucket(room.bits, bucket)
    if (largerRoomPrefix !== undefined && !search.hasTriedMember && this.#config.hasCapacity()) {
      this.#beginSearch(bucket, largerRoomPrefix)
    }
  }

  /** Connects to a random member that belongs in the bucket. Returns true if an attempt began. */
  #connectToBucket(room: RoomView, bucket: number): boolean {
    const { self, random } = this.#config
    const candidates = room.members.filter(
      ({ peer, node }) => sharedBits(self, node) === bucket && !this.#isBackingOff(peer),
    )
    const chosen = pickOne(candidates, random)

    return chosen !== undefined && this.#connect(room, chosen.peer)
  }

  #connect(room: RoomView, peer: string): boolean {
    if (
      this.#linkedPeers.has(peer) ||
      this.#prefixByConnectingPeer.has(peer) ||
      !this.#config.hasCapacity()
    ) {
      return false
    }

    this.#prefixByConnectingPeer.set(peer, room.bits)
    this.#emit({ kind: 'connect', room: room.bits, peer })

    return true
  }

  #isBackingOff(peer: string): boolean {
    return this.#pausedUntilMs.has(peer) || this.#config.isBackingOff(peer)
  }

  #isFilled(bucket: number): boolean {
    return [...this.#linkedPeers.values()].some(
      ({ node }) => sharedBits(this.#config.self, node) === bucket,
    )
  }

  // ---- rooms ------------------------------------------------------------------------------------

  #findRoom(prefix: Bits): RoomView | undefined {
    const { neighbourhood, markedRoom } = this.#residence
    return [neighbourhood, markedRoom, this.#search?.room].find((room) => room?.bits === prefix)
  }

  #beginSearch(bucket: number, prefix: Bits): void {
    this.#search = { bucket, room: new RoomView(prefix, this.#config.self), hasTriedMember: false }
    this.#emit({ kind: 'join', room: prefix })
  }

  #endSearch({ room }: BucketSearch): void {
    this.#search = undefined
    this.#emit({ kind: 'leave', room: room.bits })
  }

  #emit(effect: DiscoveryEffect): void {
    this.#effects.push(effect)
  }
}
