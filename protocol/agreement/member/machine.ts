// The state machine of a peer in an agreement, which is a numbered log of decisions. Every peer
// follows the decisions, and the validators among them also vote. A peer communicates through the
// edge, and falls back on direct links to the validators when decisions stall. The voting rules are
// in two-phase.ts, catch-up.ts fetches missed decisions, and edge-watch.ts checks the edge.
//
// When a signed proposal arrives, a member sends its application's `answer` to the proposer. It
// also sends its `status`, which lists all that it approves, to whoever may lead the next round.
// That leader offers one approved proposal to be voted on. The `ledger` holds the open proposals,
// and the current members (its `epoch`).
//
// Refusals are not binding, because a malicious member can refuse and then vote, and a later list
// of members can approve. A proposer that has collected enough refusals therefore proposes to
// withdraw its proposal, which counts as rejected only once that is decided.

import type { Machine, Random } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { type Ledger, withdrawalKey } from '../ledger.ts'
import { LEADER_TIMEOUT_MAX_MS, LEADER_TIMEOUT_MS } from '../limits.ts'
import { type Certificate, EDGE, type Message, type SignedProposal, VALIDATORS } from '../types.ts'
import { CatchUp } from './catch-up.ts'
import { EdgeWatch } from './edge-watch.ts'
import { TwoPhase } from './two-phase.ts'
import type { MemberEffect, MemberInput, Send, Voter, VotingRecord } from './types.ts'

/**
 * Extra time that the edge gets to make its offer when the approvals that complete a quorum arrive
 * late.
 */
const EDGE_GRACE_MS = 1_000
/** Each timeout without progress makes the next one this many times longer. */
const TIMEOUT_GROWTH = 1.25

/** What a tab starts with when it becomes responsible for voting. */
interface VotingRole {
  /** The persisted voting state. */
  readonly record: VotingRecord
  /** The name under which this device holds the member's vote, or last held it. */
  readonly device: string
}

export class MemberMachine implements Machine<MemberInput, MemberEffect>, Voter {
  readonly self: string
  readonly ledger: Ledger
  readonly random: Random
  /** The ids of the open proposals that our application has approved. */
  readonly approved = new Set<string>()
  /**
   * All decisions, ordered by number. If this peer started from a checkpoint, decisions before the
   * end of that checkpoint may be missing.
   */
  readonly decisions: Certificate[] = []
  readonly #effects: MemberEffect[] = []
  /** Undefined while another tab of this peer is responsible for voting. */
  #votingRole: VotingRole | undefined
  /** The vote on the current decision. Undefined if this tab takes no part in it. */
  #voting: TwoPhase | undefined
  /** The members' answers to each of our proposals, and our own answer to each open proposal. */
  readonly #receivedAnswers = new WeakMap<SignedProposal, Map<string, boolean>>()
  readonly #ownAnswers = new WeakMap<SignedProposal, boolean>()
  readonly #edgeWatch: EdgeWatch
  readonly #catchUp: CatchUp
  #isEdgeConnected = false
  /**
   * True after the first timeout for the current decision. From then on, members exchange their
   * status directly.
   */
  #isStalled = false
  /** How many timeouts the current decision has had. */
  #timeoutCount = 0
  #timeoutAtMs = NEVER

  constructor(self: string, ledger: Ledger, random: Random) {
    this.self = self
    this.ledger = ledger
    this.random = random

    const send: Send = (to, message) => this.#send(to, message)
    this.#edgeWatch = new EdgeWatch(this, send)
    this.#catchUp = new CatchUp(ledger, this.decisions, send)
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(
      this.#timeoutAtMs,
      this.#edgeWatch.wakeAtMs,
      this.#catchUp.wakeAtMs,
      this.#voting?.wakeAtMs ?? NEVER,
    )

    return atMs === NEVER ? undefined : atMs
  }

  /**
   * Returns the members who approved one of our proposals, who refused it, and who have not
   * answered.
   */
  countAnswers(proposal: SignedProposal): Record<'yes' | 'no' | 'missing', string[]> {
    const answers = this.#receivedAnswers.get(proposal)
    const validatorsWith = (answer: boolean | undefined) =>
      this.ledger.epoch.validators.filter((peer) => answers?.get(peer) === answer)

    return {
      yes: validatorsWith(true),
      no: validatorsWith(false),
      missing: validatorsWith(undefined),
    }
  }

  emit(effect: MemberEffect): void {
    this.#effects.push(effect)
  }

