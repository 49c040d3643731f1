// Decides in which room a mesh node lives, on behalf of the discovery machine (machine.ts).
//
// Each room is named after a prefix of node ids. The nodes with that prefix are the room's
// "residents", and the room is their "neighbourhood". When a room becomes crowded, it splits in
// two. A few nodes stay behind as "markers", so that nodes that join later can see that the room
// has split. A node that finds itself nearly alone moves back to the parent room.
//
// For example, a node whose id begins with 011 first joins the root room. It finds markers there
// and moves to room 0, finds markers again, and settles in room 01, which has none.

import { compareBytes } from '../../key-space.ts'
import {
  DISCOVERY_BITS_MAX,
  DISCOVERY_LONELY_MS,
  DISCOVERY_MARKERS,
  DISCOVERY_OTHERS_MIN,
  DISCOVERY_PARENT_STAY_MS,
  DISCOVERY_RESIDENTS_MAX,
  DISCOVERY_RETRY_MS,
  DISCOVERY_SPREAD_MS,
} from './limits.ts'
import { childPrefix, ROOT_PREFIX } from './room-names.ts'
import { DiscoveryRoomView, type RoomPrefix } from './room-view.ts'
import type { DiscoveryConfig, DiscoveryEffect } from './types.ts'

export class Residence {
  readonly #config: DiscoveryConfig
  readonly #emit: (effect: DiscoveryEffect) => void
  #neighbourhood: DiscoveryRoomView | undefined
  #markedRoom: DiscoveryRoomView | undefined
  /** When to join a neighbourhood, if the node is in none. Undefined until `begin`. */
  #joinAtMs: number | undefined
  /** When to move to the child neighbourhood after a split. */
  #moveToChildAtMs: number | undefined
  /** Since when the neighbourhood has had too few residents. */
  #lonelySinceMs: number | undefined
  /** A node that has moved back to a parent room ignores that room's split until this time. */
  #ignoreSplitUntilMs = 0

  constructor(config: DiscoveryConfig, emit: (effect: DiscoveryEffect) => void) {
    this.#config = config
    this.#emit = emit
  }

  /** The room that the node lives in or is joining. Undefined while it waits to join one. */
  get neighbourhood(): DiscoveryRoomView | undefined {
    return this.#neighbourhood
  }

  /** The split room in which this node has stayed behind as a marker. */
  get markedRoom(): DiscoveryRoomView | undefined {
    return this.#markedRoom
  }

  get hasBegun(): boolean {
    return this.#joinAtMs !== undefined
  }

  /** True if the neighbourhood has split, and the node is waiting for its time to move. */
  get isAboutToMove(): boolean {
    return this.#moveToChildAtMs !== undefined
  }

  begin(nowMs: number): void {
    this.#joinAtMs = nowMs
  }

  moveIfDue(nowMs: number): void {
    if (this.#neighbourhood === undefined) {
      if (this.#joinAtMs !== undefined && nowMs >= this.#joinAtMs) {
        this.#moveTo(ROOT_PREFIX)
      }

      return
    }

    if (this.#neighbourhood.hasJoined) {
      this.#handleSplit(this.#neighbourhood, nowMs)
    }

    // The split may have moved the node to a room that it has yet to join.
    if (this.#neighbourhood.hasJoined) {
      this.#mergeIfLonely(this.#neighbourhood, nowMs)
    }
  }

  /** Called when the node was removed from a room, or could not join it. */
  onRoomLost(prefix: RoomPrefix, isFull: boolean, nowMs: number): void {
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
    this.#joinAtMs = nowMs + DISCOVERY_RETRY_MS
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
  #handleSplit(neighbourhood: DiscoveryRoomView, nowMs: number): void {
    const canSplit = neighbourhood.prefix.length < DISCOVERY_BITS_MAX
    if (!canSplit || nowMs < this.#ignoreSplitUntilMs) {
      return
    }

    const markerCount = neighbourhood.residents.filter(({ isMarker }) => isMarker).length
    if (markerCount === 0) {
      this.#moveToChildAtMs = undefined
      this.#startSplitIfCrowded(neighbourhood)
    } else {
      this.#followSplit(neighbourhood, markerCount, nowMs)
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
  #followSplit(neighbourhood: DiscoveryRoomView, markerCount: number, nowMs: number): void {
    // A node that has just joined moves to the child room at once. Existing residents move at
    // random times, so that they do not all join it together.
    const hasJustJoined = neighbourhood.joinedAtMs === nowMs
    const waitMs = hasJustJoined ? 0 : this.#config.random() * DISCOVERY_SPREAD_MS
    this.#moveToChildAtMs ??= nowMs + waitMs

    if (nowMs >= this.#moveToChildAtMs) {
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
  #mergeIfLonely(neighbourhood: DiscoveryRoomView, nowMs: number): void {
    const isLonely =
      neighbourhood.prefix.length > 0 && neighbourhood.residents.length < DISCOVERY_OTHERS_MIN
    if (!isLonely) {
      this.#lonelySinceMs = undefined
      return
    }

    this.#lonelySinceMs ??= nowMs

    if (nowMs < this.#lonelySinceMs + DISCOVERY_LONELY_MS) {
      return
    }

    this.#ignoreSplitUntilMs = nowMs + DISCOVERY_PARENT_STAY_MS
    this.#emit({ kind: 'leave', room: neighbourhood.prefix })
    this.#moveTo(neighbourhood.prefix.slice(0, -1))
  }
}
