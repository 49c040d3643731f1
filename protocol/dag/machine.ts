// The state machine of one member of a DAG, which is a graph of signed changes that all members
// apply in the same order. They fix that order by voting in an *agreement* (see
// protocol/agreement), and those who vote are the *validators*. The host, which runs this machine,
// verifies signatures and connects the machine to the agreement.
//
// A *vertex* is one signed change. The *pool* holds the pending vertices, and a vertex is *ready*
// once all its ancestors have arrived. A *batch* is the set of vertices that one decision makes
// final. It is proposed as a *summary*, which names its *tips*, the vertices without children. A
// *checkpoint* is the state after a batch.
//
// An author sends each vertex to all validators at once. They take turns to propose the pending
// vertices as the next batch. A validator approves a proposal only once it holds every ancestor of
// the tips, has validated them, and has computed the same order and checkpoint as the proposer. It
// stores the batch before it approves, so honest validators can supply every batch that is ever
// decided. The other members fetch each decided batch from one validator, and check it against the
// decision.
//
// Whatever is missing is requested with `sync`. The answer is a single message, and a proposal is
// checked against that message as well as the pool. A hostile author can therefore fill its share
// of two members' pools with different vertices, and still not stop them from approving each
// other's proposals. A member that is behind replays the decided batches, or jumps to a checkpoint
// if they have been pruned.

import * as t from '../core/base/codec.ts'
import type { Machine } from '../core/base/machine-interface.ts'
import { FULL, take } from '../core/base/token-bucket.ts'
import { NEVER } from '../core/base/units.ts'
import { type Batch, computeOutcome, FIRST_CHECKPOINT, type Outcome, totalBytes } from './batch.ts'
import * as wire from './crypto/wire.ts'
import { answerRateFor, HISTORY_BYTES_MAX, hostileMax, LIFETIME_CHECKPOINTS } from './limits.ts'
import { type FindVertex, Pool } from './pool.ts'
import { type Peer, RequestSchedule, WAIT_MIN_MS } from './requests.ts'
import type { Context, Effect, Input, Proposal } from './types.ts'

/** How often the machine checks its deadlines while it has ready vertices. */
const TICK_MS = 100
/** How long a validator has to get its proposal decided, before the next one makes its own. */
const TURN_MS = 3_000
/**
 * Turns last this many times longer while messages await verification, or once we have approved a
 * proposal, because the vote is then probably just slow. Turns still end, because a hostile
 * proposer may have shown its batch to too few validators.
 */
const TURN_STRETCH = 4
/** How many requests of one member we answer. The burst lets it replay our whole history. */
const SYNC_RATE = { perSecond: 2, burst: LIFETIME_CHECKPOINTS }
/** How long we wait for a batch after enough validators have offered a checkpoint instead. */
const SKIP_WAIT_MS = 12_000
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
type Sync = Extract<wire.Message, { kind: 'sync' }>

export class DagMachine implements Machine<Input, Effect> {
  checkpoint = FIRST_CHECKPOINT
  wakeAtMs: number | undefined
  readonly pool = new Pool()
  readonly history: Batch[] = []
  readonly #context: Context
  readonly #effects: Effect[] = []
  /** The decisions after our checkpoint, by number. */
  readonly #decided = new Map<number, ProposedBatch>()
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
  /** The token bucket that limits each member's requests. */
  readonly #syncBuckets = new Map<string, number>()
  /** The validators who have sent us a later checkpoint in place of the next batch. */
  readonly #skippers = new Set<string>()
  /** From this time on, we accept a checkpoint in place of the batch. */
  #skipAtMs = NEVER
  /** Whether we have proposed, and approved, a batch for the next decision. */
  #hasProposed = false
  #hasApproved = false
  /**
   * When we began to vote on the next decision. We approve a proposal only once its proposer's turn
   * has come, counted from this time.
   */
  #votingBeganAtMs = NEVER
  /**
   * When the first turn to propose begins, from which we count the wait for our own. It is set once
   * a vertex is ready.
   */
  #turnsBeginAtMs = NEVER
  readonly #requests = new RequestSchedule()

  constructor(context: Context) {
    this.#context = context
  }

  get isBehind(): boolean {
    return this.#decided.size > 0
  }

