// The state that a node's router and its own lookups share: its id, its links, the records that it
// stores, and the effects of the current input. The host verifies records asynchronously, and this
// class routes each result back to the part that asked.

import type { Random } from '../../core/base/machine-interface.ts'
import type { Key } from '../types.ts'
import { MESH_STORING_NODES } from './limits.ts'
import { encodeMesh, type MeshMessage } from './messages.ts'
import { RecordStore } from './record-store.ts'
import { MeshLinks, type RoutingEntry, RoutingTable } from './routing-table.ts'
import type { ItemKind, MeshDrop, MeshEffect, Neighbour, NodeId, VerifiedItem } from './types.ts'

type OnVerified = (item: VerifiedItem | undefined) => void

export class NodeState {
  readonly self: NodeId
  readonly random: Random
  readonly routingTable: RoutingTable
  /** Adds and removes the routing table's entries. */
  readonly links: MeshLinks
  /** The records that this node stores. */
  readonly store: RecordStore
  #nowMs = 0
  #dateMs = 0
  #effects: MeshEffect[] = []
  /** The callbacks of the verifications that the host is running, by task number. */
  readonly #tasks = new Map<number, OnVerified>()
  #nextTask = 1

  constructor(self: NodeId, random: Random) {
    this.self = self
    this.random = random
    this.routingTable = new RoutingTable(self)
    this.links = new MeshLinks(this.routingTable, random, (effect) => this.emit(effect))
    this.store = new RecordStore(self, random)
  }

  /** The time of the current input on the machine's clock, which is used for timeouts. */
  get nowMs(): number {
    return this.#nowMs
  }

  /** The same moment in milliseconds since 1970, which is used to expire records. */
  get dateMs(): number {
    return this.#dateMs
  }

  /** The effects of the current input. */
  get effects(): readonly MeshEffect[] {
    return this.#effects
  }

  /** Sets the clocks for a new input, and starts a new list of effects. */
  beginInput(nowMs: number, dateMs: number): void {
    this.#nowMs = nowMs
    this.#dateMs = dateMs
    this.#effects = []
  }

  /** True if this node is among those nearest to the key, which store its items. */
  isNear(key: Key): boolean {
    return this.routingTable.countNearerThanUs(key) < MESH_STORING_NODES
  }

  emit(effect: MeshEffect): void {
    this.#effects.push(effect)
  }

  /** Does nothing if the neighbour is no longer linked. */
  send({ neighbour }: RoutingEntry, message: MeshMessage): void {
    if (this.routingTable.get(neighbour) === undefined) {
      return
    }

    this.emit({ kind: 'send', neighbour, bytes: encodeMesh(message) })
  }

  drop(reason: MeshDrop, neighbour: Neighbour): void {
    this.emit({ kind: 'drop', reason, neighbour })
  }

  /**
   * Drops a message that no honest node would send, and counts it as a fault against the neighbour.
   */
  penalize(entry: RoutingEntry, reason: MeshDrop): void {
    entry.addFault()
    this.drop(reason, entry.neighbour)
  }

  /** Asks the host to verify an item. Its `verified` input calls `onVerified` later. */
  verify(itemKind: ItemKind, key: Key, bytes: Uint8Array, onVerified: OnVerified): void {
    const task = this.#nextTask++
    this.#tasks.set(task, onVerified)
    this.emit({ kind: 'verify', task, itemKind, key, bytes })
  }

  finishVerification(task: number, item: VerifiedItem | undefined): void {
    const onVerified = this.#tasks.get(task)
    if (onVerified === undefined) {
      throw new RangeError(`no task ${task} is in progress`)
    }

    this.#tasks.delete(task)
    onVerified(item)
  }
}
