// The state machine of a *job*, which is one call of `map`. Each input of that call is a *task*.
// The machine assigns tasks to the room's peers, including this one, compares their results, and
// reassigns lost tasks.
//
// Invariants
// 1. A result is accepted only if our own worker computed it, or if `copies` peers returned the
//    same bytes. Peers that were caught returning a wrong result do not count.
// 2. A peer is never assigned more than two tasks per worker at a time, and is never assigned the
//    same task twice.
// 3. A job ends with one `resolve` or `reject`.

import { equalBytes } from '../../core/base/bytes.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import type { Frame } from '../frames.ts'
import { JOB_IDLE_MS_MAX } from '../limits.ts'
import type { JobConfig, JobEffect, JobInput } from './types.ts'

/**
 * Each worker has one running task and one queued task, so that it is not idle during a round trip.
 */
const TASKS_PER_WORKER = 2
/** Once a peer has missed three heartbeats, its tasks are also assigned to other peers. */
const SUSPECTED_AFTER_MS = 6_000
/** A peer that has sent nothing for this long is assigned no more tasks until it responds. */
const FAILED_AFTER_MS = 10_000
/** Interval at which a job checks for unresponsive peers and slow tasks. */
const JOB_TICK_MS = 100
/**
 * Maximum number of tasks per job that have been started but not yet accepted. This bounds the
 * search for a peer's next task.
 */
const OPEN_TASKS_MAX = 2_048

interface Task {
  readonly index: number
  /** What each peer has returned for the task, or the message of the error that it threw. */
  readonly results: Map<string, Uint8Array>
  readonly errors: Map<string, Uint8Array>
  /** The peers that are currently working on the task, each with the time of its assignment. */
  readonly assignees: Map<string, number>
  /** The result that we have passed to the application. */
  accepted?: Uint8Array | undefined
  /** The size of the largest group of equal results. */
  agreeingCount: number
}

interface PeerResult {
  readonly peer: string
  readonly data: Uint8Array
}

interface Peer {
  readonly name: string
  readonly workers: number
  /** The tasks that the peer is working on, or has queued. */
  readonly tasks: Set<Task>
  lastSeenAtMs: number
}

export class Job implements Machine<JobInput, JobEffect> {
  wakeAtMs: number | undefined
  readonly #config: JobConfig
  readonly #peers = new Map<string, Peer>()
  /** Peers that returned a wrong result or declined a task. */
  readonly #excluded = new Set<string>()
  /** The tasks that have been started, and the subset that has no accepted result yet. */
  readonly #startedTasks = new Map<number, Task>()
  readonly #openTasks = new Set<Task>()
  /** The error message of a peer that declined a task. Our own worker's takes precedence. */
  #declineMessage: Uint8Array | undefined
  /** A moving average of the time from an assignment to its result. */
  #meanTaskMs: number | undefined
  /** The last time at which some peer was working on the job. */
  #lastBusyAtMs: number | undefined
  #isOver = false
  #nowMs = 0
  #effects: JobEffect[] = []

  constructor(config: JobConfig) {
    this.#config = config
  }

  receive(input: JobInput, nowMs: number): readonly JobEffect[] {
    if (this.#isOver) {
      return []
    }

    this.#nowMs = nowMs
    this.#effects = []

    if (input.kind === 'peers') {
      this.#setPeers(input.workers)
    }

    if (input.kind === 'frame') {
      this.#receiveFrame(input.from, input.frame)
    }

    if (!this.#isOver) {
      this.#assign()
    }

    if (!this.#isOver) {
      this.#endIfIdle()
    }

    this.wakeAtMs = this.#isOver ? undefined : nowMs + JOB_TICK_MS
    return this.#effects
  }

  // ---- peers ------------------------------------------------------------------------------------

  #setPeers(workers: ReadonlyMap<string, number>): void {
    for (const name of this.#peers.keys()) {
      if (!workers.has(name)) {
        this.#removePeer(name)
      }
    }

