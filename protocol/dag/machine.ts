// The state machine of one member of a DAG, which is a graph of signed changes (*vertices*) that
// all members apply in the same order. Validators fix that order by voting (protocol/agreement).
// The host, which runs this machine, verifies signatures and connects the machine to that vote.
//
// Each decision makes a *batch* of vertices final, and the state after it is a *checkpoint*. The
// pool (pool.ts) holds the vertices until then.
//
// An author sends each vertex to all validators at once. They take turns (turns.ts) to propose a
// summary of the next batch, which names its tips, the newest vertices. A validator approves a
// proposal only once it holds every ancestor of the tips, has validated them, and has computed the
// same order and checkpoint as the proposer. It stores the batch before it approves, so honest
// validators can supply every batch that is ever decided. The other members fetch each decided
// batch from one validator, and check it against the decision.
//
// Whatever is missing is requested with `sync`. The answer is a single message, and a proposal is
// checked against that message as well as the pool. A hostile author can therefore fill its share
// of two members' pools with different vertices, and still not stop them from approving each
// other's proposals. A member that is behind replays the decided batches, or jumps to a checkpoint
// if they have been pruned (skip-plan.ts).

import * as t from '../core/base/codec.ts'
import type { Machine } from '../core/base/machine-interface.ts'
import { type Batch, computeOutcome, FIRST_CHECKPOINT, type Outcome, totalBytes } from './batch.ts'
import * as wire from './crypto/wire.ts'
import { HISTORY_BYTES_MAX, LIFETIME_CHECKPOINTS } from './limits.ts'
import { type FindVertex, Pool } from './pool.ts'
import { type Peer, RequestSchedule, VERTEX_WAIT_MS } from './requests.ts'
import { SkipPlan } from './skip-plan.ts'
import { type Sync, SyncServer } from './sync-server.ts'
import { TURN_MS, Turns } from './turns.ts'
import type { Context, Effect, Input, Proposal } from './types.ts'

/** How often the machine checks its deadlines while it has vertices to propose. */
const TICK_MS = 100
/**
 * If a vertex has been ready for this many checkpoints, the others may lack it or a hostile
 * proposer may be omitting it.
 */
const OVERDUE_CHECKPOINTS = 4

/** A summary that was proposed or decided. */
type ProposedBatch = t.Infer<typeof wire.SUMMARY> & {
  readonly digest: string
  readonly proposer: string
}

type Verdict =
  | { readonly kind: 'approve'; readonly batch: Batch }
  /** We cannot approve the proposal now, but look at it again after the next input. */
  | { readonly kind: 'wait' }
  | { readonly kind: 'discard' }

export class DagMachine implements Machine<Input, Effect> {
  wakeAtMs: number | undefined
  readonly pool = new Pool()
  #checkpoint = FIRST_CHECKPOINT
  #history: Batch[] = []
  readonly #context: Context
  readonly #effects: Effect[] = []
  /** The decisions after our checkpoint, by number. */
  readonly #unappliedDecisions = new Map<number, ProposedBatch>()
  /** The proposals that we have not approved yet, by id. */
  readonly #unapproved = new Map<string, ProposedBatch>()
  /**
   * The batches that may be decided next, by digest. We keep all of them until the decision,
   * because the validators may have locked on to any one, and could then decide no other.
   */
  readonly #candidates = new Map<string, Outcome>()
  /**
   * The members whose proposed batch we have computed for the next decision. We compute only one
   * for each, which bounds the work and memory that a hostile proposer can cost us.
   */
  readonly #computedProposers = new Set<string>()
  readonly #syncServer: SyncServer
  readonly #skipPlan = new SkipPlan()
  #turns: Turns
  readonly #requests = new RequestSchedule()

  constructor(context: Context) {
    this.#context = context
    this.#turns = this.#createTurns()
    this.#syncServer = new SyncServer(context, this.pool, (digest) => this.#findBatch(digest))
  }

