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

import { backoffMs } from '../../core/base/backoff.ts'
import type { Machine, Random } from '../../core/base/machine-interface.ts'
import { FULL, type Rate, take } from '../../core/base/token-bucket.ts'
import { NEVER } from '../../core/base/units.ts'
import { isRoot, parentOf, SHARD_BITS_MAX } from '../key-space.ts'
import { DHT_TTL_MS_MAX } from '../limits.ts'
import { ProviderSelection } from '../provider-selection.ts'
import { movedTo } from '../shard-tree.ts'
import type { Moved, ShardAnswer, ShardRequest } from '../types.ts'
import { isWrite, refusal } from '../types.ts'
import type { ShardConfig } from './config.ts'
import { ExpirySweeper } from './expiry.ts'
import type { ShardGauges } from './monitor.ts'
import { Quota } from './quota.ts'
import { Findings, lookupText, View } from './record-view.ts'
import { decide } from './request-handler.ts'
import type { ParentAnswer, ShardEffect, ShardInput, ShardLookup, ShardStore } from './types.ts'

// ---- rate limit and load measurement

/**
 * The request rate is averaged over this period. Splits are permanent, so a short burst should not
 * cause one.
 */
const SHARD_RATE_MS = 60_000

/**
 * For rate limiting, this many keys in a provider list count as one extra request. Each key writes
 * only a single row, which is cheap compared to the overhead of a request.
 */
const KEYS_OF_A_REQUEST = 32

class Load {
  readonly #rate: Rate
  #paidUntilMs = FULL
  #perSecond = 0
  #atMs = Number.NEGATIVE_INFINITY

  constructor(perSecond: number) {
    this.#rate = { perSecond, burst: 2 * perSecond }
  }

  /**
   * Charges the requests to the rate limit. Returns undefined if they are accepted. If they are
   * refused, it returns the number of milliseconds to wait before retrying.
   */
  refuse(requests: readonly ShardRequest[], nowMs: number): number | undefined {
    let cost = 0
    for (const request of requests) {
      cost += request.kind === 'provide' ? 1 + request.keys.length / KEYS_OF_A_REQUEST : 1
    }

    const taken = take(this.#paidUntilMs, this.#rate, cost, nowMs)

    // Refused requests also count towards the measured load, because they are a sign that the shard
    // should split.
    this.#perSecond = this.perSecond(nowMs) + cost / (SHARD_RATE_MS / 1_000)
    this.#atMs = nowMs

    if (!taken.ok) {
      return taken.retryAfterMs
    }

    this.#paidUntilMs = taken.paidUntilMs
    return undefined
  }

  /**
   * Returns an exponentially weighted average of the request rate. The average is not inflated if
   * the clock jumps backwards.
   */
  perSecond(nowMs: number): number {
    return this.#perSecond * Math.exp(Math.min(0, this.#atMs - nowMs) / SHARD_RATE_MS)
  }
}

// ---- reporting splits to the parent, with retries until it confirms them

/**
 * Backoff for reporting a split to the parent. Until the report gets through, callers need one
 * extra redirect.
 */
const SHARD_SPLIT_REPORT_BASE_MS = 2_000
const SHARD_SPLIT_REPORT_MAX_MS = 300_000

class SplitNotifier {
  readonly #unreported = new Set<string>()
  #atMs = 0
  #tries = 0

  get atMs(): number {
    return this.#unreported.size === 0 ? NEVER : this.#atMs
  }

  add(prefix: string): void {
    this.#unreported.add(prefix)
    this.#tries = 0
    this.#atMs = 0
  }