    for (const [name, count] of workers) {
      if (count > 0 && !this.#peers.has(name) && !this.#excluded.has(name)) {
        this.#peers.set(name, { name, workers: count, tasks: new Set(), lastSeenAtMs: this.#nowMs })
      }
    }
  }

  #removePeer(name: string): void {
    for (const task of this.#peers.get(name)?.tasks ?? []) {
      task.assignees.delete(name)
    }

    this.#peers.delete(name)
  }

  #exclude(name: string): void {
    this.#excluded.add(name)
    this.#removePeer(name)
  }

  get #hasOwnWorker(): boolean {
    return this.#peers.has(this.#config.self)
  }

  #silenceMs(name: string): number {
    return this.#nowMs - (this.#peers.get(name)?.lastSeenAtMs ?? 0)
  }

  // ---- judging results --------------------------------------------------------------------------

  #receiveFrame(from: string, frame: Frame<'result' | 'heartbeat'>): void {
    const peer = this.#peers.get(from)
    if (peer === undefined) {
      return
    }

    peer.lastSeenAtMs = this.#nowMs

    if (frame.kind === 'heartbeat') {
      return
    }

    const task = this.#startedTasks.get(frame.index)
    if (task === undefined || !peer.tasks.delete(task)) {
      return
    }

    const tookMs = this.#nowMs - (task.assignees.get(from) as number)
    task.assignees.delete(from)

    if (frame.status === 'declined') {
      if (from === this.#config.self || this.#declineMessage === undefined) {
        this.#declineMessage = frame.data
      }

      return this.#exclude(from)
    }

    if (frame.status === 'threw') {
      return this.#receiveError(task, from, frame.data)
    }

    this.#meanTaskMs = 0.9 * (this.#meanTaskMs ?? tookMs) + 0.1 * tookMs

    // With `copies: 1`, tasks may be nondeterministic, so a second result proves nothing.
    if (this.#config.copies === 1 && task.accepted !== undefined) {
      return
    }

    task.results.set(from, frame.data)
    this.#evaluate(task)
  }

  /**
   * The job fails once a task has thrown on two peers. If we have a worker, it must be one of those
   * two, so that two hostile peers cannot make a job fail.
   */
  #receiveError(task: Task, from: string, message: Uint8Array): void {
    task.errors.set(from, message)

    const ownError = task.errors.get(this.#config.self)
    const isConfirmed = task.errors.size >= 2 && (ownError !== undefined || !this.#hasOwnWorker)

    if (task.accepted === undefined && isConfirmed) {
      this.#end({ kind: 'reject', index: task.index, why: 'threw', message: ownError ?? message })
    }
  }

  /** Accepts or revokes a result, and distrusts the peers that returned a different one. */
  #evaluate(task: Task): void {
    const { index, results } = task
    const all = [...results].map(([peer, data]) => ({ peer, data }))
    const largest = largestEqualGroup(all)
    task.agreeingCount = largest.length

    const winner = this.#chooseWinner(all, largest)

    // A new result, or the loss of a distrusted peer's result, can overturn an accepted one.
    const { accepted } = task
    const isOverturned =
      accepted !== undefined && (winner === undefined || !equalBytes(winner.data, accepted))
    if (isOverturned) {
      task.accepted = undefined
      this.#openTasks.add(task)
      this.#effects.push({ kind: 'revoke', index })
    }

    if (winner === undefined) {
      return
    }

    if (this.#openTasks.delete(task)) {
      this.#effects.push({ kind: 'accept', peer: winner.peer, index, data: winner.data })
    }

    task.accepted = winner.data

    for (const { peer, data } of all) {
      // Distrusting one peer evaluates its tasks again, which may have removed this result too.
      if (!results.has(peer)) {
        continue
      }

      if (equalBytes(winner.data, data)) {
        results.set(peer, winner.data) // Equal results share one copy in memory.
      } else {
        this.#distrust(peer, index)
      }
    }
  }

  /** Returns the result to accept, if any. `largest` is the largest group of equal results. */
  #chooseWinner(
    all: readonly PeerResult[],
    largest: readonly PeerResult[],
  ): PeerResult | undefined {
    const ownResult = all.find(({ peer }) => peer === this.#config.self)
    if (ownResult !== undefined) {
      return ownResult
    }

    // When results differ and we have a worker, we accept none of them until that worker has
    // computed its own. Without a worker, we go with the majority.
    const isDecided = this.#hasOwnWorker
      ? largest.length === all.length
      : 2 * largest.length > all.length

    return isDecided && largest.length >= this.#config.copies ? largest[0] : undefined
  }

  /** Excludes a peer that returned a wrong result, and discards all its other results too. */
  #distrust(peer: string, index: number): void {
    this.#exclude(peer)
    this.#effects.push({ kind: 'distrust', peer, index })

    const affected = [...this.#startedTasks.values()].filter(({ results }) => results.has(peer))
    for (const { results } of affected) {
      results.delete(peer)
    }

    for (const task of affected) {
      this.#evaluate(task)
    }
  }

  #isDisputed({ agreeingCount, results, errors }: Task): boolean {
    return agreeingCount < results.size || errors.size > 0
  }

  // ---- assigning tasks --------------------------------------------------------------------------

  /** Assigns tasks round-robin, so that even a small job is spread across all peers. */
  #assign(): void {
    let peers = [...this.#peers.values()]
    while (peers.length > 0) {
      peers = peers.filter((peer) => this.#assignOne(peer))
    }
  }

  /** Returns false if the peer can take no further task. */
  #assignOne(peer: Peer): boolean {
    const isFailed = peer.tasks.size > 0 && this.#silenceMs(peer.name) >= FAILED_AFTER_MS
    if (isFailed || peer.tasks.size >= TASKS_PER_WORKER * peer.workers) {
      return false
    }

    const task = this.#chooseTask(peer)
    if (task === undefined) {
      return false
    }

    // An idle peer sends no heartbeats, so its silence counts only from now on.
    if (peer.tasks.size === 0) {
      peer.lastSeenAtMs = this.#nowMs
    }

    peer.tasks.add(task)
    task.assignees.set(peer.name, this.#nowMs)
    this.#effects.push({ kind: 'assign', peer: peer.name, index: task.index })

    return true
  }

  /**
   * Chooses a peer's next task: one that needs another peer, or else a new one, or else a duplicate
   * of one that is taking too long.
   */
  #chooseTask({ name, tasks, workers }: Peer): Task | undefined {
    const isNewToPeer = ({ results, errors, assignees }: Task) =>
      !results.has(name) && !errors.has(name) && !assignees.has(name)
    const open = [...this.#openTasks].filter(isNewToPeer)
    const isSelf = name === this.#config.self

    // Our own results need no confirmation, so our workers are best used on new tasks. They leave
    // the confirmation of other peers' results to those peers, if there are enough of them.
    const hasHelpers = this.#peers.size > this.#config.copies
    const urgent = isSelf && hasHelpers ? open.filter((task) => this.#isDisputed(task)) : open
    const needsPeer = (task: Task) => this.#needsAnotherPeer(task, isSelf)

    const next = urgent.find(needsPeer) ?? this.#startTask()
    if (next !== undefined) {
      return next
    }

    const hasIdleWorker = tasks.size < workers
    return open.find(needsPeer) ?? (hasIdleWorker ? this.#findStraggler(open) : undefined)
  }

  #startTask(): Task | undefined {
    const index = this.#config.tasks[this.#startedTasks.size]
    if (index === undefined || this.#openTasks.size >= OPEN_TASKS_MAX) {
      return undefined
    }

    const task = {
      index,
      results: new Map(),
      errors: new Map(),
      assignees: new Map(),
      agreeingCount: 0,
    }
    this.#startedTasks.set(index, task)
    this.#openTasks.add(task)

    return task
  }

  /**
   * Returns true if the task needs one more peer. Assigned peers that have stopped responding do
   * not count.
   */
  #needsAnotherPeer(task: Task, isSelf: boolean): boolean {
    const { self, copies } = this.#config
    // Our own result will settle the task.
    if (task.assignees.has(self)) {
      return false
    }

    // Only our own worker can settle a dispute, so we do not spend other peers on it.
    if (this.#isDisputed(task) && this.#hasOwnWorker && !task.errors.has(self)) {
      return isSelf
    }

    const assignees = [...task.assignees.keys()].filter(
      (name) => this.#silenceMs(name) < SUSPECTED_AFTER_MS,
    )
    return assignees.length < Math.max(1, copies - task.agreeingCount)
  }

  /**
   * Returns a straggler to duplicate: a task whose latest assignment has taken over twice the usual
   * time.
   */
  #findStraggler(open: readonly Task[]): Task | undefined {
    const slowMs = this.#meanTaskMs === undefined ? SUSPECTED_AFTER_MS : 2 * this.#meanTaskMs
    return open.find(({ assignees }) => {
      const lastAssignedAtMs = Math.max(...assignees.values())
      return assignees.size > 0 && this.#nowMs - lastAssignedAtMs > slowMs
    })
  }

  // ---- ending the job ---------------------------------------------------------------------------

  /**
   * Resolves when all results are accepted. Rejects when no peer has been able to make progress for
   * a while.
   */
  #endIfIdle(): void {
    const open = [...this.#openTasks]
    const index = open[0]?.index ?? this.#config.tasks[this.#startedTasks.size]
    if (index === undefined) {
      return this.#end({ kind: 'resolve' })
    }

    const isBusy = ({ assignees }: Task) =>
      [...assignees.keys()].some(
        (name) => name === this.#config.self || this.#silenceMs(name) < FAILED_AFTER_MS,
      )
    this.#lastBusyAtMs ??= this.#nowMs

    // Our own worker may still be busy with a duplicate, and can take an open task afterwards.
    const ownTasks = this.#peers.get(this.#config.self)?.tasks.size ?? 0
    if (open.some(isBusy) || ownTasks > 0) {
      this.#lastBusyAtMs = this.#nowMs
      return
    }

    this.#failIfHopeless(open, index, this.#nowMs - this.#lastBusyAtMs)
  }

  /**
   * Nobody is working on the job, whose first unfinished task is `index`. If a peer has told us
   * why, we fail at once with its message. Otherwise we wait a while for more peers.
   */
  #failIfHopeless(open: readonly Task[], index: number, idleMs: number): void {
    for (const task of open) {
      const [firstError] = task.errors.values()
      if (firstError !== undefined) {
        const message = task.errors.get(this.#config.self) ?? firstError
        return this.#end({ kind: 'reject', index: task.index, why: 'threw', message })
      }
    }

    if (this.#declineMessage !== undefined) {
      return this.#end({ kind: 'reject', index, why: 'declined', message: this.#declineMessage })
    }

    if (idleMs < JOB_IDLE_MS_MAX) {
      return
    }

    const disputed = open.find((task) => this.#isDisputed(task))
    if (disputed !== undefined) {
      return this.#end({ kind: 'reject', index: disputed.index, why: 'disputed' })
    }

    this.#end({ kind: 'reject', index, why: 'too-few-peers' })
  }

  #end(effect: JobEffect): void {
    this.#isOver = true
    this.#effects.push(effect)
  }
}

function largestEqualGroup(results: readonly PeerResult[]): readonly PeerResult[] {
  const groups = results.map(({ data }) => results.filter((other) => equalBytes(data, other.data)))
  return groups.reduce((a, b) => (b.length > a.length ? b : a), [])
}