  /** Our newest checkpoint. */
  get checkpoint(): wire.Checkpoint {
    return this.#checkpoint
  }

  /** The decided batches that we still keep, oldest first. */
  get history(): readonly Batch[] {
    return this.#history
  }

  /** True if the agreement has decided batches that we have not applied. */
  get isBehind(): boolean {
    return this.#unappliedDecisions.size > 0
  }

  receive(input: Input, nowMs: number): readonly Effect[] {
    const checkpointBefore = this.#checkpoint
    this.#handle(input, nowMs)

    const find = this.#absorbVertices(input.kind === 'vertices' ? input.vertices : [])
    this.#forgetLostProposals()

    const hasAdvanced = this.#checkpoint !== checkpointBefore
    if (!this.isBehind) {
      this.#propose(nowMs)
      this.#approveProposals(find, nowMs)
    } else if (hasAdvanced && 'from' in input && this.#isValidator(input.from.id)) {
      // This validator has supplied one batch, so it probably has the next one too.
      this.#request(input.from, 'behind')
    }

    if (this.#requests.tryBeginRequest(nowMs, this.#context.hasBacklog)) {
      this.#requestMissing()
    }

    this.#planWake(nowMs)
    return this.#effects.splice(0)
  }

  #handle(input: Input, nowMs: number): void {
    switch (input.kind) {
      case 'restore':
        if (input.stored.kind === 'checkpoint') {
          this.#adoptCheckpoint(input.stored.checkpoint)
        } else if (input.stored.kind === 'vertices') {
          this.#addCandidate(input.stored.vertices)
        }

        return

      case 'append':
        this.pool.add(input.vertex)

        for (const to of this.#validatorPeers()) {
          this.#send(to, { kind: 'vertices', vertices: [input.vertex] })
        }

        return

      case 'sync':
        return this.#answerSync(input.from, input, nowMs)

      case 'checkpoint':
        return this.#skipTo(input.checkpoint, input.from, nowMs)

      case 'proposed':
      case 'decided':
        return this.#receiveProposal(input.kind, input.proposal, nowMs)

      case 'membersChanged':
        return this.#beginTurns()

      case 'proposalFailed':
        return this.#turns.scheduleRetry(nowMs)
    }
  }

  #planWake(nowMs: number): void {
    const { pool } = this
    const requests = this.#requests

    const hasWork = this.#unapproved.size > 0 || pool.pending.size > 0 || this.isBehind
    if (hasWork) {
      requests.scheduleBy(nowMs + requests.waitMs)
      this.wakeAtMs = pool.readyCount > 0 ? nowMs + TICK_MS : requests.dueAtMs
    } else {
      requests.cancel()
      this.wakeAtMs = undefined
    }
  }

  // ---- vertices and batches ---------------------------------------------------------------------

  /**
   * Applies the decisions that we can now complete, and adds the remaining vertices to the pool.
   * The returned function finds vertices in the pool, and also the valid ones that did not fit.
   */
  #absorbVertices(vertices: readonly wire.Vertex[]): FindVertex {
    const received = new Map(vertices.map((vertex) => [vertex.id, vertex]))
    const find: FindVertex = (id) => this.pool.pending.get(id) ?? received.get(id)

    // Decided vertices need no validation, because a quorum has done that.
    this.#replayDecisions(find)

    for (const vertex of received.values()) {
      if (this.#admit(vertex) !== 'valid') {
        received.delete(vertex.id)
      }
    }

    for (const vertex of this.pool.markReady()) {
      this.#effects.push({ kind: 'ready', vertex })
    }

    return find
  }

  /** Adds a new, valid vertex to the pool. It counts as valid even if there is no room for it. */
  #admit(vertex: wire.Vertex): 'valid' | 'invalid' | 'known' {
    if (this.pool.isKnown(vertex.id)) {
      return 'known'
    }

    if (!this.#context.members().includes(vertex.author) || !this.#context.validate(vertex)) {
      this.#effects.push({ kind: 'dropped', reason: 'invalid' })
      return 'invalid'
    }

    if (this.pool.hasRoomFor(vertex, this.#context)) {
      this.pool.add(vertex)
    } else {
      this.#effects.push({ kind: 'dropped', reason: 'over-window' })
    }

    return 'valid'
  }

  #receiveProposal(
    kind: 'proposed' | 'decided',
    { id, proposer, value }: Proposal,
    nowMs: number,
  ): void {
    const summary = wire.decodeValue(wire.SUMMARY, value)
    if (summary === undefined || summary.number <= this.#checkpoint.number) {
      return
    }

    // A validator first waits for missing vertices, which may still be on their way. Authors send
    // vertices only to validators, so any other member requests them at once.
    const waitMs = this.#isValidator(this.#context.self) ? VERTEX_WAIT_MS : 0
    this.#requests.scheduleBy(nowMs + waitMs)

    const proposed = { ...summary, proposer, digest: wire.computeDigest(value as Uint8Array) }
    if (kind === 'proposed') {
      this.#unapproved.set(id, proposed)
    } else {
      this.#unappliedDecisions.set(proposed.number, proposed)
    }
  }

  /**
   * Computes the outcome that follows from the proposed tips, which the caller compares with what
   * the proposer claims. Returns undefined if some of the tips' ancestors are missing.
   */
  #computeProposed({ digest, tips }: ProposedBatch, find: FindVertex): Outcome | undefined {
    const known = this.#candidates.get(digest)
    if (known !== undefined) {
      return known
    }

    const vertices = this.pool.ancestry(tips, find)
    return vertices && this.#addCandidate(vertices)
  }

  /**
   * Computes the outcome of vertices that are in their final order, and keeps it until the next
   * decision.
   */
  #addCandidate(vertices: readonly wire.Vertex[]): Outcome {
    const outcome = computeOutcome(this.#checkpoint, vertices, this.#context.apply)
    this.#candidates.set(outcome.batch.digest, outcome)
    return outcome
  }

  // ---- proposing and approving ------------------------------------------------------------------

  #forgetLostProposals(): void {
    for (const id of this.#unapproved.keys()) {
      if (!this.#context.isOpen(id)) {
        this.#unapproved.delete(id)
      }
    }
  }

  /** Proposes the *ready* vertices, whose ancestors we all have, once it is our turn. */
  #propose(nowMs: number): void {
    if (this.pool.readyCount === 0 || this.#turns.hasProposed) {
      return
    }

    const { batchMs, mayPropose } = this.#context

    // We wait `batchMs` for more vertices to join the batch, unless the oldest one is overdue.
    if (!this.#turns.isScheduled) {
      const isOverdue = this.pool.longestWait >= OVERDUE_CHECKPOINTS
      this.#turns.schedule(nowMs + (isOverdue ? 0 : batchMs))

      if (isOverdue) {
        this.#requestFromOne(this.#validatorPeers(), 'gossip')
      }
    }

    if (!mayPropose() || !this.#turns.isOurTurn(nowMs, this.#context.hasBacklog())) {
      return
    }

    const { batch } = this.#addCandidate(this.pool.nextBatch())
    this.#turns.recordProposal()
    this.#effects.push({ kind: 'propose', summary: batch.summary })
  }

  /** Approves each proposal whose summary we can reproduce, once it is its proposer's turn. */
  #approveProposals(find: FindVertex, nowMs: number): void {
    this.#turns.beginVoting(nowMs)

    for (const [id, proposed] of this.#unapproved) {
      const verdict = this.#judgeProposal(proposed, find, nowMs)
      if (verdict.kind !== 'wait') {
        this.#unapproved.delete(id)
      }

      if (verdict.kind === 'approve') {
        this.#turns.recordApproval()
        this.#effects.push({ kind: 'approve', id, batch: verdict.batch })
      }
    }
  }

  /**
   * Recomputes a proposed batch, and compares it with the proposal. Each proposer gets one
   * computation for each decision (see `#computedProposers`).
   */
  #judgeProposal(proposed: ProposedBatch, find: FindVertex, nowMs: number): Verdict {
    const isCurrent = proposed.number === this.#checkpoint.number + 1
    const needsComputing = !this.#candidates.has(proposed.digest)
    const isOverLimit = needsComputing && this.#computedProposers.has(proposed.proposer)
    if (!isCurrent || isOverLimit) {
      return { kind: 'discard' }
    }

    const batch = this.#computeProposed(proposed, find)?.batch
    if (batch === undefined) {
      return { kind: 'wait' }
    }

    this.#computedProposers.add(proposed.proposer)

    const isReproduced = batch.digest === proposed.digest
    if (!isReproduced || !this.#turns.mayApprove(proposed.proposer, nowMs)) {
      return { kind: 'wait' }
    }

    return { kind: 'approve', batch }
  }

  /**
   * Resets the turns, so that everyone may propose again. This happens after each checkpoint, and
   * also when the members change, because the new members would reject a batch that holds the
   * vertices of a former one.
   */
  #beginTurns(): void {
    this.pool.prune(this.#checkpoint, this.#context.members())
    this.#computedProposers.clear()
    this.#turns = this.#createTurns()
    this.#requests.reset()
  }

  #createTurns(): Turns {
    const listOthers = () => this.#validatorPeers().map(({ id }) => id)
    return new Turns(this.#context.self, this.#checkpoint.number, listOthers)
  }

  // ---- following decisions ----------------------------------------------------------------------

  /** Applies the decisions in order, as far as we have their vertices. */
  #replayDecisions(find: FindVertex): void {
    let hasApplied = true
    while (hasApplied) {
      hasApplied = this.#replayNext(find)
    }
  }

  /** Applies the next decision, and returns true if that was possible. */
  #replayNext(find: FindVertex): boolean {
    const proposed = this.#unappliedDecisions.get(this.#checkpoint.number + 1)
    if (proposed === undefined) {
      return false
    }

    const outcome = this.#computeProposed(proposed, find)
    if (outcome === undefined) {
      return false
    }

    if (outcome.batch.digest !== proposed.digest) {
      this.#effects.push({ kind: 'mismatch' })
      return false
    }

    this.#history.push(outcome.batch)

    const historyBytes = () => totalBytes(this.#history.flatMap(({ vertices }) => vertices))
    while (this.#history.length > LIFETIME_CHECKPOINTS || historyBytes() > HISTORY_BYTES_MAX) {
      this.#history.shift()
    }

    this.#adoptCheckpoint(outcome.checkpoint)
    this.#effects.push({ kind: 'checkpoint', ...outcome })
    return true
  }

  /**
   * Handles a later checkpoint that a validator has sent in place of the batch that we requested.
   */
  #skipTo(checkpoint: wire.Checkpoint, from: Peer, nowMs: number): void {
    const decided = this.#unappliedDecisions.get(checkpoint.number)
    if (decided === undefined) {
      return
    }

    const digest = wire.computeDigest(t.encode(wire.CHECKPOINT, checkpoint))
    if (digest !== decided.checkpoint || !this.#isValidator(from.id)) {
      return
    }

    // Skipping hides changes from the application, so we first ask other validators for the batch.
    // While the DAG is still opening, the application is not listening, and we skip at once.
    if (!this.#context.isOpening()) {
      this.#planSkip(from, nowMs)

      if (!this.#skipPlan.isDue(nowMs)) {
        return
      }
    }

    this.#history = []
    this.#adoptCheckpoint(checkpoint)
    this.#effects.push({ kind: 'checkpoint', checkpoint })
  }

  /** Notes that `sender` lacks the batch, and asks other validators for it if that may help. */
  #planSkip(sender: Peer, nowMs: number): void {
    const validatorCount = this.#context.validators().length
    const next = this.#skipPlan.addOffer(sender, this.#validatorPeers(), validatorCount, nowMs)

    if (next.kind === 'ask-one') {
      this.#requestFromOne(next.peers, 'behind')
    } else if (next.kind === 'ask-all') {
      for (const peer of next.peers) {
        this.#request(peer, 'behind')
      }
    }
  }

  #adoptCheckpoint(checkpoint: wire.Checkpoint): void {
    this.#checkpoint = checkpoint

    for (const number of this.#unappliedDecisions.keys()) {
      if (number <= checkpoint.number) {
        this.#unappliedDecisions.delete(number)
      }
    }

    this.#candidates.clear()
    this.#skipPlan.reset()
    this.#beginTurns()
  }

  // ---- requesting what we lack ------------------------------------------------------------------

  /**
   * Asks one validator for the decided batch that we lack, or else one proposer for its batch. If
   * nothing has been decided for a while, it also compares our pending vertices with a validator's.
   */
  #requestMissing(): void {
    const peers = this.#validatorPeers()
    if (this.isBehind) {
      return this.#requestFromOne(this.#skipPlan.choosePeers(peers), 'behind')
    }

    const lacking = [...this.#unapproved.values()].filter(
      ({ digest }) => !this.#candidates.has(digest),
    )
    const findProposed = ({ id }: Peer) => lacking.find(({ proposer }) => proposer === id)
    const proposer = this.#requests.choosePeer(peers.filter(findProposed), this.#context.random)
    if (proposer !== undefined) {
      this.#request(proposer, 'fetch', findProposed(proposer))
    }

    // The wait grows until the next checkpoint, so a long one shows that nothing is being decided.
    const isStuck = this.#requests.waitMs > 2 * TURN_MS
    if (isStuck) {
      const others = peers.filter((peer) => peer !== proposer)
      this.#requestFromOne(others, 'gossip')
    }
  }

  #requestFromOne(peers: readonly Peer[], reason: Sync['reason']): void {
    const peer = this.#requests.choosePeer(peers, this.#context.random)
    if (peer !== undefined) {
      this.#request(peer, reason)
    }
  }

  #request(
    peer: Peer,
    reason: Sync['reason'],
    proposed = this.#unappliedDecisions.get(this.#checkpoint.number + 1),
  ): void {
    this.#send(peer, {
      kind: 'sync',
      reason,
      number: this.#checkpoint.number,
      digest: proposed?.digest ?? '',
      have: [...this.pool.pending.keys()],
    })
  }

  // ---- answering requests -----------------------------------------------------------------------

  #answerSync(peer: Peer, request: Sync, nowMs: number): void {
    const answer = this.#syncServer.answer(peer, request, this.#checkpoint, nowMs)
    if (answer.kind === 'rate-limited') {
      this.#effects.push({ kind: 'dropped', reason: 'rate-limited' })
      return
    }

    if (answer.kind !== 'nothing') {
      this.#send(peer, answer)
    }

    // The peer has pending vertices that we have never seen, so we fetch them. A device that does
    // not vote cannot propose, so this is the only way for its lost vertices to reach the
    // validators.
    if (request.reason === 'gossip' && request.have.some((id) => !this.pool.isKnown(id))) {
      this.#request(peer, 'fetch')
    }
  }

  #findBatch(digest: string): Batch | undefined {
    return (
      this.#candidates.get(digest)?.batch ?? this.#history.find((past) => past.digest === digest)
    )
  }

  // ---- peers ------------------------------------------------------------------------------------

  #isValidator(member: string): boolean {
    return this.#context.validators().includes(member)
  }

  #validatorPeers(): Peer[] {
    const validators = new Set(this.#context.validators())
    return this.#context.peers().filter(({ id }) => validators.has(id))
  }

  #send(to: Peer, message: wire.Message): void {
    // The peer may have been removed while its request was waiting for verification.
    if (this.#context.members().includes(to.id)) {
      this.#effects.push({ kind: 'send', to, message })
    }
  }
}
