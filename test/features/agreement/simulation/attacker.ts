// Models the hostile members and a dishonest edge as one attacker that sees every vote. Its goal is
// to obtain two conflicting certificates for the same decision.

import { Epoch } from '../../../../protocol/features/agreement/epoch.ts'
import {
  type Ballot,
  type Certificate,
  EDGE,
  type Message,
  NO_STATE,
  type SignedProposal,
  type Status,
  type Vote,
} from '../../../../protocol/features/agreement/types.ts'
import { type Adversary, EDGE_KEY, type Peer, voteOf, type World } from './world.ts'

/**
 * `split`: the edge offers two proposals, and hostile members back both. `withhold`: a leader
 * collects a certificate and hides it, or shows it to a few. `censor`: the edge drops everything.
 * `disagree` and `silent`: only the members are hostile.
 */
export const TACTICS = ['split', 'withhold', 'censor', 'disagree', 'silent'] as const
export type Tactic = (typeof TACTICS)[number]

/** An attack on a single decision. */
interface Attack {
  readonly number: number
  readonly tactic: Tactic
  readonly members: readonly string[]
  readonly proposals: readonly [SignedProposal, SignedProposal]
  /** The honest members that the attacker wants to decide on the first proposal. */
  readonly targets: ReadonlySet<string>
  /** The rounds in which the attacker is the leader. */
  readonly led: Set<number>
  /**
   * The last round whose request a hostile member has echoed, for each pair of hostile member and
   * requester.
   */
  readonly asked: Map<string, number>
  isOver: boolean
}

export class Attacker implements Adversary {
  /** Decision numbers for which the signed votes are enough to certify two proposals. */
  readonly forks = new Set<number>()
  readonly #world: World
  /** The first epoch. Later epochs have the same size. */
  readonly #epoch: Epoch
  /** The honest votes, indexed by decision number and then by ballot. */
  readonly #votes: Map<string, Vote[]>[] = []
  readonly #certified: string[] = []
  #attack: Attack | undefined

  constructor(world: World) {
    this.#world = world
    this.#epoch = new Epoch(world.founding)
  }

