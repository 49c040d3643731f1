// The voting protocol for one decision, which the member machine (machine.ts) runs. Like
// HotStuff-2, it has two phases. The edge leads round 0, and if that fails, the validators lead
// further rounds in turn. The leader offers one proposal. A quorum of `prepare` votes for it is a
// *lock*, and a quorum of `commit` votes is the decision.
//
// 1. A member prepares at most one proposal per round, and never goes back to an earlier round.
// 2. A member commits a proposal only if that proposal is locked in the member's current round, and
//    persists the lock first.
// 3. Once a member holds a lock, it prepares only the proposal in its newest lock.
//
// Any two quorums share an honest member, so once a quorum has committed, no later round can lock a
// different proposal.

import { NEVER } from '../../core/base/units.ts'
import {
  type Certificate,
  EDGE,
  EVERYONE,
  type Message,
  type Phase,
  type SignedProposal,
  type Status,
  VALIDATORS,
  type Vote,
} from '../types.ts'
import { Approvals, Tally } from '../vote-counts.ts'
import type { Voter, VotingRecord } from './types.ts'

/** How long a new leader waits for slow members to send their locks before it makes an offer. */
const LOCK_WAIT_MS = 500

/** How far the vote has come. */
export interface Progress {
  readonly round: number
  readonly requestedRound: number
  readonly lock: Certificate | undefined
  readonly hasSomethingToDecide: boolean
}

/** Our part in the current round. A leader goes through the last three states in order. */
type Role =
  | { readonly kind: 'following' }
  | { readonly kind: 'awaitingLocks'; readonly untilMs: number }
  | { readonly kind: 'choosingProposal' }
  | { readonly kind: 'countingVotes'; readonly proposal: SignedProposal; readonly tally: Tally }

export class TwoPhase {
  readonly #voter: Voter
  readonly #decisionNumber: number
  #round: number
  #requestedRound: number
  #role: Role = { kind: 'following' }
  /** The id of the proposal that we have prepared in this round. */
  #preparedId: string | undefined
  #lock: Certificate | undefined
  /** The newest round to whose leader we have sent our lock. */
  #lockSentForRound = 0
  #offer: Certificate | undefined
  /**
   * Which proposals the other members approve, and which round each has requested. They report this
   * over links only when decisions through the edge have stalled. It is undefined until then.
   */
  #statuses: { readonly approvals: Approvals; readonly rounds: Map<string, number> } | undefined

  /** Continues from the stored record, so that we never contradict an earlier vote. */
  constructor(voter: Voter, { number, round, voted, lock }: VotingRecord) {
    this.#voter = voter
    this.#decisionNumber = number
    this.#round = round
    this.#requestedRound = round
    this.#preparedId = voted
    this.#lock = lock
  }

  get wakeAtMs(): number {
    return this.#role.kind === 'awaitingLocks' ? this.#role.untilMs : NEVER
  }

  /** The round that this member has requested to move to. */
  get requestedRound(): number {
    return this.#requestedRound
  }

  /** True if a proposal is ready to be decided, whether or not this member approves it. */
  get hasSomethingToDecide(): boolean {
    return this.#lock !== undefined || this.#candidates().length > 0
  }

  get progress(): Progress {
    return {
      round: this.#round,
      requestedRound: this.#requestedRound,
      lock: this.#lock,
      hasSomethingToDecide: this.hasSomethingToDecide,
    }
  }

  receive(from: string, message: Message, nowMs: number): void {
    if (message.kind === 'status') {
      this.#receiveStatus(from, message, nowMs)
    } else if (message.kind === 'vote') {
      this.#countVote(message)
    } else if (message.kind === 'certificate' && message.phase === 'offer') {
      this.#receiveOffer(message, nowMs)
    } else if (message.kind === 'certificate' && message.phase === 'prepare') {
      this.#receiveLock(message, nowMs)
    }
  }

  /** Takes any protocol steps that have become possible. */
  advance(nowMs: number): void {
    if (nowMs >= this.wakeAtMs) {
      this.#role = { kind: 'choosingProposal' }
    }

    if (this.#role.kind === 'choosingProposal') {
      this.#makeOffer()
    }

    this.#prepareOffer()
  }

  #prepareOffer(): void {
    // Rule 1: we prepare only the offer of the current round, and only once.
    if (this.#offer?.round !== this.#round || this.#preparedId !== undefined) {
      return
    }

    // Rule 3: if we hold a lock, we prepare only its proposal, whatever our application has
    // answered.
    const { id } = this.#offer.proposal
    const lockedId = this.#lock?.proposal.id
    const mayPrepare = lockedId === undefined ? this.#voter.approved.has(id) : lockedId === id
    if (!mayPrepare) {
      return
    }

