// The state machine of a DHT shard, which holds the records whose keys start with its prefix.
//
// A shard that grows too large or too busy splits into two children. No data is copied: the parent
// keeps its rows until they expire, redirects callers to its children, and answers the children's
// lookups for older records. Once the parent has no rows left it is "drained", and the children
// stop asking it.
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
import { isRoot, parentPrefix, SHARD_BITS_MAX } from '../key-space.ts'
import { DHT_TTL_MS_MAX } from '../limits.ts'
import { ProviderSelection } from '../provider-selection.ts'
import { movedTo } from '../shard-tree.ts'
import type { Moved, ShardAnswer, ShardRequest } from '../types.ts'
import { isWrite, refusal } from '../types.ts'
import type { ShardConfig } from './config.ts'
import { ExpirySweeper } from './expiry.ts'
import { ShardLoad } from './load.ts'
import type { ShardGauges } from './monitor.ts'
import { type Call, countRequests, createPendingCall, type PendingCall } from './pending-call.ts'
import { Quota } from './quota.ts'
import { lookupId, RecordView } from './record-view.ts'
import { executeRequest } from './request-handler.ts'
import { SplitNotifier } from './split-notifier.ts'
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
/**
 * Maximum number of requests that may wait for an answer from the parent shard. Each takes a few
 * KiB of memory. Further requests get `busy`.
 */
export const SHARD_HELD_MAX = 1_024
/**
 * Maximum number of round trips to the parent for one call. A second round trip is needed only if a
 * record expired during the first.
 */
const SHARD_ROUNDS_MAX = 3
/** The `retryAfterMs` of requests that fail because of the parent or the store. */
export const SHARD_RETRY_MS = 250

/**
 * What is known about the parent. `unknown`: it has not been asked yet. `split`: it may still have
 * rows. `drained`: it has no rows left, or this is a root shard.
 */
type ParentState = 'unknown' | 'split' | 'drained'

