// Runs the real machines of a DAG, of its agreement and of the edge together in virtual time, and
// counts the bytes that they send. A message counts once for each recipient.
//
// Signatures are simulated, but verifying one takes time, so a slow device builds up a backlog. As
// in the client, the agreement has one queue, and the DAG has one for each sender.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { NEVER } from '../../../protocol/core/base/units.ts'
import type { MemberMachine } from '../../../protocol/features/agreement/member/machine.ts'
import type {
  MemberEffect,
  MemberInput,
} from '../../../protocol/features/agreement/member/types.ts'
import type * as agreement from '../../../protocol/features/agreement/types.ts'
import {
  computeDigest,
  encodeMessage,
  type Message,
} from '../../../protocol/features/dag/crypto/wire.ts'
import { DagMachine } from '../../../protocol/features/dag/machine.ts'
import type { DagEffect, DagInput } from '../../../protocol/features/dag/types.ts'
import { Random } from '../../sim/random.ts'
import {
  World as AgreementWorld,
  type Peer,
  type WorldOptions,
} from '../agreement/simulation/world.ts'
import { appendIdOf } from './append-ids.ts'

/** The real sizes of a key with its signature, and of a vertex with a small value. */
const SIGNED_BYTES = 5_294
const VERTEX_BYTES = new Uint8Array(5_450)
const AGREEMENT_QUEUE = 'agreement'

export interface Setup extends Omit<WorldOptions, 'hostile'> {
  readonly seed: number
  /** Returns how long the member with this index takes to verify one signature. */
  signatureMs(index: number): number
}

interface Task {
  signatures: number
  isRedundant?(): boolean
  run(): void
}

function signaturesIn(message: agreement.Message): number {
  if (message.kind === 'snapshot') {
    return message.decisions.reduce((sum, each) => sum + signaturesIn(each), 0)
  }

  if (message.kind === 'certificate') {
    return message.votes.length + 1
  }

  return message.kind === 'proposal' || message.kind === 'vote' ? 1 : 0
}

class Device {
  readonly id: string
  readonly connectionId: string
  readonly final: string[] = []
  readonly #dag: DagMachine
  readonly #world: TrafficWorld
  readonly #peer: Peer
  readonly #member: MemberMachine
  readonly #signatureMs: number
  /** The queues that hold a task. They take turns, one signature at a time. */
  readonly #queues = new Map<string, Task[]>()
  #isWorking = false
  #wakeAtMs = NEVER