  receive(input: Input, nowMs: number): readonly Effect[] {
    const { pool } = this
    const checkpointBefore = this.checkpoint
    this.#handle(input, nowMs)

    // Received vertices can complete a batch even if the pool has no room for them.
    const vertices = input.kind === 'vertices' ? input.vertices : []
    const received = new Map(vertices.map((vertex) => [vertex.id, vertex]))
    const find: FindVertex = (id) => pool.pending.get(id) ?? received.get(id)

    // We apply the decided batches before we validate the new vertices. Vertices that have been
    // decided need no validation, because a quorum has done that.
    while (this.#replayNext(find)) {}

    for (const vertex of received.values()) {
      if (!this.#admit(vertex)) {
        received.delete(vertex.id)
      }
    }

    for (const vertex of pool.promote()) {
      this.#effects.push({ kind: 'ready', vertex })
    }

    for (const id of this.#unapproved.keys()) {
      if (!this.#context.isOpen(id)) {
        this.#unapproved.delete(id)
      }
    }

    const hasAdvanced = this.checkpoint !== checkpointBefore
    if (!this.isBehind) {
      this.#propose(nowMs)
      this.#vote(find, nowMs)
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
        this.pool.pending.set(input.vertex.id, input.vertex)

        for (const to of this.#validatorPeers()) {
          this.#send(to, { kind: 'vertices', vertices: [input.vertex] })
        }

        return

      case 'sync':
        return this.#answerSync(input.from, input, nowMs)

      case 'checkpoint':
        return this.#skipTo(input.checkpoint, input.from, nowMs)

      case 'asked':
      case 'decided':
        return this.#receiveProposal(input.kind, input.proposal, nowMs)

      case 'membersChanged':
        return this.#beginTurns()

      case 'proposalFailed':
        this.#hasProposed = false
        this.#turnsBeginAtMs = nowMs + TURN_MS
    }
  }

  #planWake(nowMs: number): void {
    const { pool } = this
    const requests = this.#requests

    const hasWork = this.#unapproved.size > 0 || pool.pending.size > 0 || this.isBehind
    if (hasWork) {
      requests.plan(nowMs + requests.waitMs)
      this.wakeAtMs = pool.ready.size > 0 ? nowMs + TICK_MS : requests.atMs
    } else {
      requests.atMs = NEVER
      this.wakeAtMs = undefined
    }
  }

  // ---- vertices and batches ---------------------------------------------------------------------

  /**
   * Adds a vertex to the pool if there is room for it. Returns false if it is invalid, or if we
   * already know it.
   */
  #admit(vertex: wire.Vertex): boolean {
    if (this.pool.isSettled(vertex.id) || this.pool.pending.has(vertex.id)) {
      return false
    }

    const members = this.#context.members()
    const isValid = members.includes(vertex.author) && this.#context.validate(vertex)
    if (isValid && this.pool.hasRoomFor(vertex, this.#context)) {
      this.pool.pending.set(vertex.id, vertex)
    } else {
      this.#effects.push({ kind: 'dropped', reason: isValid ? 'over-window' : 'invalid' })
    }

    return isValid
  }