export class ShardMachine<Origin, Child>
  implements Machine<ShardInput<Origin, Child>, ShardEffect<Origin, Child>>
{
  readonly #prefix: string
  readonly #store: ShardStore
  readonly #config: ShardConfig
  readonly #selection: ProviderSelection
  readonly #load: ShardLoad
  readonly #sweeper: ExpirySweeper
  readonly #notifier: SplitNotifier
  /** The prefixes of the shards that have split, among this one and its descendants. */
  readonly #splits = new Set<string>()
  /** Calls that wait for the parent, by the token of the query. */
  readonly #pendingCalls = new Map<number, PendingCall<Origin, Child>>()
  /** Total number of requests in those calls. */
  #heldRequests = 0
  #nextToken = 0
  #parentState: ParentState
  /** True once a sweep has found this shard empty after its split. */
  #isDrained: boolean
  /**
   * The time by which every row from before the split has expired. From then on the shard counts as
   * drained, even if no sweep has confirmed it.
   */
  #drainedAtMs = NEVER
  /** Approximate number of records and providers. */
  #rowCount: number
  /** True if the shard has been written to since its size was last checked. */
  #hasGrown = true
  /** The row count in the store, which is updated after a change of `#storeCountEvery` rows. */
  #storedCount: number
  readonly #storeCountEvery: number
  /** True once `gauges` has been called. Only its first call may count the rows exactly. */
  #hasCheckedCount = false
  #effects: ShardEffect<Origin, Child>[] = []

  /** Loads the shard's state from the store, and propagates the store's errors. */
  constructor(prefix: string, store: ShardStore, config: ShardConfig, random: Random) {
    this.#prefix = prefix
    this.#store = store
    this.#config = config
    this.#selection = new ProviderSelection(random)
    this.#load = new ShardLoad(config.DHT_REQUESTS_PER_SECOND)
    this.#sweeper = new ExpirySweeper(store, config)
    this.#notifier = new SplitNotifier()

    const state = store.state()
    this.#rowCount = state.records
    this.#storedCount = state.records
    this.#storeCountEvery = Math.max(1, Math.floor(config.DHT_SPLIT_RECORDS / 64))
    this.#parentState = isRoot(prefix) || state.isParentDrained ? 'drained' : 'unknown'
    this.#isDrained = state.isDrained

    for (const split of store.splits()) {
      this.#splits.add(split.prefix)

      if (split.prefix === prefix) {
        this.#drainedAtMs = split.atMs + DHT_TTL_MS_MAX.value
      }

      if (!split.reported && !isRoot(prefix)) {
        this.#notifier.add(split.prefix)
      }
    }
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#sweeper.atMs, this.#notifier.atMs)
    return atMs === NEVER ? undefined : atMs
  }

  get records(): number {
    return this.#rowCount
  }

  get isSplit(): boolean {
    return this.#splits.has(this.#prefix)
  }

  /**
   * Returns the shard's gauges for monitoring. This reads from storage, and propagates the store's
   * errors.
   */
  gauges(): ShardGauges {
    // The stored row count may be off by up to `#storeCountEvery`. That error is too large for a
    // small shard, so a small shard counts its rows once.
    const isSmall = this.#rowCount < 8 * this.#storeCountEvery
    if (!this.#hasCheckedCount && isSmall) {
      this.#rowCount = this.#store.counted()
    }

    this.#hasCheckedCount = true
    return { records: this.#rowCount, bytes: this.#store.bytes, isSplit: this.isSplit }
  }

  stats(nowMs: number): ShardStats {
    const { version, leaves } = this.#redirect()
    return {
      isLeaf: !this.isSplit,
      leaves: leaves.length,
      version,
      records: this.#rowCount,
      bytes: this.#store.bytes,
      held: this.#heldRequests,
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

  #redirect(): Moved {
    return movedTo(this.#prefix, this.#splits)
  }

  // ---- requests ---------------------------------------------------------------------------------

  #onRequests(origin: Origin, requests: readonly ShardRequest[], nowMs: number): void {
    if (requests.length > SHARD_CALL_REQUESTS_MAX) {
      throw new RangeError(
        `a call may contain at most ${SHARD_CALL_REQUESTS_MAX} requests, not ${requests.length}`,
      )
    }

    if (this.isSplit) {
      return this.#answerAll(origin, requests, this.#redirect())
    }

    const admission = this.#load.admit(requests, nowMs)
    if (admission.kind === 'admitted') {
      const call = { kind: 'worker', origin, requests } as const
      this.#answerOrHold(createPendingCall(call), nowMs)
    } else {
      this.#answerAll(origin, requests, refusal('busy', admission.retryAfterMs))
    }

    this.#splitIfDue(nowMs)
  }

  /**
   * Answers the requests if no data is needed from the parent. If data is needed, it queries the
   * parent and holds the requests until the reply arrives.
   */
  #answerOrHold(pending: PendingCall<Origin, Child>, nowMs: number): void {
    const { call } = pending

    // The call may have come to the wrong shard. If we have split, a Worker is redirected to our
    // children. If we have not, a child's keys are still ours, so the child is redirected to us.
    const isKnownLeaf = this.#parentState !== 'unknown' && !this.isSplit
    const hasMoved = call.kind === 'worker' ? this.isSplit : isKnownLeaf
    if (hasMoved) {
      return this.#reject(pending, this.#redirect())
    }

    const mayParentHaveRows = this.#parentState !== 'drained'
    const view = new RecordView(
      this.#store,
      this.#prefix,
      pending.findings,
      mayParentHaveRows,
      nowMs,
    )
    const missing = this.#missingLookups(call, view)

    // A shard may answer only once its parent has split, but a caller can reach it before that. So
    // we ask the parent once, even if we need no rows from it. A child's lookup is exempt if we
    // have split ourselves, which proves that the parent has.
    const isInUse = this.#parentState !== 'unknown' || (call.kind === 'child' && this.isSplit)
    if (missing.length === 0 && isInUse) {
      return this.#answer(pending, view, nowMs)
    }

    const size = countRequests(call)
    if (pending.rounds >= SHARD_ROUNDS_MAX || this.#heldRequests + size > SHARD_HELD_MAX) {
      return this.#reject(pending)
    }

    pending.rounds++
    pending.lookups = missing

    const token = this.#nextToken++
    this.#pendingCalls.set(token, pending)
    this.#heldRequests += size
    this.#effects.push({ kind: 'queryParent', token, parent: this.#parentPrefix, lookups: missing })
  }

  /** Returns what the call still needs from the parent, without duplicates. */
  #missingLookups(call: Call<Origin, Child>, view: RecordView): ShardLookup[] {
    if (call.kind === 'child') {
      return call.lookups.filter((lookup) => view.isMissing(lookup))
    }

    const missing = new Map<string, ShardLookup>()
    for (const request of call.requests) {
      for (const lookup of view.missingFor(request)) {
        missing.set(lookupId(lookup), lookup)
      }
    }

    return [...missing.values()]
  }

  #answer({ call }: PendingCall<Origin, Child>, view: RecordView, nowMs: number): void {
    if (call.kind === 'child') {
      const findings = call.lookups.map((lookup) => view.find(lookup))

      // The child may stop asking once neither we nor our ancestors have any rows left.
      const hasNoRowsLeft = this.#isDrained || this.#drainedAtMs <= nowMs
      const isDrained = this.#parentState === 'drained' && hasNoRowsLeft
      const answer = { kind: 'split', isDrained, findings } as const
      this.#effects.push({ kind: 'answerChild', to: call.child, answer })
      return
    }

    const answers = this.#execute(call.requests, view, nowMs)
    if (answers === undefined) {
      this.#answerAll(call.origin, call.requests, refusal('internal', SHARD_RETRY_MS))
    } else {
      this.#effects.push({ kind: 'answer', to: call.origin, answers })
    }
  }

  /**
   * Executes the requests in order, in one transaction. Returns undefined if the store failed, in
   * which case nothing has changed.
   */
  #execute(
    requests: readonly ShardRequest[],
    view: RecordView,
    nowMs: number,
  ): ShardAnswer[] | undefined {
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
      this.#storeCountIfDue(this.#rowCount + quota.records)

      return answers
    }

    try {
      const answers = hasWrites ? store.atomically(executeAll) : executeAll()
      this.#rowCount += quota.records
      this.#hasGrown ||= hasWrites

      for (const answer of answers) {
        if (answer.kind === 'stored' && answer.isNew) {
          this.#sweeper.onRowAdded(answer.expiresAtMs, nowMs)
        }
      }

      return answers
    } catch (error) {
      this.#effects.push({ kind: 'storeFailed', error })
      return undefined
    }
  }

  #answerAll(to: Origin, requests: readonly ShardRequest[], answer: ShardAnswer): void {
    this.#effects.push({ kind: 'answer', to, answers: requests.map(() => answer) })
  }

  /**
   * Redirects the caller if `moved` is given, and answers `busy` if it is not. `busy` means that
   * the parent is unreachable, or that too many requests are already waiting for the parent.
   */
  #reject({ call }: PendingCall<Origin, Child>, moved?: Moved): void {
    if (call.kind === 'worker') {
      this.#answerAll(call.origin, call.requests, moved ?? refusal('busy', SHARD_RETRY_MS))
    } else {
      this.#effects.push({ kind: 'answerChild', to: call.child, answer: moved })
    }
  }

  // ---- the parent -------------------------------------------------------------------------------

  #onParentAnswer(token: number, answer: ParentAnswer | undefined, nowMs: number): void {
    const pending = this.#pendingCalls.get(token)
    if (pending === undefined) {
      return
    }

    this.#pendingCalls.delete(token)
    this.#heldRequests -= countRequests(pending.call)

    // The parent could not be reached, or it has not split and the caller must go there instead.
    if (answer?.kind !== 'split') {
      return this.#reject(pending, answer)
    }

    if (this.#parentState === 'unknown') {
      this.#parentState = 'split'
    }

    pending.findings.add(pending.lookups, answer.findings)

    // Marking the parent as drained is safe even while other requests are waiting for it, because
    // it has no rows for them either.
    if (answer.isDrained && this.#parentState === 'split') {
      this.#markParentDrained()
    }

    this.#answerOrHold(pending, nowMs)
    this.#splitIfDue(nowMs)
  }

  #markParentDrained(): void {
    this.#parentState = 'drained'
    if (this.#store.exists) {
      this.#tryWrite(() => this.#writeState(this.#rowCount))
    }
  }

  #reportSplits(nowMs: number): void {
    const prefixes = this.#notifier.takeDue(nowMs)
    if (prefixes.length > 0) {
      this.#effects.push({ kind: 'reportSplit', parent: this.#parentPrefix, prefixes })
    }
  }

  #onSplitReported(prefixes: readonly string[], ok: boolean, nowMs: number): void {
    if (!ok) {
      return this.#notifier.postpone(nowMs)
    }

    const markReported = () => {
      for (const split of this.#store.splits()) {
        if (prefixes.includes(split.prefix)) {
          this.#store.putSplit({ ...split, reported: true })
        }
      }
    }

    this.#tryWrite(() => this.#store.atomically(markReported))
    this.#notifier.acknowledged(prefixes)
  }

  // ---- splits -----------------------------------------------------------------------------------

  get #isTooBig(): boolean {
    return (
      this.#rowCount > this.#config.DHT_SPLIT_RECORDS ||
      this.#store.bytes > this.#config.DHT_SPLIT_BYTES
    )
  }

  get #isAtMaxDepth(): boolean {
    return this.#prefix.length >= SHARD_BITS_MAX
  }

  #splitIfDue(nowMs: number): void {
    if (this.isSplit || this.#isAtMaxDepth || this.#parentState === 'unknown') {
      return
    }

    // Reading the database's size costs as much as a `get`, so the size is checked only after
    // writes.
    const isTooBig = this.#hasGrown && this.#isTooBig
    this.#hasGrown = isTooBig // If the split below fails, the next call checks again.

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
    const newSplits = prefixes.filter(
      (prefix) => prefix.startsWith(this.#prefix) && !this.#splits.has(prefix),
    )
    if (newSplits.length === 0) {
      return
    }

    const reported = isRoot(this.#prefix) // A root has no parent to report to.
    this.#store.atomically(() => {
      for (const prefix of newSplits) {
        this.#store.putSplit({ prefix, atMs: nowMs, reported })
      }

      this.#writeState(this.#rowCount)
    })

    for (const prefix of newSplits) {
      this.#splits.add(prefix)

      if (!reported) {
        this.#notifier.add(prefix)
      }

      if (prefix !== this.#prefix) {
        continue
      }

      this.#drainedAtMs = nowMs + DHT_TTL_MS_MAX.value

      // A sweep in progress may have missed rows written before the split. Restart it, so that its
      // row count is accurate.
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
      this.#rowCount = Math.max(0, this.#rowCount - swept.deleted)

      const hasMorePages = swept.remaining === undefined
      if (hasMorePages) {
        return
      }

      // A complete sweep has counted every row, which corrects our estimate.
      this.#rowCount = swept.remaining

      if (this.isSplit && swept.remaining === 0) {
        this.#isDrained = true
      }

      this.#tryWrite(() => this.#writeState(this.#rowCount))
    } catch (error) {
      this.#sweeper.restart(nowMs)
      this.#effects.push({ kind: 'storeFailed', error })
    }
  }

  #writeState(records: number): void {
    this.#store.setState({
      records,
      isParentDrained: this.#parentState === 'drained',
      isDrained: this.#isDrained,
    })

    this.#storedCount = records
  }

  /**
   * Persists the row count only after it has changed substantially, because persisting every change
   * would double the cost of a `put`.
   */
  #storeCountIfDue(records: number): void {
    if (Math.abs(records - this.#storedCount) >= this.#storeCountEvery) {
      this.#writeState(records)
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
