// The state machine of a *hop*, a peer that forwards private messages in fixed-size packets
// (*cells*). It collects the cells that users have sent in one *tick* of time, and passes them on
// together in random order. Each of the three hops of a route takes one tick for that.
//
// This file has what all hops share. layers.ts has the rules of the entry, middle and delivery hop.

import { shuffled } from '../../../core/base/containers/collections.ts'
import type { Machine } from '../../../core/base/machine-interface.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import type { BoxContent } from '../crypto/boxes.ts'
import { LAYERS } from '../directory.ts'
import type { Cell } from '../frames.ts'
import { Batches } from './batches.ts'
import { createLayerRules, type LayerRules } from './layers.ts'
import { drop, type HopEffect, type HopInput, type HopPorts } from './types.ts'
import { HopUsers } from './users.ts'

export class HopMachine implements Machine<HopInput, HopEffect> {
  readonly #ports: HopPorts
  readonly #batches: Batches
  readonly #users: HopUsers
  readonly #rules: LayerRules
  #currentTick = 0

  constructor(ports: HopPorts) {
    const delayTicks = LAYERS.indexOf(ports.layer) + 1

    this.#ports = ports
    this.#batches = new Batches(delayTicks)
    this.#users = new HopUsers(ports.usersMax)
    this.#rules = createLayerRules(ports, this.#users)
  }

  get wakeAtMs(): number {
    return (this.#currentTick + 1) * this.#ports.tickMs
  }

  get activeUserCount(): number {
    return this.#users.countActive(this.#currentTick)
  }

  receive(input: HopInput, nowMs: number): readonly HopEffect[] {
    const tick = Math.floor(nowMs / this.#ports.tickMs)
    if (tick <= this.#currentTick) {
      return this.#handle(input)
    }

    return [...this.#beginTick(tick), ...this.#handle(input)]
  }

  /** Starts a tick, and passes on the batch that is due in it. */
  #beginTick(tick: number): HopEffect[] {
    this.#currentTick = tick
    this.#users.removeIdle(tick)

    const batch = this.#batches.takeDue(tick)
    const contents = shuffled(batch.contents, this.#ports.random)
    return this.#rules.passOn({ ...batch, contents }, tick)
  }

  #handle(input: HopInput): HopEffect[] {
    switch (input.kind) {
      case 'hello':
        return this.#admitUser(input.from, input.mailbox)

      case 'cell':
        return this.#receiveCell(input.from, input.cell)

      case 'batchEnd':
        return this.#receiveBatchEnd(input.from, input.tick)

      case 'opened':
        return this.#addDecrypted(input.tick, input.content)

      case 'wake':
        return []
    }
  }

  #admitUser(id: PeerId, mailbox: PeerId): HopEffect[] {
    if (!this.#rules.hasUsers) {
      return [drop('unexpected')]
    }

    const isAdmitted = this.#users.admit(id, mailbox, this.#currentTick)
    return isAdmitted ? [] : [drop('overloaded')]
  }

  #receiveCell(from: PeerId, cell: Cell): HopEffect[] {
    if (!this.#rules.acceptsCellsFrom(from)) {
      return [drop('unexpected')]
    }

    const batch = this.#batches.openIfTimely(cell.tick, this.#currentTick)
    if (batch === undefined) {
      return [drop('stale')]
    }

    const count = batch.cellCounts.get(from) ?? 0
    if (count >= this.#rules.cellsPerSenderMax) {
      return [drop('rate-limited')]
    }

    batch.cellCounts.set(from, count + 1)
    return this.#rules.receiveCell(batch, cell)
  }

  #receiveBatchEnd(from: PeerId, sentTick: number): HopEffect[] {
    if (!this.#rules.acceptsCellsFrom(from)) {
      return [drop('unexpected')]
    }

    this.#batches.openIfTimely(sentTick, this.#currentTick)?.finishedEntryHops.add(from)
    return []
  }

  #addDecrypted(sentTick: number, content: BoxContent | undefined): HopEffect[] {
    if (content === undefined) {
      return [drop('unopened')]
    }

    // The batch may have been passed on during the decryption.
    const batch = this.#batches.find(sentTick)
    if (batch === undefined) {
      return [drop('stale')]
    }

    batch.contents.push(content)
    return []
  }
}
