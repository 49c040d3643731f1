// The state machine of a DHT shard, which holds the records whose keys start with its prefix.
//
// A shard that grows too large or too busy splits into two children. No data is copied: the parent
// keeps its rows until they expire, redirects callers to its children, and answers the children's
// lookups for older records. Once the parent has no rows left it is "drained", and the children
// stop asking it.
//
// A Worker chooses the shard that it calls, and may reach a child whose parent has not split yet.
// So a new child first asks its parent. Until then, `#state.parent` is `unknown`.
//
// Invariants
// 1. A record that was acknowledged with `stored` can be found until it expires, either in this
//    shard or in its parent.
// 2. An expired record is never served, even before it is deleted, and no older record reappears in
//    its place.
// 3. A shard accepts writes only if it has not split itself, and is a root or has a parent that has
//    split.
// 4. A shard that has split stores no new records, and answers requests that were still waiting for
//    its parent with `moved`. Rows that a child has read from it therefore stay valid.
// 5. The in-memory state mirrors the store. A failed write changes neither.

import type { Machine, Random } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { parentPrefix, SHARD_BITS_MAX } from '../key-space.ts'
import { ProviderSelection } from '../provider-selection.ts'
import type { Moved, ShardAnswer, ShardRequest } from '../types.ts'
import { isWrite, refusal } from '../types.ts'
import type { ShardConfig } from './config.ts'
import { ExpirySweeper } from './expiry.ts'
import { KnownSplits } from './known-splits.ts'
import { ShardLoad } from './load.ts'
import type { ShardGauges } from './monitor.ts'
import {
  type Call,
  type ChildCall,
  createPendingCall,
  HeldCalls,
  type PendingCall,
  type WorkerCall,
} from './pending-call.ts'
import { Quota } from './quota.ts'
import { RecordView } from './record-view.ts'
import { executeRequest } from './request-handler.ts'
import { TrackedState } from './tracked-state.ts'
import type {
  ParentAnswer,
  ShardEffect,
  ShardInput,
  ShardLookup,
  ShardStats,
  ShardStore,
} from './types.ts'

/**
 * Maximum number of requests in one call. Their answers total at most 16 MiB, half of the RPC size
 * limit. Only our own code calls shards, so exceeding this throws a RangeError.
 */
export const SHARD_CALL_REQUESTS_MAX = 256
/** The `retryAfterMs` of requests that fail because of the parent or the store. */
export const SHARD_RETRY_MS = 250

