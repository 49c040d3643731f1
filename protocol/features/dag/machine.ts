// The state machine of one member of a DAG, which is a graph of signed *vertices*, whose appends
// all members apply in the same order. The members who vote, called validators, fix that order in
// an agreement (protocol/features/agreement). The host verifies signatures and connects us to
// that vote.
//
// Each decision makes a *batch* of vertices final, and the state after it is a *checkpoint*. Until
// then, a vertex waits in the *pool*. It is *ready* to be proposed once we have all its ancestors.
//
// An author sends each vertex to all validators, who hold it in their pools. They take turns to
// propose a summary of the next batch, and approve a proposal once they have computed the same
// batch. They store it first, so honest validators can supply every batch that is ever decided. The
// other members fetch each decided batch from one validator, and check it against the decision. A
// member that is far behind may skip to a checkpoint instead.

import * as t from '../../core/base/formats/codec.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { RECENT_DECISIONS } from '../agreement/limits.ts'
import { type Batch, FIRST_CHECKPOINT, weightOf } from './batch.ts'
import { BatchHistory } from './batch-history.ts'
import { Candidates } from './candidates.ts'
import * as wire from './crypto/wire.ts'
import { type FindVertex, Pool } from './pool.ts'
import { ProposalReview } from './proposal-review.ts'
import { type Peer, RequestSchedule, VERTEX_WAIT_MS } from './requests.ts'
import { SyncClient, type SyncReason } from './sync-client.ts'
import { type SyncRequest, SyncServer } from './sync-server.ts'
import { Turns } from './turns.ts'
import type { BatchSummary, DagContext, DagEffect, DagInput, Proposal } from './types.ts'

/** How often the machine checks its deadlines while it has vertices to propose. */
const TICK_MS = 100
/**
 * If a vertex has been ready for this many checkpoints, the others may lack it or a hostile
 * proposer may be omitting it.
 */
const OVERDUE_CHECKPOINTS = 4

export class DagMachine implements Machine<DagInput, DagEffect> {
  wakeAtMs: number | undefined
  readonly pool = new Pool()
  #checkpoint = FIRST_CHECKPOINT
  /** When we last applied a decision, or skipped to one. */
  #advancedAtMs = -Infinity
  readonly #history = new BatchHistory()
  readonly #context: DagContext
  readonly #effects: DagEffect[] = []
  /** The decisions after our checkpoint, by number. */
  readonly #unappliedDecisions = new Map<number, BatchSummary>()
  /** The batches that may follow our checkpoint. */
  #candidates: Candidates
  /** Whose turn it is to propose the next batch. */
  #turns: Turns
  /** The proposals that wait for our approval. */
  readonly #review = new ProposalReview()
  /** When we next request the vertices that we lack. */
  readonly #requests = new RequestSchedule()
  /** Chooses whom we send those requests to. */
  readonly #syncClient: SyncClient
  /** Answers the requests of other members. */
  readonly #syncServer: SyncServer

