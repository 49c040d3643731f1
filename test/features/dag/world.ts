// Runs real DAG machines in virtual time, on a network that delays and loses messages.
//
// Signatures are not simulated, and the agreement is idealised, because it has a simulation of its
// own: it decides the first proposal that over two thirds of the members approve. Hostile members
// approve everything and answer no request. Their attacks are in the tests.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import {
  type Batch,
  computeOutcome,
  copyData,
  type Rules,
} from '../../../protocol/features/dag/batch.ts'
import {
  computeDigest,
  type Message,
  type Vertex,
} from '../../../protocol/features/dag/crypto/wire.ts'
import { DagMachine } from '../../../protocol/features/dag/machine.ts'
import type { Peer } from '../../../protocol/features/dag/requests.ts'
import type { DagEffect, DagInput } from '../../../protocol/features/dag/types.ts'
import { Random } from '../../sim/random.ts'
import { appendIdOf } from './append-ids.ts'

/** The size of a real vertex with a small value. All simulated vertices share these bytes. */
const BYTES = new Uint8Array(5_400)

export const contentOf = ({ value }: { value: Uint8Array }) => decodeCbor(value)[0] as string
const validate: Rules['validate'] = (append) => contentOf(append) !== 'invalid'
/** The first append that names a seat gets it. */
export const apply: Rules['apply'] = (append, data) => {
  const seat = contentOf(append)
  return !seat.startsWith('seat') || (!data.has(seat) && Boolean(data.set(seat, append.vertex.id)))
}
export const rulesOf = (rule: Rules['apply'] = apply): Rules => ({ validate, apply: rule })

export class Device implements Peer {
  readonly id: string
  readonly connectionId: string
  readonly votes: boolean
  machine!: DagMachine
  isOnline = true
  apply = apply
  /** The final vertices that the device has seen, and the checkpoints to which it has skipped. */
  readonly final: string[] = []
  readonly skips: number[] = []
  /** The batches that the device has applied, in all of its lives. */
  readonly batches: Batch[] = []
  readonly drops: string[] = []
  mismatches = 0
  previous: string | undefined
  disk: Message[] = []

  constructor(id: string, connectionId: string, votes: boolean) {
    this.id = id
    this.connectionId = connectionId
    this.votes = votes
  }

  get data() {
    return copyData(this.machine.checkpoint)
  }
}

interface Proposal {
  readonly proposer: string
  readonly id: string
  readonly value: Uint8Array
  readonly approvals: Set<string>
}

export class World {
  nowMs = 0
  loss = 0
  batchMs = 150
  readonly random: Random
  readonly devices: Device[] = []
  readonly hostile: Peer[]
  members: string[]
  /** The members that are not validators. */
  readonly others: string[] = []
  readonly roles = {
    members: () => [...this.members, ...this.others],
    validators: () => this.members,
  }
  readonly decisions: Proposal[] = []
  /** Every batch that an honest member has approved. */
  readonly approved: Batch[] = []
  readonly #open = new Map<string, Proposal>()
  #events: { readonly atMs: number; run(): void }[] = []
  #count = 0

  constructor(seed: number | string, honest: number, hostile: number) {
    this.random = new Random(seed)
    this.hostile = Array.from({ length: hostile }, (_, at) => ({
      id: `evil${at}`,
      connectionId: `evil${at}`,
    }))

    const ids = Array.from({ length: honest }, (_, at) => `member${at}`)
    this.members = [...ids, ...this.hostile.map(({ id }) => id)]

    for (const id of ids) {
      this.addDevice(id, true)
    }
  }

  /** Adds a member that appends and verifies, but does not vote. */
  addNonValidator(): Device {
    const id = `other${this.others.length}`
    this.others.push(id)
    return this.addDevice(id)
  }

  addDevice(id: string, votes = false): Device {
    const device = new Device(id, `device${this.devices.length}`, votes)
    this.devices.push(device)
    this.restart(device)

    return device
  }

  /**
   * Starts the device from its disk. Like the agreement, it then repeats all decisions and open
   * proposals.
   */
  restart(device: Device): void {
    device.isOnline = true
    device.machine = new DagMachine({
      self: device.id,
      batchMs: this.batchMs,
      random: () => this.random.unit(),
      rules: rulesOf((append, data) => device.apply(append, data)),
      ...this.roles,
      hasBacklog: () => false,
      peers: () =>
        [
          ...this.devices.filter((each) => each !== device && each.isOnline),
          ...this.hostile,
        ].filter(({ id }) => this.roles.members().includes(id)),
      mayPropose: () => device.votes,
      isOpening: () => false,
      isOpen: (id) => this.#open.has(id),
    })

    for (const stored of device.disk) {
      this.dispatch(device, { kind: 'restore', stored })
    }

    for (const proposal of this.decisions) {
      this.dispatch(device, { kind: 'decided', proposal })
    }

    for (const proposal of device.votes ? this.#open.values() : []) {
      this.dispatch(device, { kind: 'proposed', proposal })
    }
  }