  /** Returns the splits to report now, and schedules the next report. */
  due(nowMs: number): string[] {
    if (this.atMs > nowMs) {
      return []
    }

    this.postpone(nowMs)
    return [...this.#unreported]
  }

  acknowledged(prefixes: readonly string[]): void {
    for (const prefix of prefixes) {
      this.#unreported.delete(prefix)
    }

    this.#tries = 0
  }

  postpone(nowMs: number): void {
    this.#atMs =
      nowMs + backoffMs(this.#tries++, SHARD_SPLIT_REPORT_BASE_MS, SHARD_SPLIT_REPORT_MAX_MS)
  }
}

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
/**
 * The `retryAfterMs` of requests that fail because of the parent or the store.
 */
export const SHARD_RETRY_MS = 250

/**
 * What is known about the parent. `unknown`: it has not been asked yet. `split`: it may still have
 * rows. `drained`: it has no rows left, or this is a root shard.
 */
type Parent = 'unknown' | 'split' | 'drained'

interface Held<Origin, Child> {
  readonly of:
    | {
        readonly kind: 'outside'
        readonly origin: Origin
        readonly requests: readonly ShardRequest[]
      }
    | { readonly kind: 'child'; readonly child: Child; readonly lookups: readonly ShardLookup[] }
  readonly findings: Findings
  lookups: readonly ShardLookup[]
  rounds: number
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
  readonly #load: Load
  readonly #sweeper: ExpirySweeper
  readonly #notifier: SplitNotifier
  readonly #splits = new Set<string>()
  readonly #held = new Map<number, Held<Origin, Child>>()
  #heldRequests = 0
  #token = 0
  #parent: Parent
  #isDrained: boolean
  #drainedAtMs = NEVER
  #records: number
  /** True if the shard has been written to since its size was last checked. */
  #hasGrown = true
  #recordsWritten: number
  readonly #writtenEvery: number
  #isCounted = false
  #effects: ShardEffect<Origin, Child>[] = []

  /** Loads the shard's state from the store, and propagates the store's errors. */
  constructor(prefix: string, store: ShardStore, config: ShardConfig, random: Random) {
    this.#prefix = prefix
    this.#store = store
    this.#config = config
    this.#selection = new ProviderSelection(random)
    this.#load = new Load(config.DHT_REQUESTS_PER_SECOND)
    this.#sweeper = new ExpirySweeper(store, config)
    this.#notifier = new SplitNotifier()

    const state = store.state()
    this.#records = state.records
    this.#recordsWritten = state.records
    this.#writtenEvery = Math.max(1, Math.floor(config.DHT_SPLIT_RECORDS / 64))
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
    // The stored row count may be off by up to `#writtenEvery`. That error is too large for a small
    // shard, so a small shard counts its rows once.
    if (!this.#isCounted && this.#records < 8 * this.#writtenEvery) {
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
        const of = { kind: 'child', child: input.child, lookups: input.lookups } as const
        this.#answerOrHold({ of, findings: new Findings(), lookups: [], rounds: 0 }, nowMs)
        break
      }
      case 'parentAnswered':
        this.#parentAnswered(input.token, input.answer, nowMs)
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
    return parentOf(this.#prefix) ?? ''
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
      const of = { kind: 'outside', origin, requests } as const
      this.#answerOrHold({ of, findings: new Findings(), lookups: [], rounds: 0 }, nowMs)
    } else {
      this.#answerAll(origin, requests, refusal('busy', retryAfterMs))
    }

    this.#splitIfDue(nowMs)
  }

  /**
   * Answers the requests if no data is needed from the parent. If data is needed, it queries the
   * parent and holds the requests until the reply arrives.
   */
  #answerOrHold(held: Held<Origin, Child>, nowMs: number): void {
    const { of } = held
    const hasMoved =
      of.kind === 'outside' ? this.isSplit : this.#parent !== 'unknown' && !this.isSplit
    if (hasMoved) {
      return this.#reject(held, this.#moved())
    }

    const view = new View(
      this.#store,
      this.#prefix,
      held.findings,
      this.#parent !== 'drained',
      nowMs,
    )

    const missing = this.#missing(of, view)
    if (
      missing.length === 0 &&
      (this.#parent !== 'unknown' || (of.kind === 'child' && this.isSplit))
    ) {
      return this.#answer(held, view, nowMs)
    }

    const size = of.kind === 'outside' ? of.requests.length : 1
    if (held.rounds >= SHARD_ROUNDS_MAX || this.#heldRequests + size > SHARD_HELD_MAX) {
      return this.#reject(held)
    }

    held.rounds++
    held.lookups = missing

    const token = this.#token++
    this.#held.set(token, held)
    this.#heldRequests += size
    this.#effects.push({ kind: 'queryParent', token, parent: this.#parentPrefix, lookups: missing })
  }

  #missing(of: Held<Origin, Child>['of'], view: View): ShardLookup[] {
    if (of.kind === 'child') {
      return of.lookups.filter((lookup) => view.isMissing(lookup))
    }

    const missing = new Map<string, ShardLookup>()
    for (const request of of.requests) {
      for (const lookup of view.missingFor(request)) {
        missing.set(lookupText(lookup), lookup)
      }
    }

    return [...missing.values()]
  }

  #answer({ of }: Held<Origin, Child>, view: View, nowMs: number): void {
    if (of.kind === 'child') {
      const findings = of.lookups.map((lookup) => view.find(lookup))
      const isDrained =
        this.#parent === 'drained' && (this.#isDrained || this.#drainedAtMs <= nowMs)
      const answer = { kind: 'split', isDrained, findings } as const
      this.#effects.push({ kind: 'answerChild', to: of.child, answer })
      return
    }

    const answers = this.#decide(of.requests, view, nowMs)
    if (answers === undefined) {
      this.#answerAll(of.origin, of.requests, refusal('internal', SHARD_RETRY_MS))
    } else {
      this.#effects.push({ kind: 'answer', to: of.origin, answers })
    }
  }

