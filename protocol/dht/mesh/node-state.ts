// The state that all parts of a node share: its id, links, stored records, and the effects of the current input.

import type { Random } from '../../core/base/machine-interface.ts'
import type { Key } from '../types.ts'
import type { NodeId } from './distance.ts'
import { MeshLinks } from './links.ts'
import { encodeMesh, type MeshMessage } from './messages.ts'
import { RecordStore } from './record-store.ts'
import type { RoutingEntry } from './routing-table.ts'
import type { Checked, MeshDrop, MeshEffect, Neighbour, PublicationKind } from './types.ts'

type Verified = (item: Checked | undefined) => void

export class NodeState {
  readonly self: NodeId
  readonly random: Random
  readonly links: MeshLinks
  readonly held: RecordStore
  nowMs = 0
  /** The date, by which records expire. */
  dateMs = 0
  #effects: MeshEffect[] = []
  readonly #tasks = new Map<number, Verified>()
  #nextTask = 1

  constructor(self: NodeId, random: Random) {
    this.self = self
    this.random = random
    this.links = new MeshLinks(self, random, (effect) => this.do(effect))
    this.held = new RecordStore(self, random)
  }

  /** Starts a new input. The host has performed the effects of the last one. */
  begins(nowMs: number, dateMs: number): void {
    this.nowMs = nowMs
    this.dateMs = dateMs
    this.#effects = []
  }

  get effects(): readonly MeshEffect[] {
    return this.#effects
  }

  do(effect: MeshEffect): void {
    this.#effects.push(effect)
  }

  /** Does nothing if the neighbour is no longer linked. */
  send({ neighbour }: RoutingEntry, message: MeshMessage): void {
    if (this.links.neighbours.get(neighbour) === undefined) return
    this.do({ kind: 'send', neighbour, bytes: encodeMesh(message) })
  }

  drop(reason: MeshDrop, neighbour: Neighbour): void {
    this.do({ kind: 'drop', reason, neighbour })
  }

  /** Drops a message that an honest node does not send, and counts a fault of the neighbour. */
  lie(entry: RoutingEntry, reason: MeshDrop): void {
    this.links.neighbours.faulted(entry)
    this.drop(reason, entry.neighbour)
  }

  verify(given: PublicationKind, key: Key, bytes: Uint8Array, then: Verified): void {
    const task = this.#nextTask++
    this.#tasks.set(task, then)
    this.do({ kind: 'verify', task, given, key, bytes })
  }

  verified(task: number, item: Checked | undefined): void {
    const then = this.#tasks.get(task)
    if (then === undefined) throw new RangeError(`no task ${task} is under way`)
    this.#tasks.delete(task)
    then(item)
  }
}
