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
import { Quota } from './quota.ts'
import { Findings, lookupId, RecordView } from './record-view.ts'
import { executeRequest } from './request-handler.ts'
import { SplitNotifier } from './split-notifier.ts'
import type { ParentAnswer, ShardEffect, ShardInput, ShardLookup, ShardStore } from './types.ts'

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

/** A call from a Worker with requests, or from a child shard with lookups. */
type Call<Origin, Child> =
  | {
      readonly kind: 'outside'
      readonly origin: Origin
      readonly requests: readonly ShardRequest[]
    }
  | { readonly kind: 'child'; readonly child: Child; readonly lookups: readonly ShardLookup[] }

/** A call that has not been answered yet, with what the parent has contributed to it so far. */
interface PendingCall<Origin, Child> {
  readonly call: Call<Origin, Child>
  readonly findings: Findings
  lookups: readonly ShardLookup[]
  rounds: number
}

/** Returns how many requests a call counts as, towards `SHARD_HELD_MAX`. */
function countRequests(call: Call<unknown, unknown>): number {
  return call.kind === 'outside' ? call.requests.length : 1
}

export interface ShardStats {
  readonly isLeaf: boolean
  readonly leaves: number
  readonly version: number
  readonly records: number
  readonly bytes: number
  readonly held: number
  readonly perSecond: number
}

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
  readonly #splits = new Set<string>()
  readonly #pendingCalls = new Map<number, PendingCall<Origin, Child>>()
  #heldRequests = 0
  #token = 0
  #parent: ParentState
  #isDrained: boolean
  #drainedAtMs = NEVER
  #records: number
  /** True if the shard has been written to since its size was last checked. */
  #hasGrown = true
  /** The row count in the store, which is updated after a change of `#storeCountEvery` rows. */
  #storedCount: number
  readonly #storeCountEvery: number
  #isCounted = false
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
    this.#records = state.records
    this.#storedCount = state.records
    this.#storeCountEvery = Math.max(1, Math.floor(config.DHT_SPLIT_RECORDS / 64))
    this.#parent = isRoot(prefix) || state.isParentDrained ? 'drained' : 'unknown'
    this.#isDrained = state.isDrained

    for (const { prefix: split, atMs, reported } of store.splits()) {
      this.#splits.add(split)

      if (split === prefix) {
        this.#drainedAtMs = atMs + DHT_TTL_MS_MAX.value
      }

      if (!reported && !isRoot(prefix)) {
        this.#notifier.add(split)
      }
    }
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#sweeper.atMs, this.#notifier.atMs)
    return atMs === NEVER ? undefined : atMs
  }

  get records(): number {
    return this.#records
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
    if (!this.#isCounted && this.#records < 8 * this.#storeCountEvery) {
      this.#records = this.#store.counted()
    }

    this.#isCounted = true
    return { records: this.#records, bytes: this.#store.bytes, isSplit: this.isSplit }
  }

  stats(nowMs: number): ShardStats {
    const { version, leaves } = this.#moved()
    return {
      isLeaf: !this.isSplit,
      leaves: leaves.length,
      version,
      records: this.#records,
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
        this.#answerOrHold({ call, findings: new Findings(), lookups: [], rounds: 0 }, nowMs)
        break
      }
      case 'parentAnswered':
        this.#onParentAnswer(input.token, input.answer, nowMs)
        break
      case 'childSplit':
        this.#noteSplits(input.prefixes, nowMs)
        break
      case 'splitReported':
        this.#splitReported(input.prefixes, input.ok, nowMs)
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

  #moved(): Moved {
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
      return this.#answerAll(origin, requests, this.#moved())
    }

    const retryAfterMs = this.#load.refuse(requests, nowMs)
    if (retryAfterMs === undefined) {
      const call = { kind: 'outside', origin, requests } as const
      this.#answerOrHold({ call, findings: new Findings(), lookups: [], rounds: 0 }, nowMs)
    } else {
      this.#answerAll(origin, requests, refusal('busy', retryAfterMs))
    }

    this.#splitIfDue(nowMs)
  }

  /**
   * Answers the requests if no data is needed from the parent. If data is needed, it queries the
   * parent and holds the requests until the reply arrives.
   */
  #answerOrHold(pending: PendingCall<Origin, Child>, nowMs: number): void {
    const { call } = pending

    // A child's keys are ours for as long as we have not split, so such a child is redirected.
    const isKnownLeaf = this.#parent !== 'unknown' && !this.isSplit
    const hasMoved = call.kind === 'outside' ? this.isSplit : isKnownLeaf
    if (hasMoved) {
      return this.#reject(pending, this.#moved())
    }

    const hasParent = this.#parent !== 'drained'
    const view = new RecordView(this.#store, this.#prefix, pending.findings, hasParent, nowMs)
    const missing = this.#missingLookups(call, view)

    // Only the parent's split proves that this shard is in use, unless it has split itself.
    const isInUse = this.#parent !== 'unknown' || (call.kind === 'child' && this.isSplit)
    if (missing.length === 0 && isInUse) {
      return this.#answer(pending, view, nowMs)
    }

    const size = countRequests(call)
    if (pending.rounds >= SHARD_ROUNDS_MAX || this.#heldRequests + size > SHARD_HELD_MAX) {
      return this.#reject(pending)
    }

    pending.rounds++
    pending.lookups = missing

    const token = this.#token++
    this.#pendingCalls.set(token, pending)
    this.#heldRequests += size
    this.#effects.push({ kind: 'queryParent', token, parent: this.#parentPrefix, lookups: missing })
  }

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
      const isDrained =
        this.#parent === 'drained' && (this.#isDrained || this.#drainedAtMs <= nowMs)
      const answer = { kind: 'split', isDrained, findings } as const
      this.#effects.push({ kind: 'answerChild', to: call.child, answer })
      return
    }

    const answers = this.#decide(call.requests, view, nowMs)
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
  #decide(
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
    const decideAll = () => {
      const context = { store, quota, view, selection: this.#selection, prefix, isFull, nowMs }
      const decided = requests.map((request) => executeRequest(context, request))
      quota.flush()
      this.#storeCountIfDue(this.#records + quota.records)

      return decided
    }

    try {
      const answers = hasWrites ? store.atomically(decideAll) : decideAll()
      this.#records += quota.records
      this.#hasGrown ||= hasWrites

      for (const answer of answers) {
        if (answer.kind === 'stored' && answer.isNew) {
          this.#sweeper.noteEnd(answer.expiresAtMs, nowMs)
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
    if (call.kind === 'outside') {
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

    if (answer?.kind !== 'split') {
      return this.#reject(pending, answer)
    }

    if (this.#parent === 'unknown') {
      this.#parent = 'split'
    }

    pending.findings.add(pending.lookups, answer.findings)

    // Marking the parent as drained is safe even while other requests are waiting for it, because
    // it has no rows for them either.
    if (answer.isDrained && this.#parent === 'split') {
      this.#markParentDrained()
    }

    this.#answerOrHold(pending, nowMs)
    this.#splitIfDue(nowMs)
  }

  #markParentDrained(): void {
    this.#parent = 'drained'
    if (this.#store.exists) {
      this.#tryWrite(() => this.#writeState(this.#records))
    }
  }

  #reportSplits(nowMs: number): void {
    const prefixes = this.#notifier.due(nowMs)
    if (prefixes.length > 0) {
      this.#effects.push({ kind: 'reportSplit', parent: this.#parentPrefix, prefixes })
    }
  }

  #splitReported(prefixes: readonly string[], ok: boolean, nowMs: number): void {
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
      this.#records > this.#config.DHT_SPLIT_RECORDS ||
      this.#store.bytes > this.#config.DHT_SPLIT_BYTES
    )
  }

  get #isAtMaxDepth(): boolean {
    return this.#prefix.length >= SHARD_BITS_MAX
  }

  #splitIfDue(nowMs: number): void {
    if (this.isSplit || this.#isAtMaxDepth || this.#parent === 'unknown') {
      return
    }

    // Reading the database's size costs as much as a `get`, so the size is checked only after
    // writes.
    const isTooBig = this.#hasGrown && this.#isTooBig
    this.#hasGrown = isTooBig

    if (isTooBig || this.#load.perSecond(nowMs) > this.#config.DHT_SPLIT_PER_SECOND) {
      this.#tryWrite(() => this.#noteSplits([this.#prefix], nowMs))
    }
  }

  /**
   * Records splits of this shard or its descendants. If the store throws, the error propagates and
   * the child will report the split again.
   */
  #noteSplits(prefixes: readonly string[], nowMs: number): void {
    const newSplits = prefixes.filter(
      (prefix) => prefix.startsWith(this.#prefix) && !this.#splits.has(prefix),
    )
    if (newSplits.length === 0) {
      return
    }

    const reported = isRoot(this.#prefix)
    this.#store.atomically(() => {
      for (const prefix of newSplits) {
        this.#store.putSplit({ prefix, atMs: nowMs, reported })
      }

      this.#writeState(this.#records)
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
      const swept = this.#sweeper.next(nowMs)
      this.#records = Math.max(0, this.#records - swept.gone)

      if (swept.counted === undefined) {
        return
      }

      this.#records = swept.counted

      if (this.isSplit && swept.counted === 0) {
        this.#isDrained = true
      }

      this.#tryWrite(() => this.#writeState(this.#records))
    } catch (error) {
      this.#sweeper.restart(nowMs)
      this.#effects.push({ kind: 'storeFailed', error })
    }
  }

  #writeState(records: number): void {
    this.#store.setState({
      records,
      isParentDrained: this.#parent === 'drained',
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
