// The state machine of one member of a DAG. The host verifies signatures, and connects the machine to the agreement.
//
// An author sends each vertex to all members at once. The members take turns to propose the oldest pending vertices as the next batch. A
// member approves a proposal only once it holds every ancestor of the tips, has validated them, and has computed the same order and
// checkpoint as the proposer. It stores the batch before it approves, so honest members can supply every batch that is ever decided.
//
// Whatever is missing is requested with `sync`. The answer is a single message, and a proposal is checked against that message as well as
// the pool. A hostile author can therefore fill its share of two members' pools with different vertices, and still not stop them from
// approving each other's proposals. A member that is behind replays the decided batches, or jumps to a checkpoint if they have been pruned.

import * as t from '../core/base/codec.ts'
import type { Machine, Random } from '../core/base/machine-interface.ts'
import { NEVER } from '../core/base/units.ts'
import { type Apply, type Batch, batchOf, bytesOf, FIRST_CHECKPOINT } from './batch.ts'
import { CHECKPOINT, type Checkpoint, digestOf, type Message, SUMMARY, type Vertex } from './crypto/wire.ts'
import { HISTORY_BYTES_MAX, LIFETIME_CHECKPOINTS, pendingBytesMax } from './limits.ts'
import { Pool } from './pool.ts'

/** How often the machine checks its deadlines while it has work. */
const TICK_MS = 100
/** How long a member has to get its proposal decided, before the next member makes one. */
const TURN_MS = 3_000
/** The first wait for missing vertices, which may still be on their way, and the shortest interval at which we answer the same request. */
const SYNC_MIN_MS = 500
const SYNC_MAX_MS = 8_000
/** A proposal that omits a vertex which has been ready for this many checkpoints is approved only after `OMISSION_DELAY_MS`. */
const OVERDUE_CHECKPOINTS = 4
const OMISSION_DELAY_MS = 3 * TURN_MS

export interface Peer {
  readonly id: string
  readonly connectionId: string
}

/** What the machine reads from the agreement and the application. */
export interface Context {
  readonly self: string
  readonly batchMs: number
  readonly random: Random
  readonly apply: Apply
  validate(vertex: Vertex): boolean
  members(): readonly string[]
  /** The endpoints of members that are present, including our own other tabs and devices. */
  peers(): readonly Peer[]
  /** True if this tab votes, and the agreement has a quorum. */
  mayPropose(): boolean
}

export type Input =
  | { readonly kind: 'restore'; readonly checkpoint: Checkpoint; readonly batches: readonly Vertex[][] }
  | { readonly kind: 'append'; readonly vertex: Vertex }
  | { readonly kind: 'message'; readonly from: Peer; readonly message: Message }
  /** The agreement asks whether we approve a proposal, or no longer needs to know. */
  | { readonly kind: 'asked'; readonly id: string; readonly proposer: string; readonly summary: Uint8Array }
  | { readonly kind: 'unasked'; readonly id: string }
  | { readonly kind: 'decided'; readonly summary: Uint8Array }
  | { readonly kind: 'membersChanged' | 'proposalFailed' | 'wake' }

export type Effect =
  | { readonly kind: 'send'; readonly to: readonly Peer[]; readonly message: Message }
  | { readonly kind: 'ready'; readonly vertex: Vertex }
  | { readonly kind: 'propose'; readonly summary: Uint8Array }
  /** The host stores the batch, and then approves the proposal. */
  | { readonly kind: 'approve'; readonly id: string; readonly batch: Batch }
  /** `batch` is undefined if we have skipped to this checkpoint. */
  | { readonly kind: 'checkpoint'; readonly checkpoint: Checkpoint; readonly batch: Batch | undefined }
  | { readonly kind: 'dropped'; readonly reason: 'not-a-member' | 'invalid' | 'over-window' | 'rate-limited' }
  /** Our `apply` has computed something other than what the members decided. */
  | { readonly kind: 'mismatch' }

/** A summary that was proposed or decided. `isWrong` is set once we have computed a different one from its tips. */
type Claim = t.Infer<typeof SUMMARY> & { readonly digest: string; isWrong?: boolean }
type Sync = Extract<Message, { kind: 'sync' }>
type Find = (id: string) => Vertex | undefined

