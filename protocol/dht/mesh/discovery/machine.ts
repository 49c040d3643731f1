// Finds other nodes of the mesh, the peer-to-peer half of the DHT, through rooms at the edge. The
// machine decides which rooms to join and which members to connect to, and its host does both.
//
// Each room is named after a prefix of node ids. A node lives in one room whose prefix matches its
// own id, its *neighbourhood*, which residence.ts chooses. A room's members are its *residents*,
// whose ids have the prefix, and visitors from elsewhere.
//
// The machine connects the node to the nearest residents of its neighbourhood. For more distant
// neighbours, bucket-filler.ts visits other rooms. README.md has the details.
//
// Invariants
// 1. A node is in at most three rooms: its neighbourhood, one that it is visiting, and one that has
//    split, where it stays to tell new arrivals so (`markedRoom`).
// 2. Every `connect` ends with `linked` or `failed`. The pool in the `connections` feature creates
//    the links and limits their number.
// 3. `failed` never causes a `connect` to the same peer, so a host may report it synchronously.

import type { Machine } from '../../../core/base/machine-interface.ts'
import { BucketFiller } from './bucket-filler.ts'
import { DiscoveryConnections } from './connections.ts'
import { DISCOVERY_BUSY_WAKE_MS, DISCOVERY_IDLE_WAKE_MS, DISCOVERY_NEAREST } from './limits.ts'
import { leastUsefulPeer } from './link-eviction.ts'
import { Residence } from './residence.ts'
import type { DiscoveryRoomView, RoomPrefix } from './room-view.ts'
import type { DiscoveryConfig, DiscoveryEffect, DiscoveryInput } from './types.ts'

export class DiscoveryMachine implements Machine<DiscoveryInput, DiscoveryEffect> {
  readonly #config: DiscoveryConfig
  readonly #residence: Residence
  readonly #connections: DiscoveryConnections
  readonly #bucketFiller: BucketFiller
  #nowMs = 0
  #effects: DiscoveryEffect[] = []

  constructor(config: DiscoveryConfig) {
    this.#config = config

    const emit = (effect: DiscoveryEffect) => this.#emit(effect)
    this.#residence = new Residence(config, emit)
    this.#connections = new DiscoveryConnections(config, emit)
    this.#bucketFiller = new BucketFiller(config, this.#connections, emit)
  }

  get wakeAtMs(): number | undefined {
    const { hasBegun, isAboutToMove, neighbourhood } = this.#residence
    if (!hasBegun) {
      return undefined
    }

    const isBusy = this.#bucketFiller.visitedRoom !== undefined || isAboutToMove

    // A member that has just joined should connect to us. If it does not, we soon connect to it.
    const expectsConnection = neighbourhood?.hasRecentJoins(this.#nowMs) === true

    const delayMs = isBusy || expectsConnection ? DISCOVERY_BUSY_WAKE_MS : DISCOVERY_IDLE_WAKE_MS
    return this.#nowMs + delayMs
  }

  /** The prefix of this node's neighbourhood, or undefined if it has not joined one. */
  get neighbourhood(): RoomPrefix | undefined {
    const { neighbourhood } = this.#residence
    return neighbourhood?.hasJoined === true ? neighbourhood.prefix : undefined
  }

  /**
   * Returns the peer whose link the connection pool should close first, or undefined if all of
   * these peers are among our nearest nodes.
   */
  leastUseful(peers: readonly string[]): string | undefined {
    const linked = this.#connections.listLinked()
    return leastUsefulPeer(this.#config.self, linked, DISCOVERY_NEAREST, (peer) =>
      peers.includes(peer),
    )
  }

  receive(input: DiscoveryInput, nowMs: number): readonly DiscoveryEffect[] {
    this.#nowMs = nowMs
    this.#effects = []

    this.#connections.endExpiredPauses(nowMs)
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
        return this.#connections.onLinked(input.peer, input.node)

      case 'unlinked':
        return this.#connections.onUnlinked(input.peer)

      case 'failed':
        return this.#connections.onFailed(input.peer, this.#nowMs)

      case 'needsNeighbours':
        return this.#bucketFiller.setWanted(input.buckets)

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
      this.#bucketFiller.fill(neighbourhood)
    }
  }

  #onRoomLost(prefix: RoomPrefix, isFull: boolean): void {
    if (this.#bucketFiller.visitedRoom?.prefix === prefix) {
      this.#bucketFiller.onVisitedRoomLost()
    } else {
      this.#residence.onRoomLost(prefix, isFull, this.#nowMs)
    }
  }

  /** Connects to the `DISCOVERY_NEAREST` nearest residents that we can reach. */
  #connectToNearest(neighbourhood: DiscoveryRoomView): void {
    let reachableCount = 0
    for (const { peer } of neighbourhood.residentsByDistance) {
      const isUnreachable =
        !this.#connections.isLinked(peer) && this.#connections.isBackingOff(peer)
      if (isUnreachable) {
        continue
      }

      // Of two members, the one that joined later connects. The other first waits for it.
      if (neighbourhood.shouldConnect(peer, this.#nowMs)) {
        this.#connections.connect(neighbourhood, peer)
      }

      reachableCount++
      if (reachableCount === DISCOVERY_NEAREST) {
        return
      }
    }
  }

  #findRoom(prefix: RoomPrefix): DiscoveryRoomView | undefined {
    const { neighbourhood, markedRoom } = this.#residence
    const { visitedRoom } = this.#bucketFiller
    return [neighbourhood, markedRoom, visitedRoom].find((room) => room?.prefix === prefix)
  }

  #emit(effect: DiscoveryEffect): void {
    this.#effects.push(effect)
  }
}