    this.#preparedId = id
    this.#save()
    this.#vote('prepare', id)
  }

  /** Does nothing unless there is something to decide. */
  requestNextLeader(): void {
    if (this.hasSomethingToDecide) {
      this.#requestRound(this.#round + 1)
    }
  }

  /** Resends our votes, in case the edge has restarted and lost them. */
  resendVotes(): void {
    if (this.#round > 0) {
      return
    }

    if (this.#preparedId !== undefined) {
      this.#vote('prepare', this.#preparedId)
    }

    if (this.#lock !== undefined) {
      this.#vote('commit', this.#lock.proposal.id)
    }
  }

  #receiveOffer(offer: Certificate, nowMs: number): void {
    const { round, votes } = offer
    // `#findLeader` returns only an address for the edge, but here we need the id that it signs
    // with.
    const leader = round === 0 ? this.#voter.ledger.edge : this.#findLeader(round)
    const isFromLeader = votes[0]?.signer === leader

    // A leader cannot pull us into a round that we have not asked for.
    const isAcceptableRound = round >= this.#round && round <= this.#requestedRound
    if (!isFromLeader || !isAcceptableRound) {
      return
    }

    this.#enterRound(round, nowMs)

    if (this.#offer?.round !== round) {
      this.#offer = offer
    }
  }

  #receiveLock(lock: Certificate, nowMs: number): void {
    if (this.#lock !== undefined && lock.round <= this.#lock.round) {
      return
    }

    this.#lock = lock
    this.#lockSentForRound = 0 // No leader has this lock from us yet.

    // Rule 2: a lock from an earlier round restricts what we prepare, but we do not commit it.
    if (lock.round < this.#round) {
      return
    }

    this.#enterRound(lock.round, nowMs)
    this.#save()
    this.#vote('commit', lock.proposal.id)
  }

  /**
   * Requests a later round once more than a third of the members have requested it, because at
   * least one of them must be honest. Enters that round once a quorum has requested it.
   */
  #receiveStatus(from: string, { round, approved }: Status, nowMs: number): void {
    const { validators, quorum } = this.#voter.ledger.epoch
    this.#statuses ??= { approvals: new Approvals(), rounds: new Map() }
    this.#statuses.approvals.set(from, approved)
    this.#statuses.rounds.set(from, round)

    if (round <= this.#round) {
      return
    }

    // The rounds are sorted from latest to earliest, so `n + 1` members have requested the round at
    // index `n` or a later one.
    const rounds = [...this.#statuses.rounds.values()].sort((a, b) => b - a)
    const requestedByOverAThird = rounds[validators.length - quorum] ?? 0
    const requestedByQuorum = rounds[quorum - 1] ?? 0

    if (requestedByOverAThird > this.#requestedRound) {
      this.#requestRound(requestedByOverAThird)
    }

    this.#enterRound(requestedByQuorum, nowMs)
  }

  #requestRound(round: number): void {
    this.#requestedRound = Math.max(this.#requestedRound, round)

    // Each leader gets our lock only once. A lock is large, and a leader that has not answered is
    // more likely to be slow than to have missed it.
    if (this.#lock !== undefined && this.#lockSentForRound < this.#requestedRound) {
      this.#lockSentForRound = this.#requestedRound
      this.#voter.emit({
        kind: 'send',
        to: this.#findLeader(this.#requestedRound),
        message: this.#lock,
      })
    }
  }

  #enterRound(round: number, nowMs: number): void {
    if (round <= this.#round) {
      return
    }

    this.#round = round
    this.#requestedRound = Math.max(this.#requestedRound, round)
    this.#preparedId = undefined

    const isLeader = this.#findLeader(round) === this.#voter.self
    this.#role = isLeader
      ? { kind: 'awaitingLocks', untilMs: nowMs + LOCK_WAIT_MS }
      : { kind: 'following' }
  }

  /**
   * Offers a proposal, if there is one. Without a lock, we pick a candidate at random, so that
   * members who approve a proposal but never vote for it cannot block other proposals.
   */
  #makeOffer(): void {
    const candidates = this.#candidates()
    const proposal =
      this.#lock?.proposal ?? candidates[Math.floor(this.#voter.random() * candidates.length)]
    if (proposal === undefined) {
      return
    }

    this.#role = { kind: 'countingVotes', proposal, tally: new Tally() }

    // Members with an older lock need ours before they may prepare this proposal.
    if (this.#lock !== undefined) {
      this.#voter.emit({ kind: 'send', to: VALIDATORS, message: this.#lock })
    }

    this.#vote('offer', proposal.id)
  }

  /** Counts a vote for our own offer, and announces the certificate once there are enough. */
  #countVote(vote: Vote): void {
    if (this.#role.kind !== 'countingVotes') {
      return
    }

    const { tally, proposal } = this.#role
    if (vote.round !== this.#round || vote.proposal !== proposal.id) {
      return
    }

    // An offer is a certificate with a single vote, which must be the leader's own.
    if (vote.phase === 'offer' && vote.signer !== this.#voter.self) {
      return
    }

    const certificate = tally.add(vote, proposal, this.#voter.ledger.epoch)
    if (certificate !== undefined) {
      const to = vote.phase === 'commit' ? EVERYONE : VALIDATORS
      this.#voter.emit({ kind: 'send', to, message: certificate })
    }
  }

  #candidates(): readonly SignedProposal[] {
    return this.#statuses?.approvals.candidates(this.#voter.ledger) ?? []
  }

  #findLeader(round: number): string {
    const { validators } = this.#voter.ledger.epoch
    return round === 0
      ? EDGE
      : (validators[(this.#decisionNumber + round) % validators.length] as string)
  }

  #vote(phase: Phase, proposal: string): void {
    const ballot = { phase, number: this.#decisionNumber, round: this.#round, proposal }
    this.#voter.emit({ kind: 'vote', to: this.#findLeader(this.#round), ballot })
  }

  #save(): void {
    const record = {
      number: this.#decisionNumber,
      round: this.#round,
      voted: this.#preparedId,
      lock: this.#lock,
    }

    this.#voter.emit({ kind: 'saveRecord', record })
  }
}
