// Simulates one agreement in virtual time. It runs the real state machines of the members and the
// edge, with latencies drawn from a seed.
//
// Signatures are simulated: a vote carries its signer's name, and only this file creates votes in
// the name of an honest member. An attacker therefore sees every vote that was signed, but cannot
// forge any. Bandwidth and verification time are left to the `deliver` hook.

import { NEVER, NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { Epoch, ORIGINAL_DEVICE } from '../../../../protocol/features/agreement/epoch.ts'
import {
  isHousekeepingKey,
  withdrawalKey,
} from '../../../../protocol/features/agreement/keys.ts'
import { Ledger } from '../../../../protocol/features/agreement/ledger.ts'
import { LogMachine } from '../../../../protocol/features/agreement/log/machine.ts'
import { MemberMachine } from '../../../../protocol/features/agreement/member/machine.ts'
import type {
  MemberEffect,
  MemberInput,
  VotingRecord,
} from '../../../../protocol/features/agreement/member/types.ts'
import {
  type Ballot,
  type Certificate,
  EDGE,
  EVERYONE,
  type Message,
  type SignedProposal,
  VALIDATORS,
  type Vote,
} from '../../../../protocol/features/agreement/types.ts'
import { centreOf, oneWayMs, randomPosition } from '../../../sim/latency.ts'
import type { Random } from '../../../sim/random.ts'
import { World as Simulator } from '../../../sim/simulator.ts'

export const EDGE_KEY = 'key of the edge'
const SYNC_DECISIONS = 8

export interface Peer {
  readonly id: string
  /**
   * The latency to the edge. Messages between peers take the slower path through the room's relay.
   */
  readonly latencyMs: number
  /** The member's machine, or undefined for a hostile member. */
  machine: MemberMachine | undefined
  record: VotingRecord
  /** The name of the device that runs the machine. */
  device: string
  wakeAtMs: number
  /** The peer's side in a network partition. The edge is on side 0. */
  side: number
}

export interface Adversary {
  /** Called with each message that is sent to a hostile member. */
  receive(to: Peer, from: string, message: Message): void
  /**
   * Returns true if the dishonest edge drops this message instead of passing it to its log machine.
   */
  intercepts(from: string, message: Message): boolean
  /** Called with each vote that an honest member signs. */
  signed(vote: Vote): void
}

export interface WorldOptions {
  readonly members: number
  readonly hostile: number
  /** How many of the members vote. By default, all do. */
  readonly validators?: number
  /** Returns how much later than usual the peer with this index sends and receives. */
  lagMs?(index: number): number
}

/** Interns a string by using it as a property name, which makes comparing it fast. */
const interned = (text: string) => Object.keys({ [text]: 0 })[0] as string

const idsOf = (peers: readonly Peer[]) => peers.map(({ id }) => id)

/** Rounds times to whole milliseconds, so that messages on the same connection keep their order. */
class WholeMsSimulator extends Simulator {
  override at(atMs: number, run: () => void) {
    return super.at(Math.round(atMs), run)
  }

  /** Runs events until the condition holds. Returns false if it does not hold within `withinMs`. */
  runUntil(condition: () => boolean, withinMs: number): boolean {
    const untilMs = this.nowMs + withinMs
    while (!condition()) {
      if (!this.step(untilMs)) {
        return false
      }
    }

    return true
  }
}

export class World {
  readonly queue = new WholeMsSimulator(0)
  readonly random: Random
  /** The hostile members come first. The last peer is initially not a member. */
  readonly peers: readonly Peer[]
  readonly byId: ReadonlyMap<string, Peer>
  readonly honest: readonly Peer[]
  readonly hostile: readonly Peer[]
  readonly founding: SignedProposal
  /** The first certificate that an honest peer saw for each decision number. */
  readonly decisions: Certificate[] = []
  adversary: Adversary | undefined
  approves: (peer: Peer, proposal: SignedProposal) => boolean = () => true
  /** Whether proposers withdraw a proposal that too many members have refused. */
  withdraws = false
  observe: (peer: Peer, effect: MemberEffect) => void = () => {}
  /** Called when an input reaches an honest peer from the network or from its timer. */
  deliver = (peer: Peer, input: MemberInput): void => this.dispatch(peer, input)
  /** If set, proposals are approved by whoever observes `requestApproval`. */
  leavesApprovals = false
  sent: (message: Message) => void = () => {}
  readonly #log: LogMachine
  readonly #stored: Certificate[] = []
  /** The first epoch, which all peers share to save memory. */
  readonly #firstEpoch: Epoch
  #proposals = 0

  constructor(options: WorldOptions, random: Random) {
    this.random = random
    const centre = centreOf('enam')
    this.peers = Array.from({ length: options.members + 1 }, (_, at) => {
      const latencyMs = oneWayMs(centre, randomPosition(random)) + (options.lagMs?.(at) ?? 0)
      return {
        id: interned(`peer ${at}`),
        latencyMs,
        machine: undefined,
        record: { number: 0, round: 0 },
        device: ORIGINAL_DEVICE,
        wakeAtMs: NEVER,
        side: 0,
      }
    })

    this.byId = new Map(this.peers.map((peer) => [peer.id, peer]))
    this.hostile = this.peers.slice(0, options.hostile)
    this.honest = this.peers.slice(options.hostile)

    const members = random.sample(idsOf(this.peers.slice(0, -1)), options.members)
    this.founding = {
      ...this.proposal(members[0] as string, 0, 'founding', [EDGE_KEY, ...members]),
      validators: members.slice(0, options.validators ?? 0),
    }
    this.#firstEpoch = new Epoch(this.founding)
    this.#log = new LogMachine(new Ledger(this.founding), undefined)

    for (const peer of this.honest) {
      this.reload(peer)
    }
  }

  proposal(proposer: string, seen: number, key: string, value: unknown): SignedProposal {
    const id = interned(`proposal ${this.#proposals++}`)
    return {
      id,
      agreement: '',
      proposer,
      timeMs: this.queue.nowMs,
      seen,
      key,
      value,
      bytes: NO_BYTES,
    }
  }

  /** Reloads the peer, which keeps only the state that it has saved. */
  reload(peer: Peer): void {
    const saved = peer.machine?.decisions ?? []
    peer.machine = new MemberMachine(
      peer.id,
      new Ledger(this.founding, { epoch: this.#firstEpoch }),
      () => this.random.unit(),
    )

    for (const message of saved) {
      this.dispatch(peer, { kind: 'message', from: EDGE, message })
    }

    this.dispatch(peer, { kind: 'startVoting', record: peer.record, device: peer.device })
    this.dispatch(peer, { kind: 'edgeChanged', isConnected: peer.side === 0 })
  }

  moveTo(peer: Peer, side: number): void {
    const changes = (side === 0) !== (peer.side === 0)
    peer.side = side

    if (changes) {
      this.dispatch(peer, { kind: 'edgeChanged', isConnected: side === 0 })
    }
  }

  dispatch(peer: Peer, input: MemberInput): void {
    const { machine } = peer
    if (machine === undefined) {
      return
    }

    for (const effect of machine.receive(input, this.queue.nowMs)) {
      this.#perform(peer, machine, effect)
    }

    const atMs = machine.wakeAtMs ?? NEVER
    if (atMs >= peer.wakeAtMs) {
      return
    }

    peer.wakeAtMs = atMs
    this.queue.at(Math.ceil(atMs), () => {
      if (peer.wakeAtMs !== atMs) {
        return
      }

      peer.wakeAtMs = NEVER
      this.deliver(peer, { kind: 'wake' })
    })
  }

  /**
   * Sends a message unless a partition blocks it. Hostile members can reach both sides of a
   * partition.
   */
  send(from: string, to: string, message: Message, delayMs = 0): void {
    const [sender, receiver] = [this.byId.get(from), this.byId.get(to)]
    const isHostile = (sender && !sender.machine) || (receiver && !receiver.machine)
    if (!isHostile && (sender?.side ?? 0) !== (receiver?.side ?? 0)) {
      return
    }

    const latencyMs = from === to ? 0 : (sender?.latencyMs ?? 0) + (receiver?.latencyMs ?? 0)
    if (from !== to) {
      this.sent(message)
    }

    this.queue.after(latencyMs + delayMs, () => {
      if (receiver === undefined) {
        this.#receiveAtEdge(from, message)
      } else if (receiver.machine === undefined) {
        this.adversary?.receive(receiver, from, message)
      } else {
        this.deliver(receiver, { kind: 'message', from, message })
      }
    })
  }

  #perform(peer: Peer, machine: MemberMachine, effect: MemberEffect): void {
    if (effect.kind === 'send') {
      return this.#sendAll(peer, machine, effect.to, effect.message)
    }

    if (effect.kind === 'saveRecord') {
      peer.record = effect.record
    } else if (effect.kind === 'decided') {
      this.decisions[effect.certificate.number - 1] ??= effect.certificate
    } else if (effect.kind === 'requestApproval' && !this.leavesApprovals) {
      const kind =
        isHousekeepingKey(effect.proposal.key) || this.approves(peer, effect.proposal)
          ? 'approved'
          : 'refused'
      this.queue.after(1, () => this.dispatch(peer, { kind, proposalId: effect.proposal.id }))
    } else if (effect.kind === 'withdraw') {
      const proposal = this.proposal(
        peer.id,
        machine.ledger.lastNumber,
        withdrawalKey(effect.proposal),
        null,
      )

      if (this.withdraws) {
        this.queue.after(0, () => this.dispatch(peer, { kind: 'propose', proposal }))
      }
    } else if (effect.kind === 'vote') {
      const vote = voteOf(peer.id, effect.ballot)
      this.adversary?.signed(vote)
      this.send(peer.id, effect.to, vote)
    }

    this.observe(peer, effect)
  }

  #sendAll(peer: Peer, { ledger }: MemberMachine, to: string, message: Message): void {
    if (to === VALIDATORS) {
      for (const id of ledger.epoch.validators) {
        this.send(peer.id, id, message)
      }
    } else if (to === EVERYONE) {
      for (const { id } of this.peers) {
        this.send(peer.id, id, message)
      }
    } else {
      this.send(peer.id, to, message)
    }
  }

  #receiveAtEdge(from: string, message: Message): void {
    if (this.adversary?.intercepts(from, message)) {
      return
    }

    if (message.kind === 'sync') {
      const { ledger, messagesInProgress } = this.#log
      const decisions = this.#stored.slice(message.number - 1, message.number - 1 + SYNC_DECISIONS)
      const rest = message.number + decisions.length === ledger.nextNumber ? messagesInProgress : []
      for (const each of [
        ...decisions,
        ...rest,
        { kind: 'head', number: ledger.nextNumber, isFull: false } as const,
      ]) {
        this.send(EDGE, from, each)
      }

      return
    }

    for (const effect of this.#log.receive({ kind: 'message', from, message })) {
      if (effect.kind === 'broadcast') {
        for (const id of effect.to ?? idsOf(this.peers)) {
          this.send(EDGE, id, effect.message)
        }
      } else if (effect.kind === 'storeDecision') {
        this.#stored.push(effect.certificate)
      } else if (effect.kind === 'signOffer') {
        this.#receiveAtEdge(EDGE_KEY, voteOf(EDGE_KEY, effect.ballot))
      }
    }
  }
}

export function voteOf(signer: string, { phase, number, round, proposal }: Ballot): Vote {
  return { kind: 'vote', phase, number, round, proposal, signer, keyAndSignature: NO_BYTES }
}