  constructor(context: DagContext) {
    this.#context = context
    this.#candidates = new Candidates(this.#checkpoint, this.pool, context.rules)
    this.#turns = this.#createTurns()
    this.#syncServer = new SyncServer(context, this.pool, (digest) => this.#findBatch(digest))
    this.#syncClient = new SyncClient(context, this.#requests, {
      validatorPeers: () => this.#validatorPeers(),
      sendRequest: (to, reason, digest) => this.#sendRequest(to, reason, digest),
    })
  }

  /** Our newest checkpoint. */
  get checkpoint(): wire.Checkpoint {
    return this.#checkpoint
  }

  /** The decided batches that we still keep, oldest first. */
  get history(): readonly Batch[] {
    return this.#history.batches
  }

  /** True if the agreement has decided batches that we have not applied. */
  get isBehind(): boolean {
    return this.#unappliedDecisions.size > 0
  }

  /** True if we keep this checkpoint's batch, or may still apply it. */
  usesDecision(checkpointNumber: number): boolean {
    const isKept = this.history.some(({ number }) => number === checkpointNumber)
    return isKept || this.#unappliedDecisions.has(checkpointNumber)
  }

  receive(input: DagInput, nowMs: number): readonly DagEffect[] {
    const checkpointBefore = this.#checkpoint
    this.#handle(input, nowMs)

    // Any input may let us apply a decision. A quorum has already validated the decided vertices,
    // so we use those that have just arrived before we validate them ourselves.
    const arrived = input.kind === 'vertices' ? input.vertices : []
    this.#applyDecisions(this.#createVertexLookup(arrived))

    const validArrivals = this.#admitVertices(arrived)
    this.#review.forgetClosed((id) => this.#context.isOpen(id))

    const hasAdvanced = this.#checkpoint !== checkpointBefore
    if (hasAdvanced && input.kind !== 'restore') {
      this.#advancedAtMs = nowMs
    }

    if (!this.isBehind) {
      this.#propose(nowMs)
      this.#approveProposals(this.#createVertexLookup(validArrivals), nowMs)
    } else if (hasAdvanced && 'from' in input && this.#isValidator(input.from.id)) {
      // This validator has supplied one batch, so it probably has the next one too.
      this.#syncClient.request(input.from, 'behind')
    }

    this.#requestMissingIfDue(nowMs)
    this.#planWake(nowMs)
    return this.#effects.splice(0)
  }

  /** Does what is specific to an input. `receive` deals with arriving vertices. */
  #handle(input: DagInput, nowMs: number): void {
    switch (input.kind) {
      case 'restore':
        if (input.stored.kind === 'checkpoint') {
          this.#adoptCheckpoint(input.stored.checkpoint)
        } else if (input.stored.kind === 'vertices') {
          this.#candidates.add(input.stored.vertices)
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

      case 'available':
        if (input.checkpointNumber === this.#checkpoint.number) {
          this.#syncClient.receiveAvailable(input.from, nowMs)
        }

        return

      case 'checkpoint':
        return this.#receiveCheckpoint(input.checkpoint, input.from, nowMs)

      case 'proposed':
      case 'decided':
        return this.#receiveSummary(input.kind, input.proposal, nowMs)

      case 'membersChanged':
        return this.#restartProposing()

      case 'proposalFailed':
        return this.#turns.scheduleRetry(nowMs)
    }
  }

  #planWake(nowMs: number): void {
    const { pool } = this
    const requests = this.#requests

    const hasWork = this.#review.waiting.length > 0 || pool.pending.size > 0 || this.isBehind
    if (hasWork) {
      // If the work is still unfinished after this wait, we may lack vertices, and request them.
      requests.scheduleBy(nowMs + requests.waitMs)

      // With vertices to propose, we wake often to see whether our turn has begun.
      const tickAtMs = Math.min(nowMs + TICK_MS, this.#turns.findFirstTurnAfter(nowMs) ?? Infinity)
      this.wakeAtMs = pool.readyCount > 0 ? tickAtMs : requests.dueAtMs
    } else {
      requests.cancel()
      this.wakeAtMs = undefined
    }
  }

  // ---- vertices and batches ---------------------------------------------------------------------

  /**
   * Adds other members' vertices to the pool, and announces all that have become ready. Returns the
   * new and valid ones, including any that did not fit into the pool.
   */
  #admitVertices(arrived: readonly wire.Vertex[]): wire.Vertex[] {
    const { pool } = this
    const context = this.#context
    const distinct = new Map(arrived.map((vertex) => [vertex.id, vertex]))
    const unknown = [...distinct.values()].filter(({ id }) => !pool.isKnown(id))
    const valid: wire.Vertex[] = []

    for (const vertex of unknown) {
      // One valid append is enough, because a batch ignores the others.
      const hasValidAppend = () =>
        wire.appendsOf(vertex).some((each) => context.rules.validate(each))
      if (!context.members().includes(vertex.author) || !hasValidAppend()) {
        this.#effects.push({ kind: 'dropped', reason: 'invalid' })
        continue
      }

      valid.push(vertex)

      if (weightOf(vertex) <= pool.findRoomFor(vertex.author, context)) {
        pool.add(vertex)
      } else {
        this.#effects.push({ kind: 'dropped', reason: 'over-window' })
      }
    }

    for (const vertex of pool.markReady()) {
      this.#effects.push({ kind: 'ready', vertex })
    }

    return valid
  }

  /**
   * The pool holds only a limited amount from each author, so a vertex that a batch needs may not
   * fit into it. We therefore also look among the vertices that have just arrived.
   */
  #createVertexLookup(arrived: readonly wire.Vertex[]): FindVertex {
    const byId = new Map(arrived.map((vertex) => [vertex.id, vertex]))
    return (id) => this.pool.pending.get(id) ?? byId.get(id)
  }

  #receiveSummary(
    kind: 'proposed' | 'decided',
    { id, proposer, value }: Proposal,
    nowMs: number,
  ): void {
    const decoded = wire.decodeValue(wire.SUMMARY, value)
    if (decoded === undefined || decoded.checkpointNumber <= this.#checkpoint.number) {
      return
    }

    // A validator first waits for missing vertices, which may still be on their way. Authors send
    // vertices only to validators, so any other member requests them at once.
    const waitMs = this.#isValidator(this.#context.self) ? VERTEX_WAIT_MS : 0
    this.#requests.scheduleBy(nowMs + waitMs)

    const summary = { ...decoded, proposer, digest: wire.computeDigest(value as Uint8Array) }
    if (kind === 'proposed') {
      this.#review.add(id, summary)
    } else {
      // Nobody keeps the batches of much older decisions, so we will have to skip those.
      this.#unappliedDecisions.set(summary.checkpointNumber, summary)
      this.#forgetDecisionsUpTo(summary.checkpointNumber - RECENT_DECISIONS)
    }
  }

  // ---- proposing and approving ------------------------------------------------------------------

  /** Proposes the ready vertices once it is our turn. */
  #propose(nowMs: number): void {
    if (this.pool.readyCount === 0 || this.#turns.hasProposed) {
      return
    }

    const { batchMs, mayPropose } = this.#context

    // A checkpoint lets busy authors sign again (sharing.ts), so we give their vertices `batchMs`
    // to arrive, unless the oldest one is overdue. On an idle DAG, that time has long passed.
    if (!this.#turns.isScheduled) {
      const isOverdue = this.pool.longestWait >= OVERDUE_CHECKPOINTS
      this.#turns.schedule(Math.max(nowMs, this.#advancedAtMs + (isOverdue ? 0 : batchMs)))

      if (isOverdue) {
        // The others may lack that vertex, so we invite one validator to fetch it from us.
        this.#syncClient.gossip()
      }
    }

    if (!mayPropose() || !this.#turns.hasOurTurnBegun(nowMs, this.#context.hasBacklog())) {
      return
    }

    const { batch } = this.#candidates.add(this.pool.nextBatch())
    this.#turns.recordProposal()
    this.#effects.push({ kind: 'propose', summary: batch.summary })
  }

  #approveProposals(findVertex: FindVertex, nowMs: number): void {
    this.#turns.markCaughtUp(nowMs)

    const approvals = this.#review.takeApproved({
      candidates: this.#candidates,
      findVertex,
      isTurnOf: (proposer) => this.#turns.mayApprove(proposer, nowMs),
    })

    for (const { proposalId, batch } of approvals) {
      this.#turns.recordApproval()
      this.#effects.push({ kind: 'approve', id: proposalId, batch })
    }
  }

  /**
   * Drops the vertices that can no longer be proposed, and lets everyone propose again. This
   * happens after each checkpoint. It also happens when the members change, because the new members
   * would reject a batch that holds the vertices of a former one.
   */
  #restartProposing(): void {
    this.pool.prune(this.#checkpoint, this.#context.members())
    this.#review.resetLimits()
    this.#turns = this.#createTurns()
    this.#requests.reset()
  }

  #createTurns(): Turns {
    const listOthers = () => this.#validatorPeers().map(({ id }) => id)
    return new Turns(this.#context.self, this.#checkpoint.number, listOthers)
  }

  // ---- following decisions ----------------------------------------------------------------------

  get #nextDecision(): BatchSummary | undefined {
    return this.#unappliedDecisions.get(this.#checkpoint.number + 1)
  }

  /** Applies the decisions in order, as far as we have their vertices. */
  #applyDecisions(findVertex: FindVertex): void {
    for (let decided = this.#nextDecision; decided !== undefined; decided = this.#nextDecision) {
      const outcome = this.#candidates.reproduce(decided, findVertex)
      if (outcome === undefined) {
        return
      }

      if (outcome.batch.digest !== decided.digest) {
        this.#effects.push({ kind: 'mismatch' })
        return
      }

      this.#history.add(outcome.batch)
      this.#adoptCheckpoint(outcome.checkpoint)
      this.#effects.push({ kind: 'checkpoint', ...outcome })
    }
  }

  /**
   * Handles a later checkpoint that a validator has sent in place of the batch that we requested.
   */
  #receiveCheckpoint(checkpoint: wire.Checkpoint, from: Peer, nowMs: number): void {
    const decided = this.#unappliedDecisions.get(checkpoint.number)
    if (decided === undefined) {
      return
    }

    const hash = wire.computeDigest(t.encode(wire.CHECKPOINT, checkpoint))
    if (hash !== decided.checkpointHash || !this.#isValidator(from.id)) {
      return
    }

    // Skipping hides changes from the application. So `considerSkipping` asks other validators for
    // the batch, and returns true only once we should give up. While the DAG is still opening, the
    // application only waits for the newest state, so we skip at once.
    const shouldSkip = this.#context.isOpening() || this.#syncClient.considerSkipping(from, nowMs)
    if (!shouldSkip) {
      return
    }

    this.#history.clear()
    this.#adoptCheckpoint(checkpoint)
    this.#effects.push({ kind: 'checkpoint', checkpoint })
  }

  #adoptCheckpoint(checkpoint: wire.Checkpoint): void {
    this.#checkpoint = checkpoint
    this.#forgetDecisionsUpTo(checkpoint.number)
    this.#candidates = new Candidates(checkpoint, this.pool, this.#context.rules)
    this.#syncClient.reset()
    this.#restartProposing()
  }

  #forgetDecisionsUpTo(checkpointNumber: number): void {
    for (const number of this.#unappliedDecisions.keys()) {
      if (number <= checkpointNumber) {
        this.#unappliedDecisions.delete(number)
      }
    }
  }

  // ---- requests (sync-client.ts explains their reasons) -----------------------------------------

  #requestMissingIfDue(nowMs: number): void {
    // A request waits while received messages are still unverified, as they may hold what we lack.
    const hasUnverifiedMessages = () => this.#context.hasBacklog()
    if (!this.#requests.tryBeginRequest(nowMs, hasUnverifiedMessages)) {
      return
    }

    if (this.isBehind) {
      return this.#syncClient.requestDecidedBatch()
    }

    const lacking = this.#review.waiting.filter(({ digest }) => !this.#candidates.find(digest))
    this.#syncClient.requestProposedBatch(lacking)
  }

  /** Without a `digest`, the request is for the next decided batch, if we know of one. */
  #sendRequest(to: Peer, reason: SyncReason, digest?: string): void {
    this.#send(to, {
      kind: 'sync',
      reason,
      checkpointNumber: this.#checkpoint.number,
      digest: digest ?? this.#nextDecision?.digest ?? wire.NO_BATCH,
      have: reason === 'inquiry' ? [] : [...this.pool.pending.keys()],
    })
  }

  #answerSync(peer: Peer, request: SyncRequest, nowMs: number): void {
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
      this.#sendRequest(peer, 'fetch')
    }
  }

  #findBatch(digest: string): Batch | undefined {
    return this.#candidates.find(digest)?.batch ?? this.#history.find(digest)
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