  constructor(world: TrafficWorld, peer: Peer, signatureMs: number) {
    this.id = this.connectionId = peer.id
    this.#world = world
    this.#peer = peer
    this.#member = peer.machine as MemberMachine
    this.#signatureMs = signatureMs

    const { epoch, open } = this.#member.ledger
    this.#dag = new DagMachine({
      self: peer.id,
      batchMs: 150,
      random: () => world.agreement.random.unit(),
      rules: { validate: () => true, apply: () => true },
      members: () => epoch.members,
      validators: () => epoch.validators,
      peers: () => world.devices.filter((each) => each !== this),
      mayPropose: () => epoch.isValidator(peer.id),
      hasBacklog: () => epoch.validators.some((id) => this.#queues.has(id)),
      isOpen: (id) => open.has(id),
      isOpening: () => false,
    })
  }

  append(): void {
    const { pool, checkpoint } = this.#dag
    const vertex = {
      id: `${checkpoint.number}.${computeDigest(utf8(`${this.#world.appended++}`))}`,
      author: this.id,
      seen: checkpoint.number,
      parents: pool.parentsAfter(undefined, true),
      timeMs: 0,
      appends: [
        { appendId: appendIdOf(this.#world.appended), value: encodeCbor(['note'], 'value') },
      ],
      bytes: VERTEX_BYTES,
    }

    this.#dispatch({ kind: 'append', vertex })
  }

  /** Queues an input of the agreement. Old votes and redundant locks are dropped unverified. */
  enqueueForAgreement(input: MemberInput): void {
    const message = input.kind === 'message' ? input.message : undefined
    const isOld = message && 'number' in message && message.number < this.#member.ledger.nextNumber
    this.#enqueue(AGREEMENT_QUEUE, {
      signatures: message === undefined || isOld ? 0 : signaturesIn(message),
      isRedundant: () => message?.kind === 'certificate' && this.#member.isRedundant(message),
      run: () => this.#world.agreement.dispatch(this.#peer, input),
    })
  }

  observeAgreement(effect: MemberEffect): void {
    if (effect.kind === 'requestApproval' && effect.proposal.key !== 'dag') {
      const kind = effect.proposal.key === 'unpopular' ? 'refused' : 'approved'
      this.enqueueForAgreement({ kind, proposalId: effect.proposal.id })
    } else if (effect.kind === 'requestApproval') {
      this.#dispatch({ kind: 'proposed', proposal: effect.proposal })
    } else if (effect.kind === 'decided') {
      this.#dispatch({ kind: 'decided', proposal: effect.certificate.proposal })
    }
  }

  #dispatch(input: DagInput): void {
    const { queue } = this.#world.agreement
    for (const effect of this.#dag.receive(input, queue.nowMs)) {
      this.#perform(effect)
    }

    const atMs = this.#dag.wakeAtMs ?? NEVER
    if (atMs < this.#wakeAtMs) {
      this.#wakeAtMs = atMs
      queue.at(Math.ceil(atMs), () => {
        if (this.#wakeAtMs === atMs) {
          this.#wakeAtMs = NEVER
          this.#dispatch({ kind: 'wake' })
        }
      })
    }
  }

  #perform(effect: DagEffect): void {
    if (effect.kind === 'send') {
      this.#send(effect.to as Device, effect.message)
    } else if (effect.kind === 'approve') {
      this.enqueueForAgreement({ kind: 'approved', proposalId: effect.id })
    } else if (effect.kind === 'checkpoint') {
      this.final.push(...(effect.batch?.vertices ?? []).map(({ id }) => id))
    } else if (effect.kind === 'propose') {
      const seen = this.#member.ledger.lastNumber
      const proposal = this.#world.agreement.proposal(this.id, seen, 'dag', effect.summary)
      this.enqueueForAgreement({ kind: 'propose', proposal })
    }
  }

  #send(to: Device, message: Message): void {
    this.#world.bytes.dag += encodeMessage(message).length
    this.#world.agreement.queue.after(this.#peer.latencyMs + to.#peer.latencyMs, () => {
      const vertices = message.kind === 'vertices' ? message.vertices : []
      to.#enqueue(this.id, {
        signatures: vertices.filter(({ id }) => !to.#dag.pool.pending.has(id)).length,
        run: () => to.#dispatch({ ...message, from: this }),
      })
    })
  }

  #enqueue(name: string, task: Task): void {
    this.#queues.set(name, [...(this.#queues.get(name) ?? []), task])
    if (!this.#isWorking) {
      this.#work()
    }
  }

  #work(): void {
    const [next] = this.#queues
    this.#isWorking = next !== undefined

    if (next === undefined) {
      return
    }

    const [name, [task]] = next as [string, [Task]]
    if (task.isRedundant?.()) {
      task.signatures = 0
    }

    this.#world.agreement.queue.after(task.signatures > 0 ? this.#signatureMs : 0, () => {
      const isDone = --task.signatures <= 0
      const remaining = (this.#queues.get(name) as Task[]).slice(isDone ? 1 : 0)
      this.#queues.delete(name)

      if (remaining.length > 0) {
        this.#queues.set(name, remaining)
      }

      if (isDone) {
        task.run()
      }

      this.#work()
    })
  }
}

export class TrafficWorld {
  readonly agreement: AgreementWorld
  readonly devices: readonly Device[]
  readonly bytes = { dag: 0, agreement: 0 }
  appended = 0

  constructor(setup: Setup) {
    this.agreement = new AgreementWorld({ ...setup, hostile: 0 }, new Random(setup.seed))
    this.agreement.queue.runs(60_000)

    // The agreement's last peer is not a member.
    const peers = this.agreement.peers.slice(0, -1)
    this.devices = peers.map((peer, at) => new Device(this, peer, setup.signatureMs(at)))

    const devices = new Map(this.devices.map((device) => [device.id, device]))

    this.agreement.leavesApprovals = true
    this.agreement.deliver = ({ id }, input) => devices.get(id)?.enqueueForAgreement(input)
    this.agreement.observe = ({ id }, effect) => devices.get(id)?.observeAgreement(effect)
    this.agreement.sent = (message) => {
      const approvals = message.kind === 'status' ? message.approved.length : 0
      this.bytes.agreement += 64 + 32 * approvals + SIGNED_BYTES * signaturesIn(message)
    }
  }

  /** Forgets what is recorded only for tests, so that a long run can measure the machines. */
  forgetRecords(): void {
    this.agreement.decisions.length = 0

    for (const { final } of this.devices) {
      final.length = 0
    }
  }

  /**
   * Lets that many members append one vertex each at the same time. Returns the bytes that are sent
   * until all members have the same final order, and in the minute after that.
   */
  measure(authors: number): number {
    const { queue } = this.agreement
    for (const device of this.devices.slice(0, authors)) {
      device.append()
    }

    const isFinal = () => this.devices.every(({ final }) => final.length === this.appended)
    if (!queue.runUntil(isFinal, 1_200_000)) {
      throw new Error(`not final after 20 minutes and ${JSON.stringify(this.bytes)} bytes`)
    }

    if (new Set(this.devices.map(({ final }) => final.join())).size > 1) {
      throw new Error('the members have different orders')
    }

    queue.runs(60_000)
    return this.bytes.dag + this.bytes.agreement
  }
}
