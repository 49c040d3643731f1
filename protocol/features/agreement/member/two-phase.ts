// The voting protocol for one decision, which the member machine (machine.ts) runs in each
// *validator*, that is, each member who votes. It follows HotStuff-2. The edge leads round 0, and
// if that fails, the validators lead further rounds in turn. A round goes like this:
//
// - The leader signs an offer of one proposal that a quorum's applications have approved.
// - The validators vote `prepare`. A quorum of those votes is a *lock*.
// - The validators vote `commit`. A quorum of those votes is the decision.
//
// All signatures go to the leader, including its own. It bundles those of each step into a
// *certificate*, which it broadcasts. Three rules make this safe:
//
// 1. A validator prepares at most one proposal per round, and never goes back to an earlier round.
// 2. It commits a proposal only if that is locked in its current round, and stores the lock first.
// 3. Once it holds a lock, it prepares only the proposal in its newest lock.
//
// Any two quorums share an honest validator, so once a quorum has committed, no later round can
// lock a different proposal.

import { NEVER } from '../../../core/base/units.ts'
import {
  type Certificate,
  EDGE,
  EDGE_ROUND,
  EVERYONE,
  type Message,
  NO_STATE,
  type Phase,
  type SignedProposal,
  type Status,
  VALIDATORS,
  type Vote,
} from '../types.ts'
import { Approvals, Tally } from '../vote-counts.ts'
import type { MemberContext, VotingRecord } from './types.ts'

