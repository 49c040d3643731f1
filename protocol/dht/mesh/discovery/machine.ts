// Finds other nodes of the mesh through rooms of the edge: decides which rooms to join, and to which members to connect. README.md
// describes it.
//
// Invariants
// 1. A node is in at most three rooms: its neighbourhood, one as a keeper, and one as a visitor.
// 2. Each `connect` ends with `linked` or `failed`. The pool of `connections` makes the link, and limits their number.

import type { Machine } from '../../../core/base/machine-interface.ts'
import { compareKeys, sharedBits } from '../../shard-name.ts'
import { type Linked, leastUsefulPeer } from './eviction.ts'
import {
  DISCOVERY_BITS_MAX,
  DISCOVERY_BUSY_MS,
  DISCOVERY_IDLE_MS,
  DISCOVERY_KEEPERS,
  DISCOVERY_LONELY_MS,
  DISCOVERY_NEAREST,
  DISCOVERY_OTHERS_MIN,
  DISCOVERY_RESIDENTS_MAX,
  DISCOVERY_RETRY_MS,
  DISCOVERY_RETURNED_MS,
  DISCOVERY_SPREAD_MS,
} from './limits.ts'
import { bucketRoom, childOf } from './room-names.ts'
import { RoomView } from './room-view.ts'
import type { Bits, DiscoveryConfig, DiscoveryEffect, DiscoveryInput } from './types.ts'

interface Visit {
  readonly bucket: number
  readonly room: RoomView
}

export class DiscoveryMachine implements Machine<DiscoveryInput, DiscoveryEffect> {
  readonly #config: DiscoveryConfig
  readonly #linked = new Map<string, Linked<string>>()
  /** Peers to which a link is being made, each with the room that showed it. */
  readonly #connecting = new Map<string, Bits>()
  #neighbourhood: RoomView | undefined
  #kept: RoomView | undefined
  #visit: Visit | undefined
  #wanted: readonly number[] = []
  /** When to join a neighbourhood, if the node is in none. */
  #joinAtMs = Number.POSITIVE_INFINITY
  /** When to move to the smaller neighbourhood after a split. */
  #deeperAtMs: number | undefined
  #lonelySinceMs: number | undefined
  #returnedUntilMs = 0
  #nowMs = 0
  #effects: DiscoveryEffect[] = []

  constructor(config: DiscoveryConfig) {
    this.#config = config
  }

