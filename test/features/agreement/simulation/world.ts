// Simulates one agreement in virtual time. It runs the real state machines of the members and the
// edge, with latencies drawn from a seed.
//
// Signatures are simulated: a vote carries its signer's name, and only this file creates votes in
// the name of an honest member. An attacker therefore sees every vote that was signed, but cannot
// forge any. Bandwidth and verification time are left to the `deliver` hook.

import { NEVER, NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { Epoch, ORIGINAL_DEVICE } from '../../../../protocol/features/agreement/epoch.ts'
import { History, type HistoryLimits } from '../../../../protocol/features/agreement/history.ts'
import { isHousekeepingKey, withdrawalKey } from '../../../../protocol/features/agreement/keys.ts'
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
  NO_STATE,
  type SignedProposal,
  VALIDATORS,
  type Vote,
} from '../../../../protocol/features/agreement/types.ts'
import { centreOf, oneWayMs, randomPosition } from '../../../sim/latency.ts'
import type { Random } from '../../../sim/random.ts'
import { World as Simulator } from '../../../sim/simulator.ts'

export const EDGE_KEY = 'key of the edge'

export interface Peer {
  readonly id: string
  /**
   * The latency to the edge. Messages between peers take the slower path through the room's relay.
   */
  readonly latencyMs: number
  /** The member's machine, or undefined for a hostile member. */
  machine: MemberMachine | undefined
  record: VotingRecord
  /** The decisions that the peer has stored, by number. */
  readonly disk: Map<number, Certificate>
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
  /** Smaller limits make the machines prune sooner, and send more pages. */
  readonly limits?: HistoryLimits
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
  /** The first certificate that an honest peer or the edge saw for each decision number. */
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
  sent: (message: Message, to: string) => void = () => {}
  /** Returns what the recipient gets in place of a message. */
  tamper = (_from: string, message: Message): Message => message
  log!: LogMachine
  readonly #limits: HistoryLimits | undefined
  /** Follows `decisions`, so that hostile members know which digest to sign. */
  readonly #history: History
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
        disk: new Map(),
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
    this.#limits = options.limits
    this.#history = new History(new Ledger(this.founding))
    this.restoreEdge(0)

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

  /** Returns the digest of the state after this decision, if it is or may become final. */
  digestAfter(number: number, proposal: SignedProposal): string {
    return number === this.#history.ledger.nextNumber
      ? this.#history.digestAfter(proposal)
      : (this.decisions[number - 1]?.state ?? NO_STATE)
  }

  /** Starts the edge from a backup that was made after this many decisions. */
  restoreEdge(decisionCount: number): void {
    const history = new History(new Ledger(this.founding), this.#limits)
    for (const certificate of this.decisions.slice(0, decisionCount)) {
      history.append(certificate)
    }

    this.log = new LogMachine(history, undefined)

    for (const peer of this.honest) {
      this.dispatch(peer, { kind: 'edgeChanged', isConnected: peer.side === 0 })
    }
  }

  /** Reloads the peer, which keeps only the state that it has saved. */
  reload(peer: Peer): void {
    const decisions = [...peer.disk.values()].sort((a, b) => a.number - b.number)
    peer.machine = new MemberMachine(
      peer.id,
      new Ledger(this.founding, { epoch: this.#firstEpoch }),
      () => this.random.unit(),
      this.#limits,
    )

    if (decisions.length > 0) {
      this.dispatch(peer, { kind: 'restore', decisions })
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
  send(from: string, to: string, original: Message, delayMs = 0): void {
    const message = this.tamper(from, original)
    const [sender, receiver] = [this.byId.get(from), this.byId.get(to)]
    const isHostile = (sender && !sender.machine) || (receiver && !receiver.machine)
    if (!isHostile && (sender?.side ?? 0) !== (receiver?.side ?? 0)) {
      return
    }

    const latencyMs = from === to ? 0 : (sender?.latencyMs ?? 0) + (receiver?.latencyMs ?? 0)
    if (from !== to) {
      this.sent(message, to)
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
    } else if (effect.kind === 'saveDecisions') {
      this.#save(peer, effect.added, effect.pruned)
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

  #save({ disk }: Peer, added: readonly Certificate[], pruned: readonly number[]): void {
    for (const certificate of added) {
      disk.set(certificate.number, certificate)
      this.#recordDecision(certificate)
    }

    for (const number of pruned) {
      disk.delete(number)
    }
  }

  #recordDecision(certificate: Certificate): void {
    if (certificate.number === this.#history.ledger.nextNumber) {
      this.decisions.push(certificate)
      this.#history.append(certificate)
    }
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

  get #head(): Message {
    return { kind: 'head', number: this.log.ledger.nextNumber, isFull: false }
  }

  #receiveAtEdge(from: string, message: Message): void {
    if (this.adversary?.intercepts(from, message)) {
      return
    }

    if (message.kind === 'sync') {
      for (const each of [...this.log.answerSync(from, message), this.#head]) {
        this.send(EDGE, from, each)
      }

      return
    }

    for (const effect of this.log.receive({ kind: 'message', from, message })) {
      if (effect.kind === 'broadcast') {
        for (const id of effect.to ?? idsOf(this.peers)) {
          this.send(EDGE, id, effect.message)
        }
      } else if (effect.kind === 'decided') {
        this.#recordDecision(effect.certificate)
      } else if (effect.kind === 'announceHead') {
        for (const { id } of this.peers) {
          this.send(EDGE, id, this.#head)
        }
      } else if (effect.kind === 'signOffer') {
        this.#receiveAtEdge(EDGE_KEY, voteOf(EDGE_KEY, effect.ballot))
      }
    }
  }
}

export function voteOf(signer: string, { phase, number, round, state, proposal }: Ballot): Vote {
  return { kind: 'vote', phase, number, round, state, proposal, signer, keyAndSignature: NO_BYTES }
}