  #receiveProposal(
    kind: 'asked' | 'decided',
    { id, proposer, value }: Proposal,
    nowMs: number,
  ): void {
    const summary = wire.decodeValue(wire.SUMMARY, value)
    if (summary === undefined || summary.number <= this.checkpoint.number) {
      return
    }

    // A validator first waits for missing vertices, which may still be on their way. Authors send
    // vertices only to validators, so any other member requests them at once.
    const waitMs = this.#isValidator(this.#context.self) ? WAIT_MIN_MS : 0
    this.#requests.plan(nowMs + waitMs)

    const proposed = { ...summary, proposer, digest: wire.computeDigest(value as Uint8Array) }
    if (kind === 'asked') {
      this.#unapproved.set(id, proposed)
    } else {
      this.#decided.set(proposed.number, proposed)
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
    const outcome = computeOutcome(this.checkpoint, vertices, this.#context.apply)
    this.#candidates.set(outcome.batch.digest, outcome)
    return outcome
  }

  // ---- proposing and approving ------------------------------------------------------------------

  /** Proposes the ready vertices once it is our turn. */
  #propose(nowMs: number): void {
    if (this.pool.ready.size === 0 || this.#hasProposed) {
      return
    }

    const { self, batchMs, mayPropose } = this.#context
    // The first ready vertex starts the clock. We collect more for `batchMs`, unless it is overdue.
    const hasStartedClock = this.#turnsBeginAtMs !== NEVER
    if (!hasStartedClock) {
      // The vertices are listed in the order in which they became ready.
      const [readySince = 0] = this.pool.ready.values()
      const isOverdue = readySince + OVERDUE_CHECKPOINTS <= this.checkpoint.number
      this.#turnsBeginAtMs = nowMs + (isOverdue ? 0 : batchMs)

      if (isOverdue) {
        this.#requestFromOne(this.#validatorPeers(), 'gossip')
      }
    }

    if (!mayPropose()) {
      return
    }

    const isSlow = this.#hasApproved || this.#context.hasBacklog()
    const waitMs = this.#turnWaitMs(self) * (isSlow ? TURN_STRETCH : 1)
    if (nowMs < this.#turnsBeginAtMs + waitMs) {
      return
    }

    const { batch } = this.#addCandidate(this.pool.nextBatch())
    this.#hasProposed = true
    this.#effects.push({ kind: 'propose', summary: batch.summary })
  }

  /** Approves each proposal whose summary we can reproduce, once it is its proposer's turn. */
  #vote(find: FindVertex, nowMs: number): void {
    this.#votingBeganAtMs = Math.min(this.#votingBeganAtMs, nowMs)

    for (const [id, proposed] of this.#unapproved) {
      const isCurrent = proposed.number === this.checkpoint.number + 1
      const needsComputing = !this.#candidates.has(proposed.digest)
      const isOverLimit = needsComputing && this.#computedProposers.has(proposed.proposer)
      if (!isCurrent || isOverLimit) {
        this.#unapproved.delete(id)
        continue
      }

      const batch = this.#computeProposed(proposed, find)?.batch
      if (batch === undefined) {
        continue
      }

      this.#computedProposers.add(proposed.proposer)
      // The summary does not match what we computed from its tips, so we do not approve it.
      if (batch.digest !== proposed.digest) {
        continue
      }

      // If we approved proposals out of turn, a quick hostile proposer could win every decision,
      // and omit a vertex until it expires.
      if (nowMs < this.#votingBeganAtMs + this.#turnWaitMs(proposed.proposer)) {
        continue
      }

      this.#unapproved.delete(id)
      this.#hasApproved = true
      this.#effects.push({ kind: 'approve', id, batch })
    }
  }

  /** Returns how long a validator must wait for its turn. One that is not here comes last. */
  #turnWaitMs(member: string): number {
    const others = this.#validatorPeers().map(({ id }) => id)
    const present = [...new Set([this.#context.self, ...others])].sort()
    const index = present.indexOf(member)

    // The order of the turns rotates with each checkpoint.
    const turn = index < 0 ? present.length : (index + this.checkpoint.number) % present.length
    return turn * TURN_MS
  }

  /**
   * Resets the turns, so that everyone may propose again. This happens after each checkpoint, and
   * also when the members change, because the new members would reject a batch that holds the
   * vertices of a former one.
   */
  #beginTurns(): void {
    this.pool.prune(this.checkpoint, this.#context.members())
    this.#computedProposers.clear()
    this.#hasProposed = false
    this.#hasApproved = false
    this.#turnsBeginAtMs = NEVER
    this.#votingBeganAtMs = NEVER
    this.#requests.reset()
  }

  // ---- following decisions ----------------------------------------------------------------------

  /** Applies the next decision, and returns true if that was possible. */
  #replayNext(find: FindVertex): boolean {
    const proposed = this.#decided.get(this.checkpoint.number + 1)
    const outcome = proposed && this.#computeProposed(proposed, find)
    if (outcome === undefined) {
      return false
    }

    if (outcome.batch.digest !== proposed?.digest) {
      this.#effects.push({ kind: 'mismatch' })
      return false
    }

    this.history.push(outcome.batch)

    const size = () => totalBytes(this.history.flatMap(({ vertices }) => vertices))
    while (this.history.length > LIFETIME_CHECKPOINTS || size() > HISTORY_BYTES_MAX) {
      this.history.shift()
    }

    this.#adoptCheckpoint(outcome.checkpoint)
    this.#effects.push({ kind: 'checkpoint', ...outcome })
    return true
  }

  /**
   * Handles a later checkpoint that a validator has sent in place of the batch that we requested.
   */
  #skipTo(checkpoint: wire.Checkpoint, from: Peer, nowMs: number): void {
    const decided = this.#decided.get(checkpoint.number)
    if (decided === undefined) {
      return
    }

    const digest = wire.computeDigest(t.encode(wire.CHECKPOINT, checkpoint))
    if (digest !== decided.checkpoint || !this.#isValidator(from.id)) {
      return
    }

    if (!this.#context.isOpening()) {
      this.#planSkip(from, nowMs)

      if (nowMs < this.#skipAtMs) {
        return
      }
    }

    this.history.length = 0
    this.#adoptCheckpoint(checkpoint)
    this.#effects.push({ kind: 'checkpoint', checkpoint })
  }

  /**
   * Decides when we give up on the missing batch and skip to the checkpoint that `sender` offers.
   *
   * If we skip, the application misses `final` events and the outcomes of our own vertices. We
   * therefore wait until so many validators have sent a checkpoint that one of them must be honest.
   * That one may lack the batch only because it has restarted, so the others then get time to
   * supply it, unless they have all sent a checkpoint too.
   */
  #planSkip(sender: Peer, nowMs: number): void {
    const isNew = !this.#skippers.has(sender.id)
    this.#skippers.add(sender.id)

    const others = this.#validatorPeers().filter(({ id }) => !this.#skippers.has(id))
    const mayAllBeHostile = this.#skippers.size <= hostileMax(this.#context.validators().length)

    if (mayAllBeHostile) {
      if (isNew) {
        this.#requestFromOne(others, 'behind')
      }
    } else if (others.length === 0) {
      this.#skipAtMs = nowMs
    } else if (this.#skipAtMs === NEVER) {
      this.#skipAtMs = nowMs + SKIP_WAIT_MS
      for (const peer of others) {
        this.#request(peer, 'behind')
      }
    }
  }

  #adoptCheckpoint(checkpoint: wire.Checkpoint): void {
    this.checkpoint = checkpoint

    for (const number of this.#decided.keys()) {
      if (number <= checkpoint.number) {
        this.#decided.delete(number)
      }
    }

    this.#candidates.clear()
    this.#skippers.clear()
    this.#skipAtMs = NEVER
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
      // We skip only when a checkpoint arrives (see `#skipTo`). Once a skip is planned, we
      // therefore ask the validators who have sent one before, so that one arrives after the wait.
      const isSkipping = this.#skipAtMs !== NEVER
      const asked = isSkipping ? peers.filter(({ id }) => this.#skippers.has(id)) : peers
      this.#requestFromOne(asked.length > 0 ? asked : peers, 'behind')
      return
    }

    const lacking = [...this.#unapproved.values()].filter(
      ({ digest }) => !this.#candidates.has(digest),
    )
    const findProposed = ({ id }: Peer) => lacking.find(({ proposer }) => proposer === id)
    const proposer = this.#requests.choose(peers.filter(findProposed), this.#context.random)
    if (proposer !== undefined) {
      this.#request(proposer, 'fetch', findProposed(proposer))
    }

    const isStuck = this.#requests.waitMs > 2 * TURN_MS
    if (isStuck) {
      const others = peers.filter((peer) => peer !== proposer)
      this.#requestFromOne(others, 'gossip')
    }
  }

  #requestFromOne(peers: readonly Peer[], reason: Sync['reason']): void {
    const peer = this.#requests.choose(peers, this.#context.random)
    if (peer !== undefined) {
      this.#request(peer, reason)
    }
  }

  #request(
    peer: Peer,
    reason: Sync['reason'],
    proposed = this.#decided.get(this.checkpoint.number + 1),
  ): void {
    this.#send(peer, {
      kind: 'sync',
      reason,
      number: this.checkpoint.number,
      digest: proposed?.digest ?? '',
      have: [...this.pool.pending.keys()],
    })
  }

  // ---- answering requests -----------------------------------------------------------------------

  #answerSync(peer: Peer, request: Sync, nowMs: number): void {
    const taken = take(this.#syncBuckets.get(peer.id) ?? FULL, SYNC_RATE, 1, nowMs)
    if (!taken.ok) {
      this.#effects.push({ kind: 'dropped', reason: 'rate-limited' })
      return
    }

    // Answers also count by their size, because a tiny request can have a large one.
    const answer = this.#buildAnswer(peer, request)
    const bytes =
      answer?.kind === 'checkpoint'
        ? answer.checkpoint.data.length
        : totalBytes(answer?.vertices ?? [])
    const costMs = (1_000 * bytes) / answerRateFor(peer.id, this.#context)
    this.#syncBuckets.set(peer.id, taken.paidUntilMs + costMs)

    if (answer !== undefined) {
      this.#send(peer, answer)
    }

    // The peer has pending vertices that we have never seen, so we fetch them. A device that does
    // not vote cannot propose, so this is the only way for its lost vertices to reach the
    // validators.
    const isUnknown = (id: string) => !this.pool.pending.has(id) && !this.pool.isSettled(id)
    if (request.reason === 'gossip' && request.have.some(isUnknown)) {
      this.#request(peer, 'fetch')
    }
  }

  /**
   * Returns the vertices that the peer lacks, either of the requested batch or else of the pool. A
   * peer that is behind gets our checkpoint if we no longer have the batch.
   */
  #buildAnswer(peer: Peer, request: Sync): Exclude<wire.Message, Sync> | undefined {
    const { reason, number, digest, have } = request
    const { checkpoint } = this
    const batch =
      this.#candidates.get(digest)?.batch ?? this.history.find((past) => past.digest === digest)
    if (batch === undefined && reason === 'behind') {
      return checkpoint.number > number ? { kind: 'checkpoint', checkpoint } : undefined
    }

    // Without a batch to send, we offer our pending vertices. Only a validator needs them, and only
    // if it is not ahead of us, in which case they may be final already.
    const wantsPending = this.#isValidator(peer.id) && number <= checkpoint.number
    const offered = batch?.vertices ?? (wantsPending ? this.pool.nextBatch() : [])
    const held = new Set(have)
    const vertices = offered.filter(({ id }) => !held.has(id))

    return vertices.length > 0 ? { kind: 'vertices', vertices } : undefined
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