  /**
   * Executes the requests in order, in one transaction. Returns undefined if the store failed, in
   * which case nothing has changed.
   */
  #decide(requests: readonly ShardRequest[], view: View, nowMs: number): ShardAnswer[] | undefined {
    const [prefix, store] = [this.#prefix, this.#store]
    const quota = new Quota(store, this.#config)
    const isFull = this.#isAtMaxDepth && this.#isTooBig

    // Reads are synchronous and cannot be interleaved, so they skip the transaction, which would
    // cost more than the read itself.
    const isWritten = requests.some(isWrite)
    const decideAll = () => {
      const context = { store, quota, view, selection: this.#selection, prefix, isFull, nowMs }
      const decided = requests.map((request) => decide(context, request))
      quota.flush()
      this.#writeRecords(this.#records + quota.records)

      return decided
    }

    try {
      const answers = isWritten ? store.atomically(decideAll) : decideAll()
      this.#records += quota.records
      this.#hasGrown ||= isWritten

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
  #reject({ of }: Held<Origin, Child>, moved?: Moved): void {
    if (of.kind === 'outside') {
      this.#answerAll(of.origin, of.requests, moved ?? refusal('busy', SHARD_RETRY_MS))
    } else {
      this.#effects.push({ kind: 'answerChild', to: of.child, answer: moved })
    }
  }

  // ---- the parent -------------------------------------------------------------------------------

  #parentAnswered(token: number, answer: ParentAnswer | undefined, nowMs: number): void {
    const held = this.#held.get(token)
    if (held === undefined) {
      return
    }

    this.#held.delete(token)
    const { of } = held
    this.#heldRequests -= of.kind === 'outside' ? of.requests.length : 1

    if (answer?.kind !== 'split') {
      return this.#reject(held, answer)
    }

    if (this.#parent === 'unknown') {
      this.#parent = 'split'
    }

    held.findings.add(held.lookups, answer.findings)

    // Marking the parent as drained is safe even while other requests are waiting for it, because
    // it has no rows for them either.
    if (answer.isDrained && this.#parent === 'split') {
      this.#parentIsDrained()
    }

    this.#answerOrHold(held, nowMs)
    this.#splitIfDue(nowMs)
  }

  #parentIsDrained(): void {
    this.#parent = 'drained'
    if (this.#store.exists) {
      this.#change(() => this.#writeState(this.#records))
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

    this.#change(() =>
      this.#store.atomically(() => {
        for (const split of this.#store.splits()) {
          if (prefixes.includes(split.prefix)) {
            this.#store.putSplit({ ...split, reported: true })
          }
        }
      }),
    )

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
      this.#change(() => this.#noteSplits([this.#prefix], nowMs))
    }
  }

  /**
   * Records splits of this shard or its descendants. If the store throws, the error propagates and
   * the child will report the split again.
   */
  #noteSplits(prefixes: readonly string[], nowMs: number): void {
    const fresh = prefixes.filter(
      (prefix) => prefix.startsWith(this.#prefix) && !this.#splits.has(prefix),
    )
    if (fresh.length === 0) {
      return
    }

    const reported = isRoot(this.#prefix)
    this.#store.atomically(() => {
      for (const prefix of fresh) {
        this.#store.putSplit({ prefix, atMs: nowMs, reported })
      }

      this.#writeState(this.#records)
    })

    for (const prefix of fresh) {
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
      const done = this.#sweeper.next(nowMs)
      this.#records = Math.max(0, this.#records - done.gone)

      if (done.counted === undefined) {
        return
      }

      this.#records = done.counted

      if (this.isSplit && done.counted === 0) {
        this.#isDrained = true
      }

      this.#change(() => this.#writeState(this.#records))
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

    this.#recordsWritten = records
  }

  /**
   * Persists the row count only after it has changed substantially, because persisting every change
   * would double the cost of a `put`.
   */
  #writeRecords(records: number): void {
    if (Math.abs(records - this.#recordsWritten) >= this.#writtenEvery) {
      this.#writeState(records)
    }
  }

  #change(work: () => void): void {
    try {
      work()
    } catch (error) {
      this.#effects.push({ kind: 'storeFailed', error })
    }
  }
}
