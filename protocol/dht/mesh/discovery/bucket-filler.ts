// Finds neighbours for the empty *buckets* of the routing table. Bucket n holds the nodes whose ids
// share exactly n leading bits with ours. Each room is named after a prefix of node ids, so near
// buckets are filled from our own room (the *neighbourhood*), and distant ones by visiting another.

import { pickOne } from '../../../core/base/random.ts'
import { sharedBits } from '../../key-space.ts'
import type { DiscoveryConnections } from './connections.ts'
import { randomPrefixInBucket, shorterPrefixInBucket } from './room-names.ts'
import { DiscoveryRoomView, type RoomPrefix } from './room-view.ts'
import type { DiscoveryConfig, DiscoveryEffect } from './types.ts'

/** A temporary visit to another room, to find a neighbour for an empty bucket. */
interface BucketSearch {
  readonly bucket: number
  readonly room: DiscoveryRoomView
  hasTriedMember: boolean
}

export class BucketFiller {
  readonly #config: DiscoveryConfig
  readonly #connections: DiscoveryConnections
  readonly #emit: (effect: DiscoveryEffect) => void
  #search: BucketSearch | undefined
  #wantedBuckets: readonly number[] = []

  constructor(
    config: DiscoveryConfig,
    connections: DiscoveryConnections,
    emit: (effect: DiscoveryEffect) => void,
  ) {
    this.#config = config
    this.#connections = connections
    this.#emit = emit
  }

  /** The room that we are visiting, if any. */
  get visitedRoom(): DiscoveryRoomView | undefined {
    return this.#search?.room
  }

  setWanted(buckets: readonly number[]): void {
    this.#wantedBuckets = buckets
  }

  onVisitedRoomLost(): void {
    this.#search = undefined
  }

  /**
   * Connects to nodes that would fill empty buckets. The nearest buckets can be filled from this
   * room's residents. For any other bucket, the node has to join another room temporarily.
   */
  fill(neighbourhood: DiscoveryRoomView): void {
    this.#continueSearch()

    // The nodes of these buckets share the room's whole prefix with us, so they are residents.
    const isWithinNeighbourhood = (bucket: number) => bucket >= neighbourhood.prefix.length

    for (const bucket of this.#wantedBuckets) {
      if (this.#connections.hasLinkInBucket(bucket)) {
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
    if (this.#connections.hasLinkInBucket(bucket)) {
      return this.#endSearch(search)
    }

    if (this.#connections.isConnectingIn(room)) {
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
      ({ peer, node }) =>
        sharedBits(self, node) === bucket && !this.#connections.isBackingOff(peer),
    )
    const chosen = pickOne(candidates, random)

    return chosen !== undefined && this.#connections.connect(room, chosen.peer)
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
}
