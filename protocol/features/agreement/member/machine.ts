// The state machine of a peer in an agreement, which is a numbered log of decisions. Every peer
// follows the decisions, and the *validators* among them also vote. The `ledger` holds the open
// proposals, and the current members (its `epoch`).
//
// When a proposal arrives, a validator sends its application's `answer` to the proposer. It also
// sends its `status`, which lists all that it approves, to whoever may lead the next round. That
// leader signs an *offer* of one approved proposal, on which the validators vote twice
// (two-phase.ts). A *certificate* holds the signatures of one of those steps, and the last one
// makes the decision final.
//
// The edge leads the first round. If that stalls, the validators continue over direct links. They
// do so at once if the edge is disconnected, or is behind them.
// catch-up.ts fetches missed decisions, and edge-watch.ts checks that the edge is honest.

import type { Machine, Random } from '../../../core/base/machine-interface.ts'
import { NEVER } from '../../../core/base/units.ts'
import type { Epoch } from '../epoch.ts'
import { History, type HistoryLimits } from '../history.ts'
import { withdrawalKey } from '../keys.ts'
import type { Ledger, Objection } from '../ledger.ts'
import { LEADER_TIMEOUT_MS } from '../limits.ts'
import {
  type Certificate,
  EDGE,
  EDGE_ROUND,
  type Message,
  type SignedProposal,
  type SnapshotPage,
  STORAGE,
  VALIDATORS,
} from '../types.ts'
import { type AnswerCounts, Answers } from './answers.ts'
import { CatchUp } from './catch-up.ts'
import { EdgeWatch } from './edge-watch.ts'
import { ProgressTimer } from './progress-timer.ts'
import { type Progress, TwoPhase } from './two-phase.ts'
import type { MemberContext, MemberEffect, MemberInput, Send, VotingRecord } from './types.ts'

/**
 * Extra time that the edge gets to make its offer when the approvals that complete a quorum arrive
 * late.
 */
const EDGE_GRACE_MS = 1_000

/** An edge is `behind` if it lacks some of our decisions, or is too full to store the next. */
type EdgeState = 'disconnected' | 'behind' | 'current'

/** What a tab starts with when it becomes responsible for voting. */
interface VotingTab {
  /** How this device had voted before the tab took over. */
  readonly record: VotingRecord
  /** This device's name. The tab votes only while the ledger names that device. */
  readonly device: string
}

export class MemberMachine implements Machine<MemberInput, MemberEffect>, MemberContext {
  readonly self: string
  readonly ledger: Ledger
  readonly random: Random
  /** The ids of the open proposals that our application has approved. */
  readonly approved = new Set<string>()
  absent: readonly string[] = []
  readonly history: History
  /** The decisions that changed the members, in order. Every proof needs those before it. */
  readonly memberChanges: Certificate[] = []
  readonly #effects: MemberEffect[] = []
  /** Undefined while another tab of this peer is responsible for voting. */
  #votingTab: VotingTab | undefined
  /** The rounds of voting on the current decision. Undefined if this tab only follows it. */
  #voting: TwoPhase | undefined
  readonly #answers: Answers
  readonly #edgeWatch: EdgeWatch
  readonly #catchUp: CatchUp
  #edge: EdgeState = 'disconnected'
  /**
   * Where our proposals and status go. Each decision starts with the edge alone. Once we or other
   * validators have given up waiting for it, they also go directly to the validators.
   */
  #route: 'edge' | 'direct' = 'edge'
  #timer = new ProgressTimer()

  constructor(self: string, ledger: Ledger, random: Random, limits?: HistoryLimits) {
    this.self = self
    this.ledger = ledger
    this.random = random
    this.history = new History(ledger, limits)
    this.#answers = new Answers(ledger)

    const send: Send = (to, message) => this.#send(to, message)
    this.#edgeWatch = new EdgeWatch(this, send)
    this.#catchUp = new CatchUp(this.history, send)
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(
      this.#timer.dueAtMs,
      this.#edgeWatch.wakeAtMs,
      this.#catchUp.wakeAtMs,
      this.#voting?.wakeAtMs ?? NEVER,
    )

    return atMs === NEVER ? undefined : atMs
  }