  receive(input: MemberInput, nowMs: number): readonly MemberEffect[] {
    this.#handle(input, nowMs)
    this.#voting?.advance(nowMs)
    this.#catchUp.askNextPeer(nowMs)

    return this.#effects.splice(0)
  }

  #handle(input: MemberInput, nowMs: number): void {
    switch (input.kind) {
      case 'message':
        return this.#receiveMessage(input.from, input.message, nowMs)

      case 'propose':
        return this.#propose(input.proposal, nowMs)

      case 'approved':
      case 'refused':
        return this.#recordOwnAnswer(input.proposal, input.kind, nowMs)

      case 'startVoting':
        this.#votingRole = { record: input.record, device: input.device }
        this.#beginDecision(nowMs)
        return this.#catchUp.syncWithEdge()

      case 'edgeChanged':
        this.#isEdgeConnected = input.isConnected
        this.#catchUp.forgetUploads()

        if (input.isConnected) {
          this.#catchUp.syncWithEdge()
        }
        return

      case 'wake':
        if (nowMs >= this.#edgeWatch.wakeAtMs) {
          this.#gossip()
        }

        if (nowMs >= this.#timeoutAtMs) {
          this.#handleTimeout(nowMs)
        }
    }
  }

  // ---- proposals and answers --------------------------------------------------------------------

  #propose(proposal: SignedProposal, nowMs: number): void {
    const objection = this.ledger.objection(proposal)
    if (objection !== undefined) {
      return this.emit({ kind: 'proposalLost', proposal, objection })
    }

    this.#send(EDGE, { kind: 'proposal', proposal })
    if (this.#isStalled) {
      this.#shareProposal(proposal)
    }

    this.#addProposal(proposal, nowMs)
  }

  #receiveProposal(from: string, proposal: SignedProposal, nowMs: number): void {
    // Proposals normally reach us through the edge. One that comes directly shows a stall.
    if (from === proposal.proposer && this.ledger.epoch.isValidator(from)) {
      this.#markStalled()
    }

    this.#addProposal(proposal, nowMs)
  }

  #addProposal(proposal: SignedProposal, nowMs: number): void {
    const { isAdded, evicted } = this.ledger.add(proposal)
    if (evicted !== undefined) {
      this.approved.delete(evicted.id)
    }

    if (!isAdded) {
      return
    }

    if (this.#voting !== undefined) {
      this.emit({ kind: 'requestApproval', proposal })
    }

    if (proposal.proposer === this.self) {
      this.#expectProgress(nowMs)
    }
  }

  /** Handles the application's answer to a proposal. */
  #recordOwnAnswer(id: string, answer: 'approved' | 'refused', nowMs: number): void {
    const proposal = this.ledger.open.get(id)
    if (proposal === undefined) {
      return
    }

    const isApproved = answer === 'approved'
    this.#ownAnswers.set(proposal, isApproved)
    this.#sendAnswer(proposal)
    this.#expectProgress(nowMs)

    if (!isApproved) {
      return this.emit({ kind: 'saveRefusal', proposal })
    }

    this.approved.add(id)
    this.#sendStatus(EDGE)
    if (this.#isStalled) {
      this.#sendStatus(VALIDATORS)
    }
  }

  #sendAnswer(proposal: SignedProposal): void {
    const isApproved = this.#ownAnswers.get(proposal)
    if (isApproved === undefined || this.#voting === undefined) {
      return
    }

    this.#send(proposal.proposer, { kind: 'answer', proposal: proposal.id, isApproved })
  }

  /** Records a validator's answer to our proposal, and withdraws the proposal if it cannot win. */
  #receiveAnswer(from: string, id: string, isApproved: boolean): void {
    const { open, epoch } = this.ledger
    const proposal = open.get(id)
    if (proposal?.proposer !== this.self || !epoch.isValidator(from)) {
      return
    }

    const answers = this.#receivedAnswers.get(proposal) ?? new Map<string, boolean>()
    answers.set(from, isApproved)
    this.#receivedAnswers.set(proposal, answers)

    if (isApproved) {
      return
    }

    const possibleVotes = epoch.validators.length - this.countAnswers(proposal).no.length
    const isWithdrawing = this.#ownProposals().some(({ key }) => key === withdrawalKey(proposal))
    if (possibleVotes < epoch.quorum && !isWithdrawing) {
      this.emit({ kind: 'withdraw', proposal })
    }
  }

  #shareProposal(proposal: SignedProposal): void {
    this.#send(VALIDATORS, { kind: 'proposal', proposal })
  }

  #ownProposals(): readonly SignedProposal[] {
    return [...this.ledger.open.values()].filter(({ proposer }) => proposer === this.self)
  }

  // ---- voting and deciding ----------------------------------------------------------------------

  #receiveMessage(from: string, message: Message, nowMs: number): void {
    const { ledger } = this
    if (message.kind === 'head' && from === EDGE) {
      return this.#receiveHead(message.number, nowMs)
    }

    if (message.kind === 'answer') {
      return this.#receiveAnswer(from, message.proposal, message.isApproved)
    }

    if (message.kind === 'proposal') {
      return this.#receiveProposal(from, message.proposal, nowMs)
    }

    const isOffer = message.kind === 'certificate' && message.phase === 'offer'
    if (isOffer && message.votes[0]?.signer === ledger.edge) {
      this.#edgeWatch.compareOffer(from, message)
    }

    const isDecision = message.kind === 'certificate' && message.phase === 'commit'
    if (isDecision && from === EDGE) {
      this.#catchUp.followCheckpoint(message.number)
    }

    if (message.number !== ledger.number) {
      return this.#catchUp.receiveForOtherDecision(from, message, nowMs)
    }

    if (isDecision) {
      return this.#decide(from, message, nowMs)
    }

    // An offer contains its proposal, which we may have missed.
    if (isOffer) {
      this.#addProposal(message.proposal, nowMs)
    }

    // A status has no signature, so we check here that it comes from a validator.
    if (message.kind !== 'status' || ledger.epoch.isValidator(from)) {
      this.#dispatchToVoting(from, message, nowMs)
    }
  }

  /** Passes a message to the voting protocol, and adjusts our timeout to the progress it brings. */
  #dispatchToVoting(from: string, message: Message, nowMs: number): void {
    const voting = this.#voting
    if (voting === undefined) {
      return
    }

    const before = voting.progress
    voting.receive(from, message, nowMs)
    const after = voting.progress

    // Enough validators want a new leader that we have joined them, so we tell the others.
    if (after.requestedRound > before.requestedRound) {
      this.#isStalled = true
      this.#sendStatus(VALIDATORS)
    }

    // A new round restarts the timeout, which is a little longer in later rounds. A new lock (a
    // quorum of `prepare` votes) restarts it too, because a slow device may have spent its whole
    // timeout verifying those votes.
    if (after.round > before.round || after.lock !== before.lock) {
      const stretch = 1 + Math.log2(Math.max(1, after.round))
      this.#timeoutAtMs = nowMs + LEADER_TIMEOUT_MS * stretch
    }

    const hasBecomeDecidable = !before.hasSomethingToDecide && after.hasSomethingToDecide
    if (!hasBecomeDecidable) {
      return
    }

    // There is now something to decide. If a status caused that, the approvals that we received
    // over direct links have only just reached a quorum, so the edge gets a moment to make its
    // offer.
    if (message.kind === 'status' && before.round === 0) {
      this.#expectProgress(nowMs, EDGE_GRACE_MS)
    } else {
      this.#expectProgress(nowMs)
    }
  }

  /** Applies the certificate that makes the current decision final, and moves on to the next. */
  #decide(from: string, certificate: Certificate, nowMs: number): void {
    const { ledger } = this
    this.#edgeWatch.finishDecision(certificate)

    const forbidden = ledger.append(certificate.proposal)
    this.decisions.push(certificate)
    this.#catchUp.forgetPeersNotAhead()

    this.emit({ kind: 'decided', certificate })
    this.approved.delete(certificate.proposal.id)

    for (const proposal of forbidden) {
      this.approved.delete(proposal.id)
      this.emit({ kind: 'proposalLost', proposal, objection: ledger.objection(proposal) })
    }

    this.#beginDecision(nowMs)

    // If a peer sent the decision, the edge may not have it yet. Otherwise the edge has just reset
    // its count of approvals, and needs ours again.
    if (from !== EDGE) {
      this.#catchUp.syncWithEdge()
    } else if (this.approved.size > 0) {
      this.#sendStatus(EDGE)
    }

    this.#edgeWatch.planGossip(nowMs)
  }

  /**
   * Starts voting on the current decision, unless this peer has already voted on a later one or
   * another device holds its vote.
   */
  #beginDecision(nowMs: number): void {
    const { number, open } = this.ledger
    const wasVoting = this.#voting !== undefined
    const role = this.#votingRole
    this.#voting = undefined

    const mayVote =
      role !== undefined &&
      role.record.number <= number &&
      this.ledger.votingDevice(this.self) === role.device

    if (mayVote) {
      const record = role.record.number === number ? role.record : { number, round: 0 }
      this.#voting = new TwoPhase(this, record)

      // Proposals that arrived while we were not voting have not been put to the application.
      if (!wasVoting) {
        for (const proposal of open.values()) {
          this.emit({ kind: 'requestApproval', proposal })
        }
      }
    }

    this.#isStalled = false
    this.#timeoutCount = 0
    this.#timeoutAtMs = NEVER

    if (this.#expectsDecision()) {
      this.#expectProgress(nowMs)
    }
  }

  /**
   * Sends our status. A peer or tab that does not vote has no status, so it requests any later
   * decisions instead.
   */
  #sendStatus(to: string): void {
    if (this.#voting === undefined) {
      if (to !== EDGE) {
        this.#catchUp.requestFrom(to)
      }
      return
    }

    this.#send(to, {
      kind: 'status',
      number: this.ledger.number,
      round: this.#voting.requestedRound,
      approved: [...this.approved],
    })
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  /** Sets the timeout to fire within `withinMs`, unless it is due sooner already. */
  #expectProgress(nowMs: number, withinMs = LEADER_TIMEOUT_MS): void {
    // While the edge is disconnected, validators switch to direct links immediately.
    const skipsEdge = !this.#isEdgeConnected && !this.#isStalled
    this.#timeoutAtMs = Math.min(this.#timeoutAtMs, nowMs + (skipsEdge ? 0 : withinMs))
  }

  /** Returns true if we expect a decision, so that its absence should cause a timeout. */
  #expectsDecision(): boolean {
    const hasAnswered = [...this.ledger.open.values()].some((proposal) =>
      this.#ownAnswers.has(proposal),
    )
    return (
      hasAnswered || this.#voting?.hasSomethingToDecide === true || this.#ownProposals().length > 0
    )
  }

  /**
   * The vote has made no progress. We ask for a new leader, and repeat over direct links whatever
   * the others may have missed.
   */
  #handleTimeout(nowMs: number): void {
    this.#timeoutAtMs = NEVER

    if (!this.#expectsDecision()) {
      return
    }

    const waitMs = LEADER_TIMEOUT_MS * TIMEOUT_GROWTH ** this.#timeoutCount
    this.#timeoutAtMs = nowMs + Math.min(waitMs, LEADER_TIMEOUT_MAX_MS)
    this.#timeoutCount++
    this.#voting?.requestNextLeader()

    for (const proposal of this.ledger.open.values()) {
      this.#sendAnswer(proposal)
    }

    this.#edgeWatch.shareOffer()
    this.#isStalled = true

    // Proposals are large and rarely lost, so we resend them only on timeouts 1, 2, 4, 8 and so on.
    const isResendDue = Number.isInteger(Math.log2(this.#timeoutCount))
    if (isResendDue) {
      for (const proposal of this.#ownProposals()) {
        this.#shareProposal(proposal)
      }
    }

    this.#sendStatus(VALIDATORS)
  }

  /**
   * Called when a proposer sends us its proposal directly, which it does only after failing to get
   * a decision through the edge.
   */
  #markStalled(): void {
    if (!this.#isStalled && this.approved.size > 0) {
      this.#sendStatus(VALIDATORS)
    }

    this.#isStalled = true
  }

  // ---- the edge ---------------------------------------------------------------------------------

  /** Handles the edge's report of the decision that it is working on. */
  #receiveHead(number: number, nowMs: number): void {
    if (number > this.ledger.number) {
      return this.#catchUp.syncWithEdge()
    }

    if (number < this.ledger.number) {
      return this.#catchUp.uploadToEdge(number)
    }

    // The edge is on the same decision as we are. It may have restarted or missed messages, so we
    // send our proposals, approvals and votes again.
    for (const proposal of this.#ownProposals()) {
      this.#send(EDGE, { kind: 'proposal', proposal })
    }

    if (this.approved.size > 0) {
      this.#sendStatus(EDGE)
    }

    this.#voting?.resendVotes()
    this.#edgeWatch.planGossip(nowMs)
  }

  /**
   * Sends our decision number to a few members, in case the edge is hiding decisions from us or
   * from them.
   */
  #gossip(): void {
    for (const peer of this.#edgeWatch.beginGossip()) {
      this.#sendStatus(peer)
    }

    if (this.#timeoutCount > 0) {
      this.#edgeWatch.shareOffer()
    }
  }

  #send(to: string, message: Message): void {
    if (to !== EDGE || this.#isEdgeConnected) {
      this.emit({ kind: 'send', to, message })
    }
  }
}