  /**
   * Starts an attack on a decision. Both proposals have the same key, so only one of them may
   * become final.
   */
  begin(
    number: number,
    tactic: Tactic,
    members: readonly string[],
    proposals: readonly [SignedProposal, SignedProposal],
  ): void {
    const world = this.#world
    const honest = members.filter((id) => world.byId.get(id)?.machine)
    const targets = new Set(honest.slice(0, this.#missing))
    const attack = {
      number,
      tactic,
      members,
      proposals,
      targets,
      led: new Set<number>(),
      asked: new Map(),
      isOver: false,
    }

    this.#attack = attack

    if (tactic === 'split' || tactic === 'withhold') {
      world.queue.after(300, () => this.#lead(attack, 0, EDGE_KEY))
    }
  }

  /**
   * Ends the attack. From now on the edge is honest, and hostile members sign whatever completes a
   * certificate.
   */
  relent(): void {
    const attack = this.#attack
    if (attack === undefined) {
      return
    }

    attack.isOver = true

    for (const votes of this.#votes[attack.number]?.values() ?? []) {
      this.#certify(attack, votes, 1)
    }

    for (const peer of this.#world.honest) {
      this.#world.dispatch(peer, { kind: 'edgeChanged', isConnected: peer.side === 0 })
    }
  }

  signed(vote: Vote): void {
    const { number, phase, round, proposal, signer } = vote
    const byBallot = this.#votes[number] ?? new Map<string, Vote[]>()
    const key = `${phase}${round}${proposal}`
    const votes = byBallot.get(key) ?? []
    if (phase === 'offer' || votes.some((each) => each.signer === signer)) {
      return
    }

    this.#votes[number] = byBallot.set(key, votes)

    if (votes.push(vote) !== this.#missing) {
      return
    }

    if (phase === 'commit') {
      this.#certified[number] ??= proposal
      if (this.#certified[number] !== proposal) {
        this.forks.add(number)
      }
    }

    const attack = this.#attack
    if (attack?.number !== number || !attack.led.has(round)) {
      return
    }

    const shares = attack.isOver ? [1] : phase === 'prepare' ? [1, 1, 0.7, 0.3] : [0, 0, 0.3, 1]
    this.#certify(attack, votes, this.#world.random.pick(shares))
  }

  intercepts(_from: string, message: Message): boolean {
    const attack = this.#attack
    if (attack === undefined || attack.isOver || message.kind === 'certificate') {
      return false
    }

    if (attack.tactic === 'censor') {
      return true
    }

    return (
      (attack.tactic === 'split' || attack.tactic === 'withhold') &&
      (message.kind === 'vote' || message.kind === 'status')
    )
  }

  receive(to: Peer, from: string, message: Message): void {
    const [attack, world] = [this.#attack, this.#world]
    if (attack === undefined || (attack.tactic === 'silent' && !attack.isOver)) {
      return
    }

    const { number, proposals } = attack
    if (message.kind === 'proposal' && from === EDGE) {
      world.send(to.id, EDGE, {
        kind: 'status',
        number,
        round: 0,
        approved: [...proposals, message.proposal].map(({ id }) => id),
      })
    } else if (message.kind === 'status' && message.number === number) {
      this.#echo(attack, to, from, message)
    } else if (
      message.kind === 'certificate' &&
      message.phase !== 'commit' &&
      message.number === number
    ) {
      const phase = message.phase === 'offer' ? 'prepare' : 'commit'
      if (!attack.isOver && !world.random.chance(0.7)) {
        return
      }

      const { round } = message
      const state =
        world.random.chance(0.1) && !attack.isOver
          ? NO_STATE
          : world.digestAfter(number, message.proposal)
      world.send(
        to.id,
        from,
        voteOf(to.id, { number, phase, round, state, proposal: message.proposal.id }),
      )
    }
  }

  /**
   * Supports every request for a new leader, so that the rounds advance until the leader is a
   * hostile member.
   */
  #echo(attack: Attack, self: Peer, from: string, status: Status): void {
    const { number, members, asked, led } = attack
    const key = self.id + from
    if ((asked.get(key) ?? -1) >= status.round) {
      return
    }

    asked.set(key, status.round)
    this.#world.send(self.id, from, status)

    if (
      status.round === 0 ||
      led.has(status.round) ||
      members[(number + status.round) % members.length] !== self.id
    ) {
      return
    }

    led.add(status.round)
    this.#world.queue.after(1_500, () => this.#lead(attack, status.round, self.id))
  }

  #lead(attack: Attack, round: number, signer: string): void {
    const { number, proposals, targets, members, tactic } = attack
    attack.led.add(round)

    const certified = proposals.findIndex(({ id }) => id === this.#certified[number])
    for (const to of members) {
      const isSecond = certified >= 0 ? certified === 0 : tactic === 'split' && !targets.has(to)
      this.#offer(to, signer, {
        phase: 'offer',
        number,
        round,
        state: NO_STATE,
        proposal: proposals[isSecond ? 1 : 0],
      })
    }
  }

  #offer(to: string, signer: string, offer: Omit<Certificate, 'kind' | 'votes'>): void {
    const votes = [voteOf(signer, { ...offer, proposal: offer.proposal.id })]
    this.#world.send(signer === EDGE_KEY ? EDGE : signer, to, {
      kind: 'certificate',
      ...offer,
      votes,
    })
  }

  /**
   * Adds the hostile votes to form a certificate, and sends it to a fraction of the peers,
   * sometimes late.
   */
  #certify({ proposals, isOver, tactic }: Attack, honest: readonly Vote[], share: number): void {
    const world = this.#world
    const ballot = honest[0] as Ballot
    const { phase, number, round, state } = ballot
    const proposal = proposals.find(({ id }) => id === ballot.proposal)
    const missing = this.#missing
    if (proposal === undefined || honest.length < missing) {
      return
    }

    const votes = [
      ...world.hostile.map(({ id }) => voteOf(id, ballot)),
      ...honest.slice(0, missing),
    ]
    const certificate: Certificate = {
      kind: 'certificate',
      phase,
      number,
      round,
      state,
      proposal,
      votes,
    }
    const from = world.hostile[0]?.id ?? EDGE

    if (isOver) {
      world.send(from, EDGE, certificate)
    }

    // After two conflicting offers, each lock is sent only to the members that were offered its
    // proposal.
    const isForSide =
      tactic === 'split' && phase === 'prepare' && !isOver && world.random.chance(0.7)
    const peers = isForSide ? honest.map(({ signer }) => signer) : world.honest.map(({ id }) => id)
    const lateShare = isOver ? 0 : world.random.pick([0, 0, 0.3])

    for (const id of peers) {
      if (world.random.chance(share)) {
        world.send(
          from,
          id,
          certificate,
          world.random.chance(lateShare) ? world.random.below(8_000) : 0,
        )
      }
    }
  }

  /** How many honest votes a certificate needs besides the hostile ones. */
  get #missing(): number {
    return this.#epoch.quorum - this.#world.hostile.length
  }
}