  get wakeAtMs(): number | undefined {
    if (this.#joinAtMs === Number.POSITIVE_INFINITY) return undefined
    const isBusy = this.#visit !== undefined || this.#deeperAtMs !== undefined
    const isYoung = this.#neighbourhood?.hasNewcomers(this.#nowMs) === true
    return this.#nowMs + (isBusy || isYoung ? DISCOVERY_BUSY_MS : DISCOVERY_IDLE_MS)
  }

  /** The bits of this node's neighbourhood. Undefined while it is in none. */
  get neighbourhood(): Bits | undefined {
    return this.#neighbourhood?.isIn === true ? this.#neighbourhood.bits : undefined
  }

  /** Returns which of these links the pool should evict, or undefined if all lead to the nearest nodes. */
  leastUseful(peers: readonly string[]): string | undefined {
    const linked = [...this.#linked.values()]
    return leastUsefulPeer(this.#config.self, linked, DISCOVERY_NEAREST, (peer) => peers.includes(peer))
  }

  receive(input: DiscoveryInput, nowMs: number): readonly DiscoveryEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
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
        return this.#roomOf(input.room)?.markEntered(this.#nowMs)
      case 'ended':
        return this.#ended(input.room, input.isFull)
      case 'seen':
        return this.#roomOf(input.room)?.setMember(input.member, this.#nowMs)
      case 'gone':
        return this.#roomOf(input.room)?.removeMember(input.peer)
      case 'linked': {
        const { peer, node } = input
        const isInbound = this.#linked.get(peer)?.isInbound ?? !this.#connecting.delete(peer)
        return void this.#linked.set(peer, { peer, node, isInbound })
      }
      case 'unlinked':
        return void this.#linked.delete(input.peer)
      case 'failed':
        return void this.#connecting.delete(input.peer)
      case 'wanted':
        this.#wanted = input.buckets
        return
    }
  }

  #settle(): void {
    if (this.#neighbourhood === undefined) {
      if (this.#nowMs >= this.#joinAtMs) this.#moveTo('')
      return
    }
    if (this.#neighbourhood.isIn) this.#splitIfCrowded(this.#neighbourhood)
    if (this.#neighbourhood.isIn) this.#mergeIfLonely(this.#neighbourhood)
    if (!this.#neighbourhood.isIn) return
    this.#connectToNearest(this.#neighbourhood)
    this.#fillBuckets(this.#neighbourhood)
  }

  /** Moves to a neighbourhood. If the node is a keeper of that room, it stays in it, and is no longer a keeper. */
  #moveTo(bits: Bits): void {
    const kept = this.#kept
    if (kept?.bits === bits) {
      this.#neighbourhood = kept
      this.#kept = undefined
      this.#emit({ kind: 'setKeeper', room: bits, isKeeper: false })
    } else this.#neighbourhood = this.#enter(bits)
    this.#deeperAtMs = undefined
    this.#lonelySinceMs = undefined
  }

  /** Moves to the smaller neighbourhood if this one has keepers. If it is too full and has none, the node may become the first keeper. */
  #splitIfCrowded(neighbourhood: RoomView): void {
    const { bits } = neighbourhood
    if (bits.length >= DISCOVERY_BITS_MAX || this.#nowMs < this.#returnedUntilMs) return
    const residents = neighbourhood.residents
    const keepers = residents.filter(({ isKeeper }) => isKeeper).length
    if (keepers === 0) {
      this.#deeperAtMs = undefined
      // All residents choose the same keepers: those with the lowest ids.
      const isFull = residents.length + 1 > DISCOVERY_RESIDENTS_MAX
      const before = residents.filter(({ node }) => compareKeys(node, this.#config.self) < 0).length
      if (isFull && before < DISCOVERY_KEEPERS) this.#moveDeeper(neighbourhood, true)
      return
    }
    // Newcomers move on at once. Residents follow at random times, so that they do not all join together.
    const wait = neighbourhood.enteredAtMs === this.#nowMs ? 0 : this.#config.random() * DISCOVERY_SPREAD_MS
    this.#deeperAtMs ??= this.#nowMs + wait
    if (this.#nowMs >= this.#deeperAtMs) this.#moveDeeper(neighbourhood, keepers < DISCOVERY_KEEPERS)
  }

  #moveDeeper(neighbourhood: RoomView, isKept: boolean): void {
    if (isKept && this.#kept === undefined) this.#becomeKeeper(neighbourhood)
    else this.#leave(neighbourhood)
    this.#moveTo(childOf(neighbourhood.bits, this.#config.self))
  }

  /** Returns to the larger neighbourhood if there are too few residents here. Other lonely nodes return to it too. */
  #mergeIfLonely(neighbourhood: RoomView): void {
    const isLonely = neighbourhood.bits.length > 0 && neighbourhood.residents.length < DISCOVERY_OTHERS_MIN
    if (!isLonely) {
      this.#lonelySinceMs = undefined
      return
    }
    this.#lonelySinceMs ??= this.#nowMs
    if (this.#nowMs < this.#lonelySinceMs + DISCOVERY_LONELY_MS) return
    this.#returnedUntilMs = this.#nowMs + DISCOVERY_RETURNED_MS
    this.#leave(neighbourhood)
    this.#moveTo(neighbourhood.bits.slice(0, -1))
  }

  #becomeKeeper(neighbourhood: RoomView): void {
    this.#kept = neighbourhood
    this.#emit({ kind: 'setKeeper', room: neighbourhood.bits, isKeeper: true })
  }

  #ended(bits: Bits, isFull: boolean): void {
    const neighbourhood = this.#neighbourhood
    if (this.#kept?.bits === bits) this.#kept = undefined
    else if (this.#visit?.room.bits === bits) this.#visit = undefined
    else if (neighbourhood?.bits === bits) {
      // Treat a full room like a split one. The smaller neighbourhood has space.
      if (isFull && bits.length < DISCOVERY_BITS_MAX) return this.#moveTo(childOf(bits, this.#config.self))
      this.#neighbourhood = undefined
      this.#joinAtMs = this.#nowMs + DISCOVERY_RETRY_MS
    }
  }

  #connectToNearest(neighbourhood: RoomView): void {
    let near = 0
    for (const { peer } of neighbourhood.nearest) {
      if (!this.#linked.has(peer) && this.#config.isBackingOff(peer)) continue
      if (neighbourhood.shouldConnect(peer, this.#nowMs)) this.#connect(neighbourhood, peer)
      if (++near === DISCOVERY_NEAREST) return
    }
  }

  /** Connects to nodes of empty buckets. Those of the nearest buckets are residents here. For the others, the node visits another room. */
  #fillBuckets(neighbourhood: RoomView): void {
    this.#continueVisit()
    for (const bucket of this.#wanted) {
      if (this.#isFilled(bucket)) continue
      if (bucket >= neighbourhood.bits.length) this.#connectToBucket(neighbourhood, bucket)
      else if (this.#visit === undefined && this.#config.hasPlace()) {
        const bits = bucketRoom(this.#config.self, bucket, neighbourhood.bits.length, this.#config.random)
        this.#visit = { bucket, room: this.#enter(bits) }
      }
    }
    // Each bucket is tried once. The mesh asks again if it stays empty.
    this.#wanted = this.#wanted.filter(
      (bucket) => bucket < neighbourhood.bits.length && bucket !== this.#visit?.bucket,
    )
  }

  /** Continues a visit: connects to a member, or tries a larger room of the same bucket, or ends the visit. */
  #continueVisit(): void {
    const visit = this.#visit
    if (visit?.room.isIn !== true) return
    const { bucket, room } = visit
    if (this.#isFilled(bucket)) return this.#endVisit(visit)
    if ([...this.#connecting.values()].includes(room.bits)) return
    if (this.#connectToBucket(room, bucket)) return
    this.#endVisit(visit)
    const shorter = bucket + 1 + ((room.bits.length - bucket - 1) >>> 1)
    if (shorter === room.bits.length || room.hasTriedMember || !this.#config.hasPlace()) return
    this.#visit = { bucket, room: this.#enter(room.bits.slice(0, shorter)) }
  }

  #connectToBucket(room: RoomView, bucket: number): boolean {
    const { self, random } = this.#config
    const some = room.members.filter(
      ({ peer, node }) => sharedBits(self, node) === bucket && !this.#config.isBackingOff(peer),
    )
    const one = some[Math.floor(random() * some.length)]
    return one !== undefined && this.#connect(room, one.peer)
  }

  #connect(room: RoomView, peer: string): boolean {
    if (this.#linked.has(peer) || this.#connecting.has(peer) || !this.#config.hasPlace()) return false
    room.hasTriedMember = true
    this.#connecting.set(peer, room.bits)
    this.#emit({ kind: 'connect', room: room.bits, peer })
    return true
  }

  #isFilled(bucket: number): boolean {
    return [...this.#linked.values()].some(({ node }) => sharedBits(this.#config.self, node) === bucket)
  }

  #roomOf(bits: Bits): RoomView | undefined {
    return [this.#neighbourhood, this.#kept, this.#visit?.room].find((room) => room?.bits === bits)
  }

  #enter(bits: Bits): RoomView {
    this.#emit({ kind: 'enter', room: bits, isKeeper: false })
    return new RoomView(bits, this.#config.self)
  }

  #endVisit({ room }: Visit): void {
    this.#visit = undefined
    this.#leave(room)
  }

  #leave({ bits }: RoomView): void {
    this.#emit({ kind: 'leave', room: bits })
  }

  #emit(effect: DiscoveryEffect): void {
    this.#effects.push(effect)
  }
}
