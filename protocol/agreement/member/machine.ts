// The state machine of a peer in an agreement. Every peer follows the decisions, and validators
// also vote. A peer communicates through the edge, and falls back on direct links to the validators
// when decisions stall. The voting rules themselves are in two-phase.ts.
//
// Refusals are not binding, because a malicious member can refuse and then vote, and a later list
// of members can approve. A proposer that has collected enough refusals therefore proposes to
// withdraw its proposal, which counts as rejected only once that is decided.

import type { Machine, Random } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { type Ledger, withdrawalKey } from '../ledger.ts'
import { LEADER_TIMEOUT_MAX_MS, LEADER_TIMEOUT_MS } from '../limits.ts'
import { type Certificate, EDGE, type Message, VALIDATORS, type Vertex } from '../types.ts'
import { CatchUp } from './catch-up.ts'
import { TwoPhase } from './two-phase.ts'
import type { MemberEffect, MemberInput, Voter, VotingRecord } from './types.ts'

/**
 * Extra time that the edge gets to make its offer when the approvals that complete a quorum arrive
 * late.
 */
const EDGE_GRACE_MS = 1_000
/** Number of decisions in each batch sent to a peer that has fallen behind. */
const CATCH_UP_DECISIONS = 4
/** A peer that has fallen behind gets at most one batch in this time. */
const CATCH_UP_INTERVAL_MS = 1_000
/** Each timeout without progress makes the next one this many times longer. */
const TIMEOUT_GROWTH = 1.25
/**
 * Number of members that we gossip with. Gossip reveals whether the edge has hidden a decision or
 * made conflicting offers.
 */
const GOSSIP_PEERS = 3

type Numbered = Extract<Message, { number: number }>

const NO_EFFECTS: readonly MemberEffect[] = []

export class MemberMachine implements Machine<MemberInput, MemberEffect>, Voter {
  readonly self: string
  readonly ledger: Ledger
  readonly random: Random
  readonly approved = new Set<string>()
  /**
   * All decisions, ordered by number. If this peer started from a checkpoint, decisions before the
   * end of that checkpoint may be missing.
   */
  readonly decisions: Certificate[] = []
  #effects: MemberEffect[] = []
  /**
   * The persisted voting state. Undefined while another tab of this peer is responsible for voting.
   */
  #record: VotingRecord | undefined
  /** The name under which this device holds the member's vote, or last held it. */
  #device: string | undefined
  #voting: TwoPhase | undefined
  /** The members' answers to each of our proposals, and our own answer to each open proposal. */
  readonly #answers = new WeakMap<Vertex, Map<string, boolean>>()
  readonly #ownAnswers = new WeakMap<Vertex, boolean>()
  /** The edge's newest offers for the current decision and for the previous one. */
  #currentOffer: Certificate | undefined
  #previousOffer: Certificate | undefined
  /** The last offer that we have gossiped. */
  #sharedOffer: Certificate | undefined
  #isEdgeAccused = false
  #isConnected = false
  /** The first decision of the last batch that we uploaded to an edge that was behind. */
  #uploadedFrom = 0
  /**
   * The last decision number in the checkpoint. Only new peers accept checkpoint certificates, so
   * we never forward them.
   */
  #checkpointEnd = 0
  readonly #catchUp = new CatchUp()
  /** When we last sent a catch-up response to each peer. */
  readonly #caughtUpAtMs = new Map<string, number>()
  /**
   * True after the first timeout for the current decision. From then on, members exchange their
   * status directly.
   */
  #isStalled = false
  #timeouts = 0
  #timeoutAtMs = NEVER
  #gossipAtMs = NEVER

  constructor(self: string, ledger: Ledger, random: Random) {
    this.self = self
    this.ledger = ledger
    this.random = random
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(
      this.#timeoutAtMs,
      this.#gossipAtMs,
      this.#catchUp.wakeAtMs,
      this.#voting?.wakeAtMs ?? NEVER,
    )

    return atMs === NEVER ? undefined : atMs
  }

  /**
   * Returns the members who approved one of our proposals, who refused it, and who have not
   * answered.
   */
  countAnswers(vertex: Vertex): Record<'yes' | 'no' | 'missing', string[]> {
    const answers = this.#answers.get(vertex)
    const answered = (answer: boolean | undefined) =>
      this.ledger.epoch.validators.filter((peer) => answers?.get(peer) === answer)

    return { yes: answered(true), no: answered(false), missing: answered(undefined) }
  }