/**
 * How long a new leader waits for slow validators to send their locks before it makes an offer. The
 * first one after the edge does not wait. It has the locks of a quorum, and if another lock makes
 * its round fail, the next leader waits.
 */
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
  readonly #context: MemberContext
  readonly #decisionNumber: number
  #round: number
  /** The round that we want to move to. machine.ts tells the others in our `status` messages. */
  #requestedRound: number
  #role: Role = { kind: 'following' }
  /** The id of the proposal that we have prepared in this round. */
  #preparedId: string | undefined
  #lock: Certificate | undefined
  /** The newest round to whose leader we have sent our lock. */
  #lockSentForRound = 0
  /** The leader's offer. It may be left over from an earlier round. */
  #offer: Certificate | undefined

  // When decisions through the edge stall, validators send each other `status` messages, which say
  // what proposals they approve and what round they request.
  readonly #approvals = new Approvals()
  readonly #requestedRoundByValidator = new Map<string, number>()

  /** Continues from the stored record, so that we never contradict an earlier vote. */
  constructor(context: MemberContext, { number, round, preparedId, lock }: VotingRecord) {
    this.#context = context
    this.#decisionNumber = number
    this.#round = round
    this.#requestedRound = round
    this.#preparedId = preparedId
    this.#lock = lock
  }

  get wakeAtMs(): number {
    return this.#role.kind === 'awaitingLocks' ? this.#role.untilMs : NEVER
  }

  get requestedRound(): number {
    return this.#requestedRound
  }

  /** True if a proposal is ready to be decided, whether or not this validator approves it. */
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

  /** Returns true if we hold a lock from this round or a later one. */
  hasLockSince(round: number): boolean {
    return this.#lock !== undefined && this.#lock.round >= round
  }

  /** A `commit` certificate ends the vote, so machine.ts handles that itself. */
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
    const isLockWaitOver = this.#role.kind === 'awaitingLocks' && nowMs >= this.#role.untilMs
    if (isLockWaitOver) {
      this.#role = { kind: 'choosingProposal' }
    }

    if (this.#role.kind === 'choosingProposal') {
      this.#makeOffer()
    }

    this.#voteToPrepare()
  }

  #voteToPrepare(): void {
    // Rule 1: we prepare only the offer of the current round, and only once.
    if (this.#offer?.round !== this.#round || this.#preparedId !== undefined) {
      return
    }

    // Rule 3: if we hold a lock, we prepare only its proposal, whatever our application has
    // answered.
    const { id } = this.#offer.proposal
    const lockedId = this.#lock?.proposal.id
    const mayPrepare = lockedId === undefined ? this.#context.approved.has(id) : lockedId === id
    if (!mayPrepare) {
      return
    }

    this.#preparedId = id
    this.#save()
    this.#sign('prepare', this.#offer.proposal)
  }

  /** Skips the rounds of absent leaders. Does nothing unless there is something to decide. */
  requestNextLeader(): void {
    if (!this.hasSomethingToDecide) {
      return
    }

    const { ledger, absent } = this.#context
    const rounds = ledger.epoch.validators.map((_, index) => this.#round + 1 + index)
    const next = rounds.find((round) => !absent.includes(this.#leadingValidator(round)))

    this.#raiseRequestedRound(next ?? this.#round + 1)
  }

  /** Resends our votes, in case the edge has restarted and lost them. */
  resendVotes(): void {
    if (this.#round !== EDGE_ROUND) {
      return
    }

    // After a reload we know only the proposal's id, until the edge has repeated its offer.
    const offered = this.#offer?.proposal
    if (offered !== undefined && offered.id === this.#preparedId) {
      this.#sign('prepare', offered)
    }

    if (this.#lock !== undefined) {
      this.#sign('commit', this.#lock.proposal)
    }
  }

  #receiveOffer(offer: Certificate, nowMs: number): void {
    const { round, votes } = offer
    const isFromLeader = votes[0]?.signer === this.#leaderSignerId(round)

    // A leader cannot pull us into a round that we have not asked for.
    const isAcceptableRound = round >= this.#round && round <= this.#requestedRound
    if (!isFromLeader || !isAcceptableRound) {
      return
    }

    this.#enterRound(round, nowMs)

    const isFirstOfferOfRound = this.#offer?.round !== round
    if (isFirstOfferOfRound) {
      this.#offer = offer
    }
  }

  #receiveLock(lock: Certificate, nowMs: number): void {
    if (this.hasLockSince(lock.round)) {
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
    this.#sign('commit', lock.proposal)
  }

  /**
   * Requests a later round once more than a third of the validators have requested it, because at
   * least one of them must be honest. Enters that round once a quorum has requested it.
   */
  #receiveStatus(from: string, { round, approved }: Status, nowMs: number): void {
    const { validators, quorum } = this.#context.ledger.epoch
    this.#approvals.set(from, approved)
    this.#requestedRoundByValidator.set(from, round)

    if (round <= this.#round) {
      return
    }

    const latestFirst = [...this.#requestedRoundByValidator.values()].sort((a, b) => b - a)
    const latestRoundRequestedBy = (count: number) => latestFirst[count - 1] ?? EDGE_ROUND

    const hostileMax = validators.length - quorum
    const requestedByOverAThird = latestRoundRequestedBy(hostileMax + 1)
    const requestedByQuorum = latestRoundRequestedBy(quorum)

    if (requestedByOverAThird > this.#requestedRound) {
      this.#raiseRequestedRound(requestedByOverAThird)
    }

    this.#enterRound(requestedByQuorum, nowMs)
  }

  /** Raises the round that we want to move to, and sends our lock to that round's leader. */
  #raiseRequestedRound(round: number): void {
    this.#requestedRound = Math.max(this.#requestedRound, round)

    // Each leader gets our lock only once. A lock is large, and a leader that has not answered is
    // more likely to be slow than to have missed it.
    if (this.#lock !== undefined && this.#lockSentForRound < this.#requestedRound) {
      this.#lockSentForRound = this.#requestedRound
      this.#context.emit({
        kind: 'send',
        to: this.#leaderAddress(this.#requestedRound),
        message: this.#lock,
      })
    }
  }

  #enterRound(round: number, nowMs: number): void {
    if (round <= this.#round) {
      return
    }

    const lockWaitMs = this.#round === EDGE_ROUND ? 0 : LOCK_WAIT_MS
    this.#round = round
    this.#requestedRound = Math.max(this.#requestedRound, round)
    this.#preparedId = undefined

    const isLeader = this.#leaderAddress(round) === this.#context.self
    this.#role = isLeader
      ? { kind: 'awaitingLocks', untilMs: nowMs + lockWaitMs }
      : { kind: 'following' }
  }

  /**
   * Offers a proposal, if there is one. Without a lock, we pick a candidate at random, so that
   * validators who approve a proposal but never vote for it cannot block other proposals.
   */
  #makeOffer(): void {
    const candidates = this.#candidates()
    const proposal =
      this.#lock?.proposal ?? candidates[Math.floor(this.#context.random() * candidates.length)]
    if (proposal === undefined) {
      return
    }

    this.#role = { kind: 'countingVotes', proposal, tally: new Tally() }

    // Validators with an older lock need ours before they may prepare this proposal.
    if (this.#lock !== undefined) {
      this.#context.emit({ kind: 'send', to: VALIDATORS, message: this.#lock })
    }

    // Our signature comes back to `#countVote`, which broadcasts it as the offer.
    this.#sign('offer', proposal)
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
    if (vote.phase === 'offer' && vote.signer !== this.#context.self) {
      return
    }

    const certificate = tally.add(vote, proposal, this.#context.ledger.epoch)
    if (certificate !== undefined) {
      // The members who do not vote need only the decision.
      const to = vote.phase === 'commit' ? EVERYONE : VALIDATORS
      this.#context.emit({ kind: 'send', to, message: certificate })
    }
  }

  /** Returns the open proposals that a quorum has approved. */
  #candidates(): readonly SignedProposal[] {
    return this.#approvals.candidates(this.#context.ledger)
  }

  #leadingValidator(round: number): string {
    const { validators } = this.#context.ledger.epoch
    return validators[(this.#decisionNumber + round) % validators.length] as string
  }

  #leaderSignerId(round: number): string {
    return round === EDGE_ROUND ? this.#context.ledger.edgeId : this.#leadingValidator(round)
  }

  /** A validator is addressed by the id with which it signs, but the edge has a fixed address. */
  #leaderAddress(round: number): string {
    return round === EDGE_ROUND ? EDGE : this.#leadingValidator(round)
  }

  /** Signs one step of the current round, and sends it to the leader, even if that is us. */
  #sign(phase: Phase, proposal: SignedProposal): void {
    const state = phase === 'offer' ? NO_STATE : this.#context.history.digestAfter(proposal)
    const step = { phase, number: this.#decisionNumber, round: this.#round }
    const ballot = { ...step, state, proposal: proposal.id }

    this.#context.emit({ kind: 'vote', to: this.#leaderAddress(this.#round), ballot })
  }

  #save(): void {
    const record = {
      number: this.#decisionNumber,
      round: this.#round,
      preparedId: this.#preparedId,
      lock: this.#lock,
    }

    this.#context.emit({ kind: 'saveRecord', record })
  }
}