  /** The ids of all decided vertices, in their final order. */
  get order(): string[] {
    const batches = new Map(this.approved.map((batch) => [batch.digest, batch.vertices]))
    return this.decisions
      .flatMap(({ value }) => batches.get(computeDigest(value)) ?? [])
      .map(({ id }) => id)
  }

  vertex(
    author: string,
    contents: string | readonly string[],
    parents: readonly string[] = [],
    seen = this.decisions.length,
  ): Vertex {
    const id = `${seen}.${computeDigest(utf8(`${this.#count++}`))}`
    return {
      id,
      author,
      seen,
      parents,
      timeMs: 0,
      appends: [contents].flat().map((content) => ({
        appendId: appendIdOf(this.#count++),
        value: encodeCbor([content], 'value'),
      })),
      bytes: BYTES,
    }
  }

  append(device: Device, content: string | readonly string[] = 'note'): Vertex {
    const { pool, checkpoint } = device.machine
    const vertex = this.vertex(
      device.id,
      content,
      pool.parentsAfter(device.previous, device.votes),
      checkpoint.number,
    )

    device.previous = vertex.id
    this.dispatch(device, { kind: 'append', vertex })
    return vertex
  }

  send(from: Peer, to: Peer, message: Message): void {
    if (!(to instanceof Device) || this.random.chance(this.loss)) {
      return
    }

    this.#after(10 + this.random.below(80), () => this.dispatch(to, { ...message, from }))
  }

  /** Returns the summary of a batch that follows the first device's checkpoint. */
  summaryOf(vertices: readonly Vertex[], rule = apply): Uint8Array {
    return computeOutcome((this.devices[0] as Device).machine.checkpoint, vertices, rulesOf(rule))
      .batch.summary
  }

  propose(proposer: string, summary: Uint8Array): void {
    const id = `proposal${this.#count++}`
    const proposal = {
      id,
      proposer,
      value: summary,
      approvals: new Set(this.hostile.map((each) => each.id)),
    }

    this.#open.set(id, proposal)
    this.#after(20, () => {
      for (const device of this.devices) {
        if (device.votes && this.#open.has(id)) {
          this.dispatch(device, { kind: 'proposed', proposal })
        }
      }
    })
  }

  dispatch(device: Device, input: DagInput): void {
    if (device.isOnline) {
      for (const effect of device.machine.receive(input, this.nowMs)) {
        this.#perform(device, effect)
      }
    }
  }

  run(durationMs: number): void {
    for (const endMs = this.nowMs + durationMs; this.nowMs < endMs; this.nowMs += 10) {
      const due = this.#events.filter(({ atMs }) => atMs <= this.nowMs)
      this.#events = this.#events.filter(({ atMs }) => atMs > this.nowMs)

      for (const event of due) {
        event.run()
      }

      for (const device of this.devices) {
        if ((device.machine.wakeAtMs ?? Infinity) <= this.nowMs) {
          this.dispatch(device, { kind: 'wake' })
        }
      }
    }
  }

  #after(delayMs: number, run: () => void): void {
    this.#events.push({ atMs: this.nowMs + delayMs, run })
  }

  #perform(device: Device, effect: DagEffect): void {
    if (effect.kind === 'send') {
      this.send(device, effect.to, effect.message)
    } else if (effect.kind === 'dropped') {
      device.drops.push(effect.reason)
    } else if (effect.kind === 'mismatch') {
      device.mismatches++
      device.isOnline = false
    } else if (effect.kind === 'propose') {
      // The agreement closes a proposal that was made without knowing the newest decision.
      if (device.machine.checkpoint.number === this.decisions.length) {
        this.propose(device.id, effect.summary)
      }
    } else if (effect.kind === 'approve') {
      device.disk.push({ kind: 'vertices', vertices: effect.batch.vertices })
      this.approved.push(effect.batch)
      this.#after(100, () => this.#approve(device.id, effect.id))
    } else if (effect.kind === 'checkpoint') {
      device.disk = [{ kind: 'checkpoint', checkpoint: effect.checkpoint }]
      if (effect.batch === undefined) {
        device.skips.push(effect.checkpoint.number)
      } else {
        device.batches.push(effect.batch)
        device.final.push(...effect.batch.vertices.map(({ id }) => id))
      }
    }
  }

  #approve(member: string, id: string): void {
    const proposal = this.#open.get(id)
    if (
      proposal === undefined ||
      3 * proposal.approvals.add(member).size <= 2 * this.members.length
    ) {
      return
    }

    this.#open.clear()
    this.decisions.push(proposal)

    for (const device of this.devices) {
      this.#after(20, () => this.dispatch(device, { kind: 'decided', proposal }))
    }
  }
}