  /** Returns how the validators have answered one of our proposals. */
  countAnswers(proposal: SignedProposal): AnswerCounts {
    return this.#answers.count(proposal)
  }

  /**
   * Returns true for a lock that we would ignore, which the host need not verify. A new leader gets
   * one from every validator, and verifying them all can take a slow device longer than its round.
   */
  isRedundant({ phase, round }: Pick<Certificate, 'phase' | 'round'>): boolean {
    return phase === 'prepare' && this.#voting?.hasLockSince(round) === true
  }

  /** Returns the members against whom the host must verify a page of a snapshot, if we want it. */
  findPageEpoch(from: string, number: number): Epoch | undefined {
    return this.#catchUp.snapshots.findEpoch(from, number)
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

      case 'forgedSnapshot':
        this.#catchUp.snapshots.cancel(input.from)
        return this.#refuseState(input.from, nowMs)

      case 'restore':
        return this.#restore(input.decisions, nowMs)

      case 'propose':
        return this.#propose(input.proposal, nowMs)

      case 'approved':
      case 'refused':
        return this.#recordOwnAnswer(input.proposalId, input.kind, nowMs)

      case 'startVoting':
        this.#votingTab = { record: input.record, device: input.device }
        this.#beginDecision(nowMs)
        return this.#catchUp.syncWithEdge()

      case 'edgeChanged':
        this.#setEdge(input.isConnected ? 'current' : 'disconnected', nowMs)
        this.#catchUp.forgetEdgePages()
        return this.#catchUp.syncWithEdge()

      case 'presenceChanged':
        return this.#updatePresence(input.absent, nowMs)

      case 'wake':
        this.#catchUp.checkEdgeIfDue(nowMs)

        if (nowMs >= this.#edgeWatch.wakeAtMs) {
          this.#gossip()
        }

        if (nowMs >= this.#timer.dueAtMs) {
          this.#handleTimeout(nowMs)
        }
    }
  }

  // ---- proposals and answers --------------------------------------------------------------------

  #propose(proposal: SignedProposal, nowMs: number): void {
    const objection = this.ledger.findObjection(proposal)
    if (objection !== undefined) {
      return this.emit({ kind: 'proposalLost', proposal, objection })
    }

    // An edge that is behind gets our proposals once it has caught up.
    if (this.#edge === 'current') {
      this.#send(EDGE, { kind: 'proposal', proposal })
    }

    if (this.#route === 'direct') {
      this.#shareProposal(proposal)
    }

    this.#addProposal(proposal, nowMs)
  }

  #receiveProposal(from: string, proposal: SignedProposal, nowMs: number): void {
    // A proposer sends its proposal directly only after failing to get a decision through the edge.
    const isSentDirectly = from === proposal.proposer && this.ledger.epoch.isValidator(from)
    if (isSentDirectly && this.#route === 'edge') {
      this.#route = 'direct'

      if (this.approved.size > 0) {
        this.#announceProgress(VALIDATORS)
      }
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
      this.#armTimeout(nowMs)
    }
  }

  /** Handles the application's answer to a proposal. */
  #recordOwnAnswer(id: string, answer: 'approved' | 'refused', nowMs: number): void {
    const proposal = this.ledger.open.get(id)
    if (proposal === undefined) {
      return
    }

    const isApproved = answer === 'approved'
    this.#answers.recordOwn(proposal, isApproved)
    this.#sendAnswer(proposal)
    this.#armTimeout(nowMs)

    if (!isApproved) {
      return this.emit({ kind: 'saveRefusal', proposal })
    }

    this.approved.add(id)
    this.#sendStatus(EDGE)
    if (this.#route === 'direct') {
      this.#announceProgress(VALIDATORS)
    }
  }

  #sendAnswer(proposal: SignedProposal): void {
    const isApproved = this.#answers.findOwn(proposal)
    if (isApproved === undefined || this.#voting === undefined) {
      return
    }

    this.#send(proposal.proposer, { kind: 'answer', proposalId: proposal.id, isApproved })
  }

  /**
   * Records a validator's answer to our proposal. Refusals are not binding, because a malicious
   * member can refuse and then vote, and a later list of members can approve. If the proposal
   * cannot win, we therefore propose to withdraw it. It is rejected only once that is decided.
   */
  #receiveAnswer(from: string, id: string, isApproved: boolean): void {
    const { open, epoch } = this.ledger
    const proposal = open.get(id)
    if (proposal?.proposer !== this.self || !epoch.isValidator(from)) {
      return
    }

    this.#answers.recordReceived(proposal, from, isApproved)

    if (isApproved) {
      return
    }

    const isWithdrawing = this.#ownProposals().some(({ key }) => key === withdrawalKey(proposal))
    if (!this.#answers.canWin(proposal) && !isWithdrawing) {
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
    if (message.kind === 'answer') {
      return this.#receiveAnswer(from, message.proposalId, message.isApproved)
    }

    if (message.kind === 'proposal') {
      return this.#receiveProposal(from, message.proposal, nowMs)
    }

    if (message.kind === 'certificate') {
      return this.#receiveCertificate(from, message, nowMs)
    }

    if (message.kind === 'snapshot') {
      return this.#receiveSnapshot(from, message, nowMs)
    }

    if (message.kind === 'unpaid') {
      return from === EDGE ? this.#receiveUnpaid(nowMs) : undefined
    }

    if (message.kind === 'sync' && from === EDGE) {
      return this.#catchUp.uploadToEdge(message, this.#isUploader, nowMs)
    }

    if (message.kind === 'head' && from === EDGE) {
      return this.#compareWithEdge(message, nowMs)
    }

    if (message.number !== this.ledger.nextNumber) {
      return this.#catchUp.receiveForOtherDecision(from, message, nowMs)
    }

    // A status has no signature, so we check here that it comes from a validator.
    const isValidatorStatus = message.kind === 'status' && this.ledger.epoch.isValidator(from)
    if (message.kind === 'vote' || isValidatorStatus) {
      this.#dispatchToVoting(from, message, nowMs)
    }
  }

  #receiveCertificate(from: string, certificate: Certificate, nowMs: number): void {
    const { phase, number, votes } = certificate

    const isOfferByEdge = phase === 'offer' && votes[0]?.signer === this.ledger.edgeId
    if (isOfferByEdge) {
      this.#edgeWatch.compareOffer(from, certificate)
    }

    if (number !== this.ledger.nextNumber) {
      return
    }

    if (phase === 'commit') {
      return this.#decide(from, certificate, nowMs)
    }

    // An offer contains its proposal, which we may have missed.
    if (phase === 'offer') {
      this.#addProposal(certificate.proposal, nowMs)
    }

    this.#dispatchToVoting(from, certificate, nowMs)
  }

  /** Passes a message to two-phase.ts, and reacts to the progress that it brings. */
  #dispatchToVoting(from: string, message: Message, nowMs: number): void {
    const voting = this.#voting
    if (voting === undefined) {
      return
    }

    const before = voting.progress
    voting.receive(from, message, nowMs)
    if (voting.requestedRound === EDGE_ROUND && this.#edge !== 'current') {
      voting.requestNextLeader()
    }

    // If we now want a new leader, because the edge cannot lead or enough validators want one too,
    // we tell the others.
    const after = voting.progress
    if (after.requestedRound > before.requestedRound) {
      this.#route = 'direct'
      this.#announceProgress(VALIDATORS)
    }

    this.#adjustTimeout(before, after, message, nowMs)
  }

  #adjustTimeout(before: Progress, after: Progress, cause: Message, nowMs: number): void {
    // A new round is progress. So is a new lock (a quorum of `prepare` votes), because a slow
    // device may have spent its whole timeout verifying those votes.
    if (after.round > before.round || after.lock !== before.lock) {
      this.#timer.restart(after.round, nowMs)
    }

    const hasBecomeDecidable = !before.hasSomethingToDecide && after.hasSomethingToDecide
    if (!hasBecomeDecidable) {
      return
    }

    // If a status has only just completed a quorum of approvals, the edge gets a moment to make its
    // offer.
    const isLateQuorum = cause.kind === 'status' && after.requestedRound === EDGE_ROUND
    if (isLateQuorum) {
      this.#armTimeout(nowMs, EDGE_GRACE_MS)
    } else {
      this.#armTimeout(nowMs)
    }
  }

  /** Handles the certificate that makes the current decision final. */
  #decide(from: string, certificate: Certificate, nowMs: number): void {
    if (certificate.state !== this.history.digestAfter(certificate.proposal)) {
      return this.#refuseState(from, nowMs)
    }

    this.#applyDecisions(from, [certificate], nowMs)
  }

  #receiveSnapshot(from: string, page: SnapshotPage, nowMs: number): void {
    const outcome = this.#catchUp.receivePage(from, page)
    if (outcome.kind === 'refused') {
      return this.#refuseState(from, nowMs)
    }

    if (outcome.kind !== 'complete') {
      return
    }

    // Skipping hides decisions from the application. A validator must not force that on us while
    // we are so close behind that the edge can supply them all.
    const { number } = outcome.decisions.at(-1) as Certificate
    const isCloseBehind = number - this.ledger.lastNumber <= this.history.limits.recentDecisions
    if (from !== EDGE && isCloseBehind && this.#edge === 'current') {
      return this.#catchUp.syncWithEdge()
    }

    this.#applyDecisions(from, outcome.decisions, nowMs)
  }

  /** We verified these decisions before we stored them, but storage can lose some. */
  #restore(decisions: readonly Certificate[], nowMs: number): void {
    if (this.history.checkState(decisions) === undefined) {
      return this.#refuseState(STORAGE, nowMs)
    }

    this.#applyDecisions(STORAGE, decisions, nowMs)
  }

  /** Reports the sender, and turns to other members for the state. */
  #refuseState(from: string, nowMs: number): void {
    this.emit({ kind: 'stateRefused', from })
    this.#edgeWatch.planGossip(nowMs)
  }

  /**
   * Applies the next decision, or all that bring us up to date, and moves on to the one after them.
   */
  #applyDecisions(from: string, decisions: readonly Certificate[], nowMs: number): void {
    const { ledger } = this
    const numberBefore = ledger.lastNumber
    if (from === EDGE && this.#edge === 'behind') {
      this.#edge = 'current'
    }

    this.#edgeWatch.finishDecision(decisions[0] as Certificate)

    const pruned = decisions.flatMap((certificate) => this.history.append(certificate))
    this.emit({ kind: 'saveDecisions', added: from === STORAGE ? [] : decisions, pruned })
    this.#catchUp.forgetPeersNotAhead()

    for (const certificate of decisions) {
      if (certificate.proposal.key === 'members') {
        this.memberChanges.push(certificate)
      }

      this.emit({ kind: 'decided', certificate })
      this.approved.delete(certificate.proposal.id)
    }

    const hasSkipped = ledger.lastNumber - numberBefore > decisions.length
    this.#closeForbiddenProposals(hasSkipped)
    this.#beginDecision(nowMs)

    // If a peer sent the decision, the edge may not have it yet. Otherwise the edge has just reset
    // its count of approvals, and needs ours again.
    if (from !== EDGE && this.#edge === 'current') {
      this.#catchUp.syncWithEdge()
    } else if (from === EDGE && this.approved.size > 0) {
      this.#sendStatus(EDGE)
    }

    this.#edgeWatch.planGossip(nowMs)
  }

  /** A decision may break the rules for other open proposals, such as those for the same key. */
  #closeForbiddenProposals(hasSkipped: boolean): void {
    const { ledger } = this

    for (const proposal of ledger.closeForbidden()) {
      this.approved.delete(proposal.id)

      // A proposal that has won and then been replaced looks just like one that has lost.
      if (hasSkipped && ledger.isDecidedAfter(proposal.key, proposal.seen)) {
        this.emit({ kind: 'outcomePruned', proposal })
      } else {
        const objection = ledger.findObjection(proposal) as Objection
        this.emit({ kind: 'proposalLost', proposal, objection })
      }
    }
  }

  /** Resets the state that belongs to one decision, and starts voting on the next if we may. */
  #beginDecision(nowMs: number): void {
    const wasVoting = this.#voting !== undefined
    this.#voting = this.#createVoting()
    this.#route = 'edge'
    this.#timer = new ProgressTimer()

    // Proposals that arrived while we were not voting have not been put to the application.
    if (this.#voting !== undefined && !wasVoting) {
      for (const proposal of this.ledger.open.values()) {
        this.emit({ kind: 'requestApproval', proposal })
      }
    }

    if (this.#expectsDecision()) {
      this.#armTimeout(nowMs)
    }
  }

  /** Returns undefined if this tab must not vote on the next decision. */
  #createVoting(): TwoPhase | undefined {
    if (this.#votingTab === undefined) {
      return undefined
    }

    const { record, device } = this.#votingTab
    const { nextNumber } = this.ledger
    const hasVotedOnLater = record.number > nextNumber
    if (hasVotedOnLater || this.ledger.votingDevice(this.self) !== device) {
      return undefined
    }

    const hasVotedOnThis = record.number === nextNumber
    return new TwoPhase(this, hasVotedOnThis ? record : { number: nextNumber, round: EDGE_ROUND })
  }

  /**
   * Tells peers which decision we are working on, so that those who are ahead help us. A tab that
   * only follows has no status, and asks them for later decisions instead.
   */
  #announceProgress(to: string): void {
    if (this.#voting === undefined) {
      this.#catchUp.requestFrom(to)
    } else {
      this.#sendStatus(to)
    }
  }

  /** If this tab votes, sends the round that it wants and the proposals that it approves. */
  #sendStatus(to: string): void {
    if (this.#voting === undefined) {
      return
    }

    this.#send(to, {
      kind: 'status',
      number: this.ledger.nextNumber,
      round: this.#voting.requestedRound,
      approved: [...this.approved],
    })
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  /** Sets the timeout to fire within `withinMs`, unless it is due sooner already. */
  #armTimeout(nowMs: number, withinMs = LEADER_TIMEOUT_MS): void {
    // The wait doubles with each round that a validator leads. If further proposals cut it short,
    // slow validators would abandon one round after another.
    const isLedByValidator = (this.#voting?.progress.round ?? EDGE_ROUND) > EDGE_ROUND
    if (isLedByValidator && this.#timer.dueAtMs !== NEVER) {
      return
    }

    // Waiting for an edge that cannot lead is pointless, so we time out at once, which turns to the
    // validators. After that we wait normally, or we would do nothing but time out.
    const waitsInVain = this.#route === 'edge' && this.#edge !== 'current'
    this.#timer.fireBy(waitsInVain ? nowMs : nowMs + withinMs)
  }

  /** Returns true if we expect a decision, so that its absence should cause a timeout. */
  #expectsDecision(): boolean {
    return (
      this.#answers.hasAnsweredOpenProposal() ||
      this.#voting?.hasSomethingToDecide === true ||
      this.#ownProposals().length > 0
    )
  }

  /**
   * The vote has made no progress. We ask for a new leader, and repeat over direct links whatever
   * the others may have missed.
   */
  #handleTimeout(nowMs: number): void {
    if (!this.#expectsDecision()) {
      return this.#timer.cancel()
    }

    this.#timer.backOff(nowMs)
    this.#voting?.requestNextLeader()

    for (const proposal of this.ledger.open.values()) {
      this.#sendAnswer(proposal)
    }

    // The vote may be stuck because the edge has made different offers to different members.
    this.#edgeWatch.shareOffer()
    this.#route = 'direct'

    if (this.#timer.isResendDue) {
      for (const proposal of this.#ownProposals()) {
        this.#shareProposal(proposal)
      }
    }

    this.#announceProgress(VALIDATORS)
  }

  // ---- the edge ---------------------------------------------------------------------------------

  /** An upload costs its sender, so the others leave it to the validators while one is there. */
  get #isUploader(): boolean {
    const { epoch } = this.ledger
    return epoch.isValidator(this.self) || epoch.validators.every((id) => this.absent.includes(id))
  }

  #updatePresence(absent: readonly string[], nowMs: number): void {
    const wasUploader = this.#isUploader
    const arrivals = this.absent.filter((id) => !absent.includes(id))
    this.absent = absent

    // A validator may bring decisions that the edge has not stored.
    if (arrivals.some((id) => this.ledger.epoch.isValidator(id))) {
      this.#edgeWatch.planGossip(nowMs)
    }

    if (this.#isUploader && !wasUploader && this.#edge === 'behind') {
      this.#catchUp.forgetEdgePages()
      this.#catchUp.syncWithEdge()
    }
  }

  #setEdge(state: EdgeState, nowMs: number): void {
    this.#edge = state
    if (state !== 'current' && this.#expectsDecision()) {
      this.#armTimeout(nowMs)
    }
  }

  /** The edge has not passed our proposal on, so we send it to the validators ourselves. */
  #receiveUnpaid(nowMs: number): void {
    if (this.#route === 'edge' && this.#ownProposals().length > 0) {
      this.#armTimeout(nowMs, 0)
    }
  }

  /** Handles a `head` message, in which the edge says which decision it is working on. */
  #compareWithEdge({ number, isFull }: { number: number; isFull: boolean }, nowMs: number): void {
    const isBehind = number < this.ledger.nextNumber
    this.#setEdge(isBehind || isFull ? 'behind' : 'current', nowMs)
    if (number > this.ledger.nextNumber) {
      this.#catchUp.finishUpload()
      return this.#catchUp.downloadFromEdge(number)
    }

    // The edge has nothing more for us, but it may have stopped storing hours ago. A peer that has
    // just opened asks the validators at once, and again in case they were not yet listening.
    if (!this.#edgeWatch.hasGossiped) {
      this.#gossip()
    }

    this.#edgeWatch.planGossip(nowMs)

    if (isBehind) {
      const request = { kind: 'sync', number, continuesSnapshot: false } as const
      return this.#catchUp.uploadToEdge(request, this.#isUploader, nowMs)
    }

    this.#catchUp.finishUpload()

    // The edge is on the same decision as we are. It may have restarted or missed messages, so we
    // send our proposals, approvals and votes again.
    for (const proposal of this.#ownProposals()) {
      this.#send(EDGE, { kind: 'proposal', proposal })
    }

    if (this.approved.size > 0) {
      this.#sendStatus(EDGE)
    }

    this.#voting?.resendVotes()
  }

  /**
   * Sends our decision number to a few members, in case the edge is hiding decisions from us or
   * from them.
   */
  #gossip(): void {
    for (const peer of this.#edgeWatch.beginGossip()) {
      this.#announceProgress(peer)
    }

    if (this.#timer.hasTimedOut) {
      this.#edgeWatch.shareOffer()
    }
  }

  #send(to: string, message: Message): void {
    if (to !== EDGE || this.#edge !== 'disconnected') {
      this.emit({ kind: 'send', to, message })
    }
  }
}