/** `Origin` and `Child` are the handles with which the host identifies a Worker and a child. */
export class ShardMachine<Origin, Child>
  implements Machine<ShardInput<Origin, Child>, ShardEffect<Origin, Child>>
{
  readonly #prefix: string
  readonly #store: ShardStore
  readonly #config: ShardConfig
  readonly #selection: ProviderSelection
  readonly #load: ShardLoad
  readonly #sweeper: ExpirySweeper
  readonly #state: TrackedState
  readonly #splits: KnownSplits
  readonly #heldCalls = new HeldCalls<Origin, Child>()
  /** Set by every write, and cleared once the shard is found to be within its size limits. */
  #needsSizeCheck = true
  #effects: ShardEffect<Origin, Child>[] = []

  /** Loads the shard's state from the store, and propagates the store's errors. */
  constructor(prefix: string, store: ShardStore, config: ShardConfig, random: Random) {
    this.#prefix = prefix
    this.#store = store
    this.#config = config
    this.#selection = new ProviderSelection(random)
    this.#load = new ShardLoad(config.DHT_REQUESTS_PER_SECOND)
    this.#sweeper = new ExpirySweeper(store, config)
    this.#state = new TrackedState(prefix, store, config)
    this.#splits = new KnownSplits(prefix, store, this.#state)
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#sweeper.dueAtMs, this.#splits.notifier.dueAtMs)
    return atMs === NEVER ? undefined : atMs
  }

  get records(): number {
    return this.#state.rowCount
  }

  get isSplit(): boolean {
    return this.#splits.hasShardSplit
  }

  /**
   * Returns the shard's gauges for monitoring. This reads from storage, and propagates the store's
   * errors.
   */
  gauges(): ShardGauges {
    this.#state.recountOnceIfSmall()
    return { records: this.#state.rowCount, bytes: this.#store.bytes, isSplit: this.isSplit }
  }

  stats(nowMs: number): ShardStats {
    const { version, leaves } = this.#splits.redirect()
    return {
      isLeaf: !this.isSplit,
      leaves: leaves.length,
      version,
      records: this.#state.rowCount,
      bytes: this.#store.bytes,
      held: this.#heldCalls.requestCount,
      perSecond: this.#load.perSecond(nowMs),
    }
  }

  receive(input: ShardInput<Origin, Child>, nowMs: number): readonly ShardEffect<Origin, Child>[] {
    this.#effects = []

    switch (input.kind) {
      case 'requests':
        this.#onRequests(input.origin, input.requests, nowMs)
        break
      case 'childLookups': {
        const call = { kind: 'child', child: input.child, lookups: input.lookups } as const
        this.#answerOrHold(createPendingCall(call), nowMs)
        break
      }
      case 'parentAnswered':
        this.#onParentAnswer(input.token, input.answer, nowMs)
        break
      case 'childSplit':
        this.#recordSplits(input.prefixes, nowMs)
        break
      case 'splitReported':
        this.#onSplitReported(input.prefixes, input.ok, nowMs)
        break
      case 'wake':
        this.#sweep(nowMs)
        break
    }

    this.#reportSplits(nowMs)
    return this.#effects
  }

  get #parentPrefix(): string {
    return parentPrefix(this.#prefix) ?? ''
  }

  // ---- requests ---------------------------------------------------------------------------------

  #onRequests(origin: Origin, requests: readonly ShardRequest[], nowMs: number): void {
    if (requests.length > SHARD_CALL_REQUESTS_MAX) {
      throw new RangeError(
        `a call may contain at most ${SHARD_CALL_REQUESTS_MAX} requests, not ${requests.length}`,
      )
    }

    if (this.isSplit) {
      return this.#answerAll(origin, requests, this.#splits.redirect())
    }

    const admission = this.#load.admit(requests, nowMs)
    if (admission.ok) {
      const call = { kind: 'worker', origin, requests } as const
      this.#answerOrHold(createPendingCall(call), nowMs)
    } else {
      this.#answerAll(origin, requests, refusal('busy', admission.retryAfterMs))
    }

    this.#splitIfDue(nowMs)
  }

  /** Answers the call, or holds it while the parent is asked for the rows that it needs. */
  #answerOrHold(pending: PendingCall<Origin, Child>, nowMs: number): void {
    const { call, findings } = pending
    const mayParentHaveRows = this.#state.parent !== 'drained'
    const view = new RecordView(this.#store, this.#prefix, findings, mayParentHaveRows, nowMs)

    if (call.kind === 'worker') {
      this.#serveWorker(call, pending, view, nowMs)
    } else {
      this.#serveChild(call, pending, view, nowMs)
    }
  }

  #serveWorker(
    call: WorkerCall<Origin>,
    pending: PendingCall<Origin, Child>,
    view: RecordView,
    nowMs: number,
  ): void {
    // We may have split while the call was waiting for the parent.
    if (this.isSplit) {
      return this.#redirect(call, this.#splits.redirect())
    }

    // A shard may answer only once its parent has split, but a caller can reach it before that. So
    // we ask the parent once, even if we need no rows from it.
    const missing = view.listMissingLookups(call.requests)
    if (missing.length > 0 || this.#state.parent === 'unknown') {
      return this.#queryParent(pending, missing)
    }

    const answers = this.#execute(call.requests, view, nowMs)
    this.#effects.push({ kind: 'answer', to: call.origin, answers })
  }

  #serveChild(
    call: ChildCall<Child>,
    pending: PendingCall<Origin, Child>,
    view: RecordView,
    nowMs: number,
  ): void {
    // A child can be called before we have split. If our own parent has split (or we have none),
    // the child's keys are still ours, so we tell it to send its caller to us.
    const isInCharge = !this.isSplit && this.#state.parent !== 'unknown'
    if (isInCharge) {
      return this.#redirect(call, this.#splits.redirect())
    }

    // If we have not split, only the parent can say whether those keys are ours or still its own.
    const missing = call.lookups.filter((lookup) => view.isMissing(lookup))
    if (missing.length > 0 || !this.isSplit) {
      return this.#queryParent(pending, missing)
    }

    const findings = call.lookups.map((lookup) => view.find(lookup))

    // The child may stop asking once neither we nor our ancestors have any rows left.
    const hasNoRowsLeft = this.#state.isDrained || this.#splits.rowsExpireAtMs <= nowMs
    const isDrained = this.#state.parent === 'drained' && hasNoRowsLeft
    const answer = { kind: 'split', isDrained, findings } as const
    this.#effects.push({ kind: 'answerChild', to: call.child, answer })
  }

  /**
   * Executes the requests in order, in one transaction. If the store fails, nothing changes and all
   * of them are refused.
   */
  #execute(requests: readonly ShardRequest[], view: RecordView, nowMs: number): ShardAnswer[] {
    const prefix = this.#prefix
    const store = this.#store
    const quota = new Quota(store, this.#config)
    const isFull = this.#isAtMaxDepth && this.#isTooBig

    // Reads are synchronous and cannot be interleaved, so they skip the transaction, which would
    // cost more than the read itself.
    const hasWrites = requests.some(isWrite)
    const executeAll = () => {
      const context = { store, quota, view, selection: this.#selection, prefix, isFull, nowMs }
      const answers = requests.map((request) => executeRequest(context, request))
      quota.flush()
      this.#state.saveIfDrifted(this.#state.rowCount + quota.addedRows)

      return answers
    }

    try {
      const answers = hasWrites ? store.atomically(executeAll) : executeAll()
      this.#state.onRowsAdded(quota.addedRows)
      this.#needsSizeCheck ||= hasWrites

      for (const answer of answers) {
        if (answer.kind === 'stored' && answer.isNew) {
          this.#sweeper.onRowAdded(answer.expiresAtMs, nowMs)
        }
      }

      return answers
    } catch (error) {
      this.#effects.push({ kind: 'storeFailed', error })
      return requests.map(() => refusal('internal', SHARD_RETRY_MS))
    }
  }

  #answerAll(to: Origin, requests: readonly ShardRequest[], answer: ShardAnswer): void {
    this.#effects.push({ kind: 'answer', to, answers: requests.map(() => answer) })
  }

  #redirect(call: Call<Origin, Child>, moved: Moved): void {
    if (call.kind === 'worker') {
      this.#answerAll(call.origin, call.requests, moved)
    } else {
      this.#effects.push({ kind: 'answerChild', to: call.child, answer: moved })
    }
  }

  #refuseAsBusy(call: Call<Origin, Child>): void {
    if (call.kind === 'worker') {
      this.#answerAll(call.origin, call.requests, refusal('busy', SHARD_RETRY_MS))
    } else {
      this.#effects.push({ kind: 'answerChild', to: call.child, answer: undefined })
    }
  }

  // ---- the parent -------------------------------------------------------------------------------

  /** Holds the call until the parent has answered these lookups. */
  #queryParent(pending: PendingCall<Origin, Child>, lookups: readonly ShardLookup[]): void {
    const token = this.#heldCalls.hold(pending, lookups)
    if (token === undefined) {
      return this.#refuseAsBusy(pending.call)
    }

    this.#effects.push({ kind: 'queryParent', token, parent: this.#parentPrefix, lookups })
  }

  /** `answer` is undefined if the parent is busy or cannot be reached. */
  #onParentAnswer(token: number, answer: ParentAnswer | undefined, nowMs: number): void {
    const pending = this.#heldCalls.release(token)
    if (pending === undefined) {
      return
    }

    if (answer === undefined) {
      return this.#refuseAsBusy(pending.call)
    }

    // The parent has not split, so the caller must go there instead.
    if (answer.kind === 'moved') {
      return this.#redirect(pending.call, answer)
    }

    this.#state.onParentSplit()
    pending.findings.add(pending.lookups, answer.findings)

    // Marking the parent as drained is safe even while other requests are waiting for it, because
    // it has no rows for them either.
    if (answer.isDrained && this.#state.parent === 'split') {
      this.#markParentDrained()
    }

    this.#answerOrHold(pending, nowMs)
    this.#splitIfDue(nowMs)
  }

  #markParentDrained(): void {
    this.#state.onParentDrained()
    if (this.#store.exists) {
      this.#tryWrite(() => this.#state.save())
    }
  }

  #reportSplits(nowMs: number): void {
    const prefixes = this.#splits.notifier.takeDue(nowMs)
    if (prefixes.length > 0) {
      this.#effects.push({ kind: 'reportSplit', parent: this.#parentPrefix, prefixes })
    }
  }

  #onSplitReported(prefixes: readonly string[], ok: boolean, nowMs: number): void {
    if (!ok) {
      return this.#splits.notifier.postpone(nowMs)
    }

    this.#tryWrite(() => this.#splits.markReported(prefixes))
  }

  // ---- splits -----------------------------------------------------------------------------------

  get #isTooBig(): boolean {
    return (
      this.#state.rowCount > this.#config.DHT_SPLIT_RECORDS ||
      this.#store.bytes > this.#config.DHT_SPLIT_BYTES
    )
  }

  get #isAtMaxDepth(): boolean {
    return this.#prefix.length >= SHARD_BITS_MAX
  }

  #splitIfDue(nowMs: number): void {
    if (this.isSplit || this.#isAtMaxDepth || this.#state.parent === 'unknown') {
      return
    }

    // Reading the database's size costs as much as a `get`, so the size is checked only after
    // writes. The flag stays set while the shard is too big, in case the split below fails.
    const isTooBig = this.#needsSizeCheck && this.#isTooBig
    if (!isTooBig) {
      this.#needsSizeCheck = false
    }

    const isTooBusy = this.#load.perSecond(nowMs) > this.#config.DHT_SPLIT_PER_SECOND
    if (isTooBig || isTooBusy) {
      this.#tryWrite(() => this.#recordSplits([this.#prefix], nowMs))
    }
  }

  /**
   * Records splits of this shard or its descendants. If the store throws, the error propagates and
   * the child will report the split again.
   */
  #recordSplits(prefixes: readonly string[], nowMs: number): void {
    const wasSplit = this.isSplit
    this.#splits.add(prefixes, nowMs)

    // A sweep in progress may have missed rows written before our split. Restart it, so that its
    // row count is accurate.
    if (this.isSplit && !wasSplit) {
      this.#sweeper.restart(nowMs)
    }
  }

  // ---- sweeps -----------------------------------------------------------------------------------

  #sweep(nowMs: number): void {
    if (!this.#store.exists || !this.#sweeper.isDue(nowMs)) {
      return
    }

    try {
      const swept = this.#sweeper.sweepPage(nowMs)
      this.#state.onRowsDeleted(swept.deleted)

      if (swept.isComplete) {
        this.#state.onRowsCounted(swept.kept, { hasSplit: this.isSplit })
        this.#tryWrite(() => this.#state.save())
      }
    } catch (error) {
      this.#sweeper.restart(nowMs)
      this.#effects.push({ kind: 'storeFailed', error })
    }
  }

  /** Runs a write, and reports a failure of the store as an effect. */
  #tryWrite(work: () => void): void {
    try {
      work()
    } catch (error) {
      this.#effects.push({ kind: 'storeFailed', error })
    }
  }
}