  emit(effect: MemberEffect): void {
    this.#effects.push(effect)
  }

  receive(input: MemberInput, nowMs: number): readonly MemberEffect[] {
    this.#handle(input, nowMs)
    this.#voting?.advance(nowMs)

    const peerAhead = this.#catchUp.takeNext(nowMs)
    if (peerAhead !== undefined) {
      this.#requestDecisions(peerAhead)
    }

    if (this.#effects.length === 0) {
      return NO_EFFECTS
    }

    const effects = this.#effects
    this.#effects = []
    return effects
  }

  #handle(input: MemberInput, nowMs: number): void {
    switch (input.kind) {
      case 'message':
        return this.#receiveMessage(input.from, input.message, nowMs)

      case 'propose':
        return this.#propose(input.vertex, nowMs)

      case 'approved':
      case 'refused':
        return this.#answer(input.vertex, input.kind === 'approved', nowMs)

      case 'restore':
        this.#record = input.record
        this.#device = input.device
        this.#beginDecision(nowMs)
        return this.#sync()

      case 'edge':
        this.#isConnected = input.isConnected
        this.#uploadedFrom = 0

        if (input.isConnected) {
          this.#sync()
        }
        return

      case 'wake':
        if (nowMs >= this.#gossipAtMs) {
          this.#gossip()
        }

        if (nowMs >= this.#timeoutAtMs) {
          this.#timeOut(nowMs)
        }
    }
  }

  #propose(vertex: Vertex, nowMs: number): void {
    const objection = this.ledger.objection(vertex)
    if (objection !== undefined) {
      return this.emit({ kind: 'closed', vertex, objection })
    }

    this.#send(EDGE, { kind: 'proposal', vertex })
    if (this.#isStalled) {
      this.#shareProposal(vertex)
    }

    this.#open(vertex, nowMs)
  }

  /** Handles the application's answer to a proposal. */
  #answer(id: string, isApproved: boolean, nowMs: number): void {
    const vertex = this.ledger.open.get(id)
    if (vertex === undefined) {
      return
    }

    this.#ownAnswers.set(vertex, isApproved)
    this.#sendAnswer(vertex)
    this.#expectProgress(nowMs)

    if (!isApproved) {
      return this.emit({ kind: 'saveRefusal', vertex })
    }

    this.approved.add(id)
    this.#sendStatus(EDGE)
    if (this.#isStalled) {
      this.#sendStatus(VALIDATORS)
    }
  }

  #receiveMessage(from: string, message: Message, nowMs: number): void {
    const { ledger } = this
    if (message.kind === 'head' && from === EDGE) {
      return this.#receiveHead(message.number, nowMs)
    }

    if (message.kind === 'answer') {
      return this.#receiveAnswer(from, message.vertex, message.isApproved)
    }

    if (message.kind === 'proposal') {
      if (from === message.vertex.proposer && ledger.epoch.isValidator(from)) {
        this.#stall()
      }

      return this.#open(message.vertex, nowMs)
    }

    const isOffer = message.kind === 'certificate' && message.phase === 'offer'
    if (isOffer && message.votes[0]?.signer === ledger.edge) {
      this.#compareOffer(from, message)
    }

    // A checkpoint leaves out decisions that were replaced, so we skip ahead to each one it has.
    const isDecision = message.kind === 'certificate' && message.phase === 'commit'
    if (isDecision && from === EDGE && ledger.takesCheckpoint && message.number >= ledger.number) {
      ledger.number = message.number
      this.#checkpointEnd = message.number
    }

    if (message.number !== ledger.number) {
      return this.#compareNumber(from, message, nowMs)
    }

    if (isDecision) {
      return this.#decide(from, message, nowMs)
    }

    if (isOffer) {
      this.#open(message.vertex, nowMs)
    }

    if (message.kind !== 'status' || ledger.epoch.isValidator(from)) {
      this.#dispatchToVoting(from, message, nowMs)
    }
  }

  /** Records a validator's answer to our proposal, and withdraws the proposal if it cannot win. */
  #receiveAnswer(from: string, id: string, isApproved: boolean): void {
    const { open, epoch } = this.ledger
    const vertex = open.get(id)
    if (vertex?.proposer !== this.self || !epoch.isValidator(from)) {
      return
    }

    const answers = this.#answers.get(vertex) ?? new Map<string, boolean>()
    answers.set(from, isApproved)
    this.#answers.set(vertex, answers)

    if (isApproved) {
      return
    }

    const possibleVotes = epoch.validators.length - this.countAnswers(vertex).no.length
    const isWithdrawing = this.#ownProposals().some(({ key }) => key === withdrawalKey(vertex))
    if (possibleVotes < epoch.quorum && !isWithdrawing) {
      this.emit({ kind: 'withdraw', vertex })
    }
  }

  #sendAnswer(vertex: Vertex): void {
    const isApproved = this.#ownAnswers.get(vertex)
    if (isApproved === undefined || this.#voting === undefined) {
      return
    }

    this.#send(vertex.proposer, { kind: 'answer', vertex: vertex.id, isApproved })
  }

  #dispatchToVoting(from: string, message: Message, nowMs: number): void {
    const voting = this.#voting
    if (voting === undefined) {
      return
    }

    // We compare the state before and after the message, to see what progress it has brought.
    const { round, wantedRound, lockedRound, isBusy: wasBusy } = voting
    voting.receive(from, message, nowMs)

    if (voting.wantedRound > wantedRound) {
      this.#isStalled = true
      this.#sendStatus(VALIDATORS)
    }

    // A new lock is progress too. A slow device may have spent its whole timeout verifying it.
    if (voting.round > round || voting.lockedRound > lockedRound) {
      const stretch = 1 + Math.log2(Math.max(1, voting.round))
      this.#timeoutAtMs = nowMs + LEADER_TIMEOUT_MS * stretch
    }

    if (wasBusy || !voting.isBusy) {
      return
    }

    // The approvals that we received over direct links have just reached a quorum.
    if (message.kind === 'status' && round === 0) {
      this.#expectProgress(nowMs, EDGE_GRACE_MS)
    } else {
      this.#expectProgress(nowMs)
    }
  }

  /**
   * Handles the edge's report of its current decision number. Whichever side is behind catches up.
   */
  #receiveHead(number: number, nowMs: number): void {
    if (number > this.ledger.number) {
      return this.#sync()
    }

    if (number < this.ledger.number) {
      if (number <= this.#uploadedFrom) {
        return
      }

      this.#uploadedFrom = number
      this.#sendDecisions(EDGE, number)
      return this.#sync()
    }

    // The edge may have restarted, so we repeat what it does not store.
    for (const vertex of this.#ownProposals()) {
      this.#send(EDGE, { kind: 'proposal', vertex })
    }

    if (this.approved.size > 0) {
      this.#sendStatus(EDGE)
    }

    this.#voting?.repeat()
    this.#planGossip(nowMs)
  }

  /** Handles a message about another decision than ours. See catch-up.ts. */
  #compareNumber(peer: string, { kind, number }: Numbered, nowMs: number): void {
    if (peer === EDGE || kind === 'vote' || kind === 'certificate') {
      return
    }

    if (number > this.ledger.number) {
      // Only validators get a place in the queue, so that others cannot fill it with false claims.
      // A newer validator is asked once we have the decision that appointed it.
      if (this.ledger.epoch.isValidator(peer)) {
        this.#catchUp.noteAhead(peer, number)
      }
    } else if (kind === 'status') {
      this.#send(peer, { kind: 'head', number: this.ledger.number, isFull: false })
    } else if (kind === 'sync') {
      this.#answerSync(peer, number, nowMs)
    }
  }

  #answerSync(peer: string, number: number, nowMs: number): void {
    // Anyone can create non-member identities cheaply, so all non-members share one rate limit.
    const name = this.ledger.epoch.isMember(peer) ? peer : 'non-members'
    const caughtUpAtMs = this.#caughtUpAtMs.get(name) ?? -NEVER
    if (nowMs - caughtUpAtMs < CATCH_UP_INTERVAL_MS) {
      return
    }

    for (const [other, atMs] of this.#caughtUpAtMs) {
      if (nowMs - atMs >= CATCH_UP_INTERVAL_MS) {
        this.#caughtUpAtMs.delete(other)
      }
    }

    this.#caughtUpAtMs.set(name, nowMs)
    this.#sendDecisions(peer, number)
  }

  /** Remembers the edge's offer, and accuses the edge if it has signed a conflicting one. */
  #compareOffer(from: string, offer: Certificate): void {
    const known = [this.#currentOffer, this.#previousOffer].find(
      (earlier) => earlier?.number === offer.number && earlier.round === offer.round,
    )

    // The edge leads only round 0. An offer for another round must not overwrite the offer that we
    // hold as evidence against the edge.
    if (known === undefined && offer.round === 0 && offer.number === this.ledger.number) {
      this.#currentOffer = offer
    }

    if (known === undefined || known.vertex.id === offer.vertex.id || this.#isEdgeAccused) {
      return
    }

    this.#isEdgeAccused = true
    this.emit({ kind: 'accuse', offers: [known, offer] })

    for (const peer of [from, ...this.#gossipPeers()]) {
      if (peer !== EDGE) {
        this.#send(peer, known)
        this.#send(peer, offer)
      }
    }
  }

  #open(vertex: Vertex, nowMs: number): void {
    if (this.ledger.open.has(vertex.id)) {
      return
    }

    const replaced = this.ledger.add(vertex)
    if (replaced !== undefined) {
      this.approved.delete(replaced.id)
    }

    if (!this.ledger.open.has(vertex.id)) {
      return
    }

    if (this.#voting !== undefined) {
      this.emit({ kind: 'requestApproval', vertex })
    }

    if (vertex.proposer === this.self) {
      this.#expectProgress(nowMs)
    }
  }

  #decide(from: string, certificate: Certificate, nowMs: number): void {
    const { ledger } = this
    const offer = this.#currentOffer

    // The edge may have offered the winning vertex to other members. Sharing the offer that we
    // received lets them prove that the edge made conflicting offers.
    if (offer !== undefined && offer.vertex.id !== certificate.vertex.id) {
      this.#send(VALIDATORS, offer)
    }

    const closed = ledger.append(certificate.vertex)
    this.decisions.push(certificate)
    this.#catchUp.advanceTo(ledger.number)
    this.#previousOffer = offer
    this.#currentOffer = undefined

    this.emit({ kind: 'decided', certificate })
    this.approved.delete(certificate.vertex.id)

    for (const vertex of closed) {
      this.approved.delete(vertex.id)
      this.emit({ kind: 'closed', vertex, objection: ledger.objection(vertex) })
    }

    this.#beginDecision(nowMs)

    if (from !== EDGE) {
      this.#sync()
    } else if (this.approved.size > 0) {
      this.#sendStatus(EDGE)
    }

    this.#gossipAtMs = NEVER
    this.#planGossip(nowMs)
  }

  /**
   * Starts voting on the current decision, unless this peer has already voted on a later one or
   * another device holds its vote.
   */
  #beginDecision(nowMs: number): void {
    const { number, open } = this.ledger
    const wasVoting = this.#voting !== undefined
    const saved = this.#record
    this.#voting = undefined

    const mayVote =
      saved !== undefined &&
      saved.number <= number &&
      this.ledger.deviceOf(this.self) === this.#device

    if (mayVote) {
      const record = saved.number === number ? saved : { number, round: 0 }
      this.#voting = new TwoPhase(this, record)

      if (!wasVoting) {
        for (const vertex of open.values()) {
          this.emit({ kind: 'requestApproval', vertex })
        }
      }
    }

    this.#isStalled = false
    this.#timeouts = 0
    this.#timeoutAtMs = NEVER

    if (this.#hasWork()) {
      this.#expectProgress(nowMs)
    }
  }

  #expectProgress(nowMs: number, withinMs = LEADER_TIMEOUT_MS): void {
    // While the edge is disconnected, validators switch to direct links immediately.
    const skipsEdge = !this.#isConnected && !this.#isStalled
    this.#timeoutAtMs = Math.min(this.#timeoutAtMs, nowMs + (skipsEdge ? 0 : withinMs))
  }

  #timeOut(nowMs: number): void {
    this.#timeoutAtMs = NEVER

    if (!this.#hasWork()) {
      return
    }

    const waitMs = LEADER_TIMEOUT_MS * TIMEOUT_GROWTH ** this.#timeouts
    this.#timeoutAtMs = nowMs + Math.min(waitMs, LEADER_TIMEOUT_MAX_MS)
    this.#timeouts++
    this.#voting?.timeOut()

    for (const vertex of this.ledger.open.values()) {
      this.#sendAnswer(vertex)
    }

    this.#shareOffer()
    this.#isStalled = true

    // Proposals are large, and rarely lost, so we resend them at doubling intervals.
    const isResendDue = Number.isInteger(Math.log2(this.#timeouts))
    if (isResendDue) {
      for (const vertex of this.#ownProposals()) {
        this.#shareProposal(vertex)
      }
    }

    this.#sendStatus(VALIDATORS)
  }

  /**
   * Called when a proposer sends us its proposal directly, which it does only after failing to get
   * a decision through the edge.
   */
  #stall(): void {
    if (!this.#isStalled && this.approved.size > 0) {
      this.#sendStatus(VALIDATORS)
    }

    this.#isStalled = true
  }

  /**
   * Sends our decision number to a few members, in case the edge is hiding decisions from us or
   * from them.
   */
  #gossip(): void {
    this.#gossipAtMs = NEVER

    for (const peer of this.#gossipPeers()) {
      this.#sendStatus(peer)
    }

    if (this.#timeouts > 0) {
      this.#shareOffer()
    }
  }

  #planGossip(nowMs: number): void {
    this.#gossipAtMs = Math.min(this.#gossipAtMs, nowMs + LEADER_TIMEOUT_MS)
  }

  /** Sends the edge's offer to a few members, in case they received a different one. */
  #shareOffer(): void {
    const offer = this.#currentOffer
    if (offer === undefined || offer === this.#sharedOffer) {
      return
    }

    this.#sharedOffer = offer

    for (const peer of this.#gossipPeers()) {
      this.#send(peer, offer)
    }
  }

  /** Returns true if we expect a decision, so that its absence should cause a timeout. */
  #hasWork(): boolean {
    const hasAnswered = [...this.ledger.open.values()].some((vertex) =>
      this.#ownAnswers.has(vertex),
    )
    return hasAnswered || this.#voting?.isBusy === true || this.#ownProposals().length > 0
  }

  #ownProposals(): readonly Vertex[] {
    return [...this.ledger.open.values()].filter(({ proposer }) => proposer === this.self)
  }

  /** Draws a few of the other validators at random. */
  #gossipPeers(): readonly string[] {
    const others = this.ledger.epoch.validators.filter((peer) => peer !== this.self)
    const draw = () => others.splice(Math.floor(this.random() * others.length), 1)
    return Array.from({ length: GOSSIP_PEERS }, draw).flat()
  }

  #shareProposal(vertex: Vertex): void {
    this.#send(VALIDATORS, { kind: 'proposal', vertex })
  }

  #sendDecisions(to: string, first: number): void {
    if (first <= this.#checkpointEnd) {
      return
    }

    const missedCount = this.ledger.number - first
    const missed = this.decisions.slice(-missedCount)

    for (const message of missed.slice(0, CATCH_UP_DECISIONS)) {
      this.#send(to, message)
    }
  }

  /**
   * Sends our status. A peer or tab that does not vote has no status, so it requests any later
   * decisions instead.
   */
  #sendStatus(to: string): void {
    const { number } = this.ledger
    if (this.#voting === undefined) {
      if (to !== EDGE) {
        this.#requestDecisions(to)
      }
      return
    }

    this.#send(to, {
      kind: 'status',
      number,
      round: this.#voting.wantedRound,
      approved: [...this.approved],
    })
  }

  #requestDecisions(peer: string): void {
    this.#send(peer, { kind: 'sync', number: this.ledger.number, takesCheckpoint: false })
  }

  #sync(): void {
    const { number, takesCheckpoint } = this.ledger
    this.#send(EDGE, { kind: 'sync', number, takesCheckpoint })
  }

  #send(to: string, message: Message): void {
    if (to !== EDGE || this.#isConnected) {
      this.emit({ kind: 'send', to, message })
    }
  }
}