export class DagMachine implements Machine<Input, Effect> {
  checkpoint = FIRST_CHECKPOINT
  /** The number of the newest decision. We are behind while it is greater than the checkpoint's. */
  newest = 0
  wakeAtMs: number | undefined
  readonly pool = new Pool()
  readonly history: Batch[] = []
  readonly #context: Context
  #effects: Effect[] = []
  readonly #decided = new Map<number, Claim>()
  readonly #questions = new Map<string, Claim & { readonly proposer: string }>()
  /** The batches that may be decided next, by digest. We keep one for each proposer, and never replace it, because it may be locked. */
  readonly #candidates = new Map<string, [Batch, Checkpoint]>()
  readonly #proposers = new Set<string>()
  readonly #answered = new Map<string, { readonly atMs: number; readonly number: number }>()
  #hasProposed = false
  #turnsBeginAtMs = 0
  #syncAtMs = NEVER
  #syncWaitMs = SYNC_MIN_MS

  constructor(context: Context) {
    this.#context = context
  }

  get isBehind(): boolean {
    return this.newest > this.checkpoint.number
  }

  receive(input: Input, nowMs: number): readonly Effect[] {
    const { number } = this.checkpoint
    this.#handle(input, nowMs)
    const message = input.kind === 'message' ? input.message : undefined
    const received = new Map(
      message?.kind === 'vertices' ? message.vertices.map((each) => [each.id, each]) : [],
    )
    while (this.#replay((id) => this.pool.get(id) ?? received.get(id), nowMs));
    for (const vertex of received.values()) this.#admit(vertex)
    for (const vertex of this.pool.promote(nowMs)) this.#effects.push({ kind: 'ready', vertex })
    if (!this.isBehind) {
      this.#vote(received, nowMs)
      this.#propose(nowMs)
    } else if (input.kind === 'message' && this.checkpoint.number > number)
      this.#request(input.from, 'behind')
    const isVoteDue = this.#questions.size + this.pool.ready.size > 0
    const hasWork = isVoteDue || this.isBehind || this.pool.waiting.size > 0
    if (nowMs >= this.#syncAtMs) this.#sync(nowMs)
    this.#syncAtMs = hasWork ? Math.min(this.#syncAtMs, nowMs + this.#syncWaitMs) : NEVER
    this.wakeAtMs = isVoteDue ? nowMs + TICK_MS : hasWork ? this.#syncAtMs : undefined
    return this.#effects.splice(0)
  }

  #handle(input: Input, nowMs: number): void {
    switch (input.kind) {
      case 'restore':
        this.#advance(input.checkpoint, nowMs)
        for (const vertices of input.batches)
          this.#keep(batchOf(this.checkpoint, vertices, this.#context.apply))
        return
      case 'append':
        if (this.pool.get(input.vertex.id) === undefined) this.pool.add(input.vertex)
        return this.#send(this.#context.peers(), { kind: 'vertices', vertices: [input.vertex] })
      case 'message':
        if (input.message.kind === 'sync') return this.#answer(input.from, input.message, nowMs)
        return input.message.kind === 'checkpoint' ? this.#skipTo(input.message.checkpoint, nowMs) : undefined
      case 'asked': {
        const claim = claimOf(input.summary)
        this.#syncAtMs = Math.min(this.#syncAtMs, nowMs + SYNC_MIN_MS)
        return void (claim && this.#questions.set(input.id, { ...claim, proposer: input.proposer }))
      }
      case 'unasked':
        return void this.#questions.delete(input.id)
      case 'decided': {
        const claim = claimOf(input.summary)
        if (claim === undefined || claim.number <= Math.max(this.newest, this.checkpoint.number)) return
        if (!this.isBehind) this.#syncAtMs = nowMs + SYNC_MIN_MS
        this.newest = claim.number
        return void this.#decided.set(claim.number, claim)
      }
      case 'membersChanged':
        return this.pool.prune(this.checkpoint, this.#context.members())
      case 'proposalFailed':
        this.#hasProposed = false
        this.#turnsBeginAtMs = nowMs + TURN_MS
    }
  }

  #admit(vertex: Vertex): void {
    if (this.pool.isSettled(vertex.id) || this.pool.get(vertex.id) !== undefined) return
    const bytes = this.pool.bytesOf(vertex.author) + vertex.bytes.length
    const reason =
      bytes > pendingBytesMax(this.#context.members().length) ? 'over-window' : this.#fault(vertex)
    if (reason === undefined) this.pool.add(vertex)
    else this.#effects.push({ kind: 'dropped', reason })
  }

  #fault(vertex: Vertex): 'not-a-member' | 'invalid' | undefined {
    if (!this.#context.members().includes(vertex.author)) return 'not-a-member'
    return this.#context.validate(vertex) ? undefined : 'invalid'
  }

  /** Returns the batch that the claim describes, or undefined if vertices are missing or the claim is wrong. */
  #compute(claim: Claim, find: Find): [Batch, Checkpoint] | undefined {
    if (this.#candidates.has(claim.digest) || claim.isWrong) return this.#candidates.get(claim.digest)
    const vertices = this.pool.ancestry(claim.tips, find)
    if (vertices === undefined) return undefined
    const result = batchOf(this.checkpoint, vertices, this.#context.apply)
    claim.isWrong = result[0].digest !== claim.digest || vertices.length === 0
    return claim.isWrong ? undefined : result
  }

  #keep(result: [Batch, Checkpoint]): Batch {
    this.#candidates.set(result[0].digest, result)
    return result[0]
  }

  #vote(received: ReadonlyMap<string, Vertex>, nowMs: number): void {
    const find = (id: string) => {
      const vertex = received.get(id)
      return this.pool.get(id) ?? (vertex && this.#fault(vertex) === undefined ? vertex : undefined)
    }
    for (const [id, question] of this.#questions) {
      const isKept = this.#candidates.has(question.digest)
      const isPossible = question.number === this.checkpoint.number + 1 && !question.isWrong
      if (!isPossible || (!isKept && this.#proposers.has(question.proposer))) {
        this.#questions.delete(id)
        continue
      }
      const result = this.#compute(question, find)
      if (result === undefined) continue
      this.#proposers.add(question.proposer)
      const batch = this.#keep(result)
      // Without this delay, a quick hostile proposer could keep omitting a vertex until it expires. A refusal would risk a deadlock.
      if (nowMs < this.#turnsBeginAtMs + OMISSION_DELAY_MS && this.#omitsOverdue(batch)) continue
      this.#questions.delete(id)
      this.#effects.push({ kind: 'approve', id, batch })
    }
  }

  #omitsOverdue({ vertices }: Batch): boolean {
    const included = new Set(vertices.map(({ id }) => id))
    const overdue = this.checkpoint.number - OVERDUE_CHECKPOINTS
    return this.pool.oldest().some(({ vertex, number }) => number <= overdue && !included.has(vertex.id))
  }

  #propose(nowMs: number): void {
    const { self, batchMs, apply } = this.#context
    const [first] = this.pool.ready.values()
    if (first === undefined || this.#hasProposed) return
    const beginMs = Math.max(first.atMs + batchMs, this.#turnsBeginAtMs)
    if (nowMs < beginMs || !this.#context.mayPropose()) return
    const present = [...new Set([self, ...this.#context.peers().map(({ id }) => id)])].sort()
    if (nowMs < beginMs + TURN_MS * ((present.indexOf(self) + this.checkpoint.number) % present.length))
      return
    this.#hasProposed = true
    const vertices = this.pool.oldest().map(({ vertex }) => vertex)
    this.#effects.push({
      kind: 'propose',
      summary: this.#keep(batchOf(this.checkpoint, vertices, apply)).summary,
    })
  }

  /** Applies the next decision, and returns true if that was possible. Its vertices need no validation, because a quorum has done that. */
  #replay(find: Find, nowMs: number): boolean {
    const claim = this.#decided.get(this.checkpoint.number + 1)
    if (claim === undefined || claim.isWrong) return false
    const result = this.#compute(claim, find)
    if (claim.isWrong) this.#effects.push({ kind: 'mismatch' })
    if (result === undefined) return false
    const [batch, checkpoint] = result
    this.history.push(batch)
    const size = () => bytesOf(this.history.flatMap(({ vertices }) => vertices))
    while (this.history.length > LIFETIME_CHECKPOINTS || size() > HISTORY_BYTES_MAX) this.history.shift()
    this.#advance(checkpoint, nowMs)
    this.#effects.push({ kind: 'checkpoint', checkpoint, batch })
    return true
  }

  #skipTo(bytes: Uint8Array, nowMs: number): void {
    const digest = digestOf(bytes)
    if (![...this.#decided.values()].some((claim) => claim.checkpoint === digest)) return
    const checkpoint = t.decode(CHECKPOINT, bytes)
    this.history.length = 0
    this.#advance(checkpoint, nowMs)
    this.#effects.push({ kind: 'checkpoint', checkpoint, batch: undefined })
  }

  #advance(checkpoint: Checkpoint, nowMs: number): void {
    this.checkpoint = checkpoint
    for (const number of this.#decided.keys()) if (number <= checkpoint.number) this.#decided.delete(number)
    this.pool.prune(checkpoint, this.#context.members())
    this.#candidates.clear()
    this.#proposers.clear()
    this.#hasProposed = false
    this.#turnsBeginAtMs = nowMs
    this.#syncWaitMs = SYNC_MIN_MS
    this.#syncAtMs = NEVER
  }

  /** Asks proposers for their batches. If we are behind or our vertices are not getting final, it also asks a random member. */
  #sync(nowMs: number): void {
    const peers = this.#context.peers()
    const anyone = peers[Math.floor(this.#context.random() * peers.length)]
    const lacking = [...this.#questions.values()].filter(({ digest }) => !this.#candidates.has(digest))
    for (const peer of peers) {
      const question = lacking.find(({ proposer }) => proposer === peer.id)
      if (this.isBehind) peer === anyone && this.#request(peer, 'behind')
      else if (question !== undefined) this.#request(peer, 'vote', question.digest)
      else if (peer === anyone && this.#syncWaitMs > TURN_MS) this.#request(peer, 'gossip')
    }
    this.#syncWaitMs = Math.min(2 * this.#syncWaitMs, SYNC_MAX_MS)
    this.#syncAtMs = nowMs + this.#syncWaitMs
  }

  #request(peer: Peer, reason: Sync['reason'], digest = ''): void {
    const { number } = this.checkpoint
    const next = this.#decided.get(number + 1)
    const batch = next === undefined || next.isWrong ? digest : next.digest
    const have = [...this.pool.ready.keys(), ...this.pool.waiting.keys()]
    this.#send([peer], { kind: 'sync', number, reason, batch, have })
  }

  #answer(peer: Peer, { number, reason, batch: digest, have }: Sync, nowMs: number): void {
    const last = this.#answered.get(peer.id)
    const batch = this.#candidates.get(digest)?.[0] ?? this.history.find((each) => each.digest === digest)
    const isNextBatch = batch !== undefined && batch.number > (last?.number ?? 0)
    if (last !== undefined && nowMs < last.atMs + SYNC_MIN_MS && !isNextBatch)
      return void this.#effects.push({ kind: 'dropped', reason: 'rate-limited' })
    this.#answered.set(peer.id, { atMs: nowMs, number: Math.max(batch?.number ?? 0, last?.number ?? 0) })
    if (batch === undefined && reason === 'behind' && number < this.checkpoint.number)
      return this.#send([peer], { kind: 'checkpoint', checkpoint: t.encode(CHECKPOINT, this.checkpoint) })
    const held = new Set(have)
    const offered = batch?.vertices ?? this.pool.oldest().map(({ vertex }) => vertex)
    const vertices = offered.filter(({ id }) => !held.has(id))
    if (vertices.length > 0) this.#send([peer], { kind: 'vertices', vertices })
    if (reason === 'gossip' && have.some((id) => !this.pool.get(id) && !this.pool.isSettled(id)))
      this.#request(peer, 'reply')
  }

  #send(to: readonly Peer[], message: Message): void {
    this.#effects.push({ kind: 'send', to, message })
  }
}

function claimOf(summary: Uint8Array): Claim | undefined {
  const fields = t.tryDecode(SUMMARY, summary)
  return fields && { ...fields, digest: digestOf(summary) }
}
