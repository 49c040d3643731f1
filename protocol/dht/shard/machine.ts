// The state machine of a DHT shard, which holds the records whose keys start with its prefix.
//
// A shard that grows too large or too busy splits into two children. No data is copied: the parent
// keeps its rows until they expire, redirects callers to its children, and answers the children's
// lookups for older records. Once the parent has no rows left it is "drained", and the children
// stop asking it. Each split is also reported upwards, so that every ancestor can redirect callers
// to the right shard in one step.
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
import { type Rate, RateLimiter, type TakeResult } from '../../core/base/token-bucket.ts'
import { NEVER } from '../../core/base/units.ts'
import { parentPrefix, SHARD_BITS_MAX } from '../key-space.ts'
import { ProviderSelection } from '../provider-selection.ts'
import { isWrite, type Moved, refusal, type ShardAnswer, type ShardRequest } from '../types.ts'
import type { ShardConfig } from './config.ts'
import { ExpirySweeper } from './expiry.ts'
import type { ShardGauges } from './monitor.ts'
import { Quota } from './quota.ts'
import { lookupId, RecordView } from './record-view.ts'
import { executeRequest } from './requests.ts'
import { ShardSummary } from './shard-summary.ts'
import type {
  FoundRows,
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

/**
 * Maximum number of requests that may wait for an answer from the parent shard. Each takes a few
 * KiB of memory. Further requests get `busy`.
 */
export const SHARD_HELD_REQUESTS_MAX = 1_024
/**
 * Maximum number of queries to the parent for one call. One is normally enough. Another is needed
 * only if a record expired while the call was waiting.
 */
const QUERIES_PER_CALL_MAX = 3

/** A call from the Worker, with clients' requests. */
interface WorkerCall<Origin> {
  readonly kind: 'worker'
  /** An opaque handle that says where to send the answer. */
  readonly origin: Origin
  readonly requests: readonly ShardRequest[]
}

/** A call from one of this shard's own children, which asks for records from before the split. */
interface ChildCall<Child> {
  readonly kind: 'child'
  /** An opaque handle that says where to send the answer. */
  readonly child: Child
  readonly lookups: readonly ShardLookup[]
}

type Call<Origin, Child> = WorkerCall<Origin> | ChildCall<Child>

/** A call that has not been answered yet. */
interface PendingCall<Origin, Child> {
  readonly call: Call<Origin, Child>
  /** The rows that the parent has returned for this call so far. */
  readonly inherited: Map<string, FoundRows>
  /** What the latest query asked the parent for. */
  readonly askedLookups: readonly ShardLookup[]
  /** Number of queries that have been sent to the parent. */
  readonly queryCount: number
}

type Phase =
  /**
   * A Worker chooses the shard that it calls, and may reach a child whose parent has not split. So
   * a child serves nothing until its parent has confirmed the split.
   */
  | 'unconfirmed'
  /** The shard is in charge of its keys. A root starts here. */
  | 'active'
  /** The shard's children are in charge, and it only answers their lookups. */
  | 'split'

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
  readonly #summary: ShardSummary
  /** The calls that are waiting for an answer from the parent, by the token of their query. */
  readonly #heldCalls = new Map<number, PendingCall<Origin, Child>>()
  /** Total number of requests in those calls. */
  #heldRequestCount = 0
  #nextToken = 0
  /** Reading the database's size costs as much as a `get`, so we do so only after writes. */
  #isKnownToFit = false
  #effects: ShardEffect<Origin, Child>[] = []

  /** Loads the shard's state from the store, and propagates the store's errors. */
  constructor(prefix: string, store: ShardStore, config: ShardConfig, random: Random) {
    this.#prefix = prefix
    this.#store = store
    this.#config = config
    this.#selection = new ProviderSelection(random)
    this.#load = new ShardLoad(config.DHT_REQUESTS_PER_SECOND)
    this.#sweeper = new ExpirySweeper(store, config)
    this.#summary = new ShardSummary(prefix, store, config)
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#sweeper.dueAtMs, this.#summary.reportDueAtMs)
    return atMs === NEVER ? undefined : atMs
  }

  /** The approximate number of rows. */
  get records(): number {
    return this.#summary.rowCount
  }

  get isSplit(): boolean {
    return this.#summary.isSplit
  }

  /**
   * Measures the shard for monitoring, which may correct its approximate row count. This reads from
   * storage, and propagates the store's errors.
   */
  gauges(): ShardGauges {
    this.#summary.correctLoadedCount()
    return { records: this.#summary.rowCount, bytes: this.#store.bytes, isSplit: this.isSplit }
  }

  stats(nowMs: number): ShardStats {
    const { version, leaves } = this.#summary.createRedirect()
    return {
      isLeaf: !this.isSplit,
      leaves: leaves.length,
      version,
      records: this.#summary.rowCount,
      bytes: this.#store.bytes,
      held: this.#heldRequestCount,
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
        this.#addSplits(input.prefixes, nowMs)
        break
      case 'splitReported':
        this.#onSplitsReported(input.prefixes, input.ok, nowMs)
        break
      case 'wake':
        this.#sweep(nowMs)
        break
    }

    this.#reportSplitsToParent(nowMs)
    return this.#effects
  }

  get #phase(): Phase {
    if (this.isSplit) {
      return 'split'
    }

    return this.#summary.parent === 'unknown' ? 'unconfirmed' : 'active'
  }

  /** A root counts as having a drained parent. */
  get #isParentDrained(): boolean {
    return this.#summary.parent === 'drained'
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

    if (this.#phase === 'split') {
      return this.#answerAll(origin, requests, this.#summary.createRedirect())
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

  /**
   * A call is answered from a view of our own rows and those `inherited` from the parent. A lookup
   * is missing if the parent has yet to answer it. We then hold the call, ask the parent, and
   * come back here with its rows.
   */
  #answerOrHold(pending: PendingCall<Origin, Child>, nowMs: number): void {
    const { call, inherited } = pending
    const mayParentHaveRows = !this.#isParentDrained
    const view = new RecordView(this.#store, this.#prefix, inherited, mayParentHaveRows, nowMs)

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
    if (this.#phase === 'split') {
      return this.#redirect(call, this.#summary.createRedirect())
    }

    const missing = view.listMissingLookups(call.requests)
    if (this.#phase === 'unconfirmed' || missing.length > 0) {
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
    // The child's keys are still ours. Since we have not split, this redirect points to us.
    if (this.#phase === 'active') {
      return this.#redirect(call, this.#summary.createRedirect())
    }

    const missing = call.lookups.filter((lookup) => view.isMissing(lookup))
    if (this.#phase === 'unconfirmed' || missing.length > 0) {
      return this.#queryParent(pending, missing)
    }

    // Our rows are gone once a sweep has found none, or the last has expired. The child also reads
    // our ancestors' rows through us, so it must keep asking until those are gone too.
    const areOwnRowsGone = this.#summary.isDrained || this.#summary.rowsExpireAtMs <= nowMs
    const answer = {
      kind: 'split',
      isDrained: areOwnRowsGone && this.#isParentDrained,
      results: call.lookups.map((lookup) => view.find(lookup)),
    } as const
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
    const isFull = !this.#canSplit && this.#isTooBig

    // Reads are synchronous and cannot be interleaved, so they skip the transaction, which would
    // cost more than the read itself.
    const hasWrites = requests.some(isWrite)
    const executeAll = () => {
      const context = { store, quota, view, selection: this.#selection, prefix, isFull, nowMs }
      const answers = requests.map((request) => executeRequest(context, request))
      quota.flush()
      this.#summary.saveIfCountIsStale(quota.addedRows)

      return answers
    }

    try {
      const answers = hasWrites ? store.atomically(executeAll) : executeAll()
      this.#summary.onRowsAdded(quota.addedRows)

      if (hasWrites) {
        this.#onWritesCommitted(answers, nowMs)
      }

      return answers
    } catch (error) {
      this.#effects.push({ kind: 'storeFailed', error })
      return requests.map(() => refusal('internal', SHARD_RETRY_MS))
    }
  }

  #onWritesCommitted(answers: readonly ShardAnswer[], nowMs: number): void {
    this.#isKnownToFit = false

    for (const answer of answers) {
      if (answer.kind === 'stored' && answer.isNew) {
        this.#sweeper.onRowAdded(answer.expiresAtMs, nowMs)
      }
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
    const { call, inherited, queryCount } = pending
    const requestCount = this.#heldRequestCount + countRequests(call)
    if (queryCount >= QUERIES_PER_CALL_MAX || requestCount > SHARD_HELD_REQUESTS_MAX) {
      return this.#refuseAsBusy(call)
    }

    const token = this.#nextToken++
    const held = { call, inherited, askedLookups: lookups, queryCount: queryCount + 1 }
    this.#heldCalls.set(token, held)
    this.#heldRequestCount = requestCount

    this.#effects.push({ kind: 'queryParent', token, parent: this.#parentPrefix, lookups })
  }

  /** `answer` is undefined if the parent is busy or cannot be reached. */
  #onParentAnswer(token: number, answer: ParentAnswer | undefined, nowMs: number): void {
    const pending = this.#heldCalls.get(token)
    if (pending === undefined) {
      return
    }

    this.#heldCalls.delete(token)
    this.#heldRequestCount -= countRequests(pending.call)

    if (answer === undefined) {
      return this.#refuseAsBusy(pending.call)
    }

    // The parent has not split, so the caller must go there instead.
    if (answer.kind === 'moved') {
      return this.#redirect(pending.call, answer)
    }

    this.#summary.onParentSplit()

    for (const [index, lookup] of pending.askedLookups.entries()) {
      const rows = answer.results[index]
      if (rows !== undefined) {
        pending.inherited.set(lookupId(lookup), rows)
      }
    }

    // Marking the parent as drained is safe even while other requests are waiting for it, because
    // it has no rows for them either.
    if (answer.isDrained && this.#summary.parent === 'split') {
      this.#markParentDrained()
    }

    this.#answerOrHold(pending, nowMs)
    this.#splitIfDue(nowMs)
  }

  #markParentDrained(): void {
    this.#summary.onParentDrained()

    // The first write creates the store's tables, which is not worth doing for this alone.
    if (this.#store.hasBeenWritten) {
      this.#tryWrite(() => this.#summary.save())
    }
  }

  #reportSplitsToParent(nowMs: number): void {
    const prefixes = this.#summary.takeDueReport(nowMs)
    if (prefixes.length > 0) {
      this.#effects.push({ kind: 'reportSplit', parent: this.#parentPrefix, prefixes })
    }
  }

  #onSplitsReported(prefixes: readonly string[], ok: boolean, nowMs: number): void {
    if (!ok) {
      return this.#summary.postponeReport(nowMs)
    }

    this.#tryWrite(() => this.#summary.markReported(prefixes))
  }

  // ---- splits -----------------------------------------------------------------------------------

  get #canSplit(): boolean {
    return this.#prefix.length < SHARD_BITS_MAX
  }

  get #isTooBig(): boolean {
    const { DHT_SPLIT_RECORDS, DHT_SPLIT_BYTES } = this.#config
    return this.#summary.rowCount > DHT_SPLIT_RECORDS || this.#store.bytes > DHT_SPLIT_BYTES
  }

  /** A shard splits when it holds too much, or gets too many requests. */
  #splitIfDue(nowMs: number): void {
    if (this.#phase !== 'active' || !this.#canSplit) {
      return
    }

    this.#isKnownToFit ||= !this.#isTooBig

    const isTooBusy = this.#load.perSecond(nowMs) > this.#config.DHT_SPLIT_PER_SECOND
    if (!this.#isKnownToFit || isTooBusy) {
      this.#tryWrite(() => this.#addSplits([this.#prefix], nowMs))
    }
  }

  /**
   * Records splits of this shard or its descendants. If the store throws, the error propagates and
   * the child will report the split again.
   */
  #addSplits(prefixes: readonly string[], nowMs: number): void {
    const wasSplit = this.isSplit
    this.#summary.addSplits(prefixes, nowMs)

    // A sweep in progress may have missed rows written before our split. Restart it, so that its
    // row count is accurate.
    if (this.isSplit && !wasSplit) {
      this.#sweeper.startOverAfterPause(nowMs)
    }
  }

  // ---- sweeps -----------------------------------------------------------------------------------

  #sweep(nowMs: number): void {
    if (!this.#store.hasBeenWritten || !this.#sweeper.shouldSweepOnWake(nowMs)) {
      return
    }

    try {
      const swept = this.#sweeper.sweepPage(nowMs)
      this.#summary.onRowsDeleted(swept.deleted)

      if (swept.isComplete) {
        this.#summary.onRowsCounted(swept.kept)
        this.#tryWrite(() => this.#summary.save())
      }
    } catch (error) {
      this.#sweeper.startOverAfterPause(nowMs)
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

function createPendingCall<Origin, Child>(call: Call<Origin, Child>): PendingCall<Origin, Child> {
  return { call, inherited: new Map(), askedLookups: [], queryCount: 0 }
}

/** Returns how much a call counts towards the limit on requests that wait for the parent. */
function countRequests(call: Call<unknown, unknown>): number {
  return call.kind === 'worker' ? call.requests.length : 1
}

// ---- the load -----------------------------------------------------------------------------------

/**
 * The request rate is averaged over this period. Splits are permanent, so a short burst should not
 * cause one.
 */
const AVERAGING_WINDOW_MS = 60_000

/**
 * For rate limiting, this many keys in a provider list count as one extra request. Each key writes
 * only a single row, which is cheap compared to the overhead of a request.
 */
const KEYS_PER_REQUEST = 32

/** Limits the rate of requests, and measures it. */
class ShardLoad {
  readonly #rate: Rate
  readonly #limiter = new RateLimiter()
  /** The average request rate as it was at `#averagedAtMs`. It decays from then on. */
  #averagePerSecond = 0
  #averagedAtMs = Number.NEGATIVE_INFINITY

  constructor(perSecond: number) {
    this.#rate = { perSecond, burst: 2 * perSecond }
  }

  /**
   * Charges the requests to the rate limit. A refusal says how long to wait before retrying.
   */
  admit(requests: readonly ShardRequest[], nowMs: number): TakeResult {
    let cost = 0
    for (const request of requests) {
      cost += request.kind === 'provide' ? 1 + request.keys.length / KEYS_PER_REQUEST : 1
    }

    // Refused requests also count towards the measured load, because they are a sign that the shard
    // should split.
    const windowSeconds = AVERAGING_WINDOW_MS / 1_000
    this.#averagePerSecond = this.perSecond(nowMs) + cost / windowSeconds
    this.#averagedAtMs = nowMs

    return this.#limiter.take(this.#rate, cost, nowMs)
  }

  /**
   * Returns an exponentially weighted average of the request rate. The average is not inflated if
   * the clock jumps backwards.
   */
  perSecond(nowMs: number): number {
    const elapsedMs = Math.max(0, nowMs - this.#averagedAtMs)
    const decay = Math.exp(-elapsedMs / AVERAGING_WINDOW_MS)
    return this.#averagePerSecond * decay
  }
}
