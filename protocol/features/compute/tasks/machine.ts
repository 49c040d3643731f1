// The state machine of a *job*, which is one call of `map`. Each input of that call is a *task*.
// The machine has the tasks assigned to the room's peers, including this one (assigner.ts),
// compares their results, and decides when the job has succeeded or failed.
//
// Invariants
// 1. A result is accepted only if our own worker computed it, or if `copies` peers returned the
//    same bytes. Peers that were caught returning a wrong result do not count.
// 2. A job ends with one `resolve` or `reject`.

import { equalBytes } from '../../../core/base/formats/bytes.ts'
import type { Machine } from '../../../core/base/machine-interface.ts'
import type { Frame } from '../frames.ts'
import { JOB_IDLE_MS_MAX } from '../limits.ts'
import { Assigner } from './assigner.ts'
import { FAILED_AFTER_MS, type JobPeer, JobPeers } from './job-peers.ts'
import type { Task } from './task.ts'
import { TaskList } from './task-list.ts'
import type { JobConfig, JobEffect, JobInput } from './types.ts'

/** Interval at which a job checks for unresponsive peers and slow tasks. */
const JOB_TICK_MS = 100

export class Job implements Machine<JobInput, JobEffect> {
  wakeAtMs: number | undefined
  readonly #config: JobConfig
  readonly #peers = new JobPeers()
  readonly #tasks: TaskList
  readonly #assigner: Assigner
  /** The error message of a peer that declined a task. Our own worker's takes precedence. */
  #declineMessage: Uint8Array | undefined
  /** The last time at which some peer was working on the job. */
  #lastBusyAtMs: number | undefined
  #isOver = false
  #effects: JobEffect[] = []

  constructor(config: JobConfig) {
    this.#config = config
    this.#tasks = new TaskList(config.taskIndexes)
    this.#assigner = new Assigner(config, this.#tasks, this.#peers)
  }

  receive(input: JobInput, nowMs: number): readonly JobEffect[] {
    if (this.#isOver) {
      return []
    }

    this.#effects = []

    if (input.kind === 'peers') {
      this.#peers.update(input.workers, nowMs)
    } else if (input.kind === 'frame') {
      this.#receiveFrame(input.from, input.frame, nowMs)
    }

    if (!this.#isOver) {
      this.#advance(nowMs)
    }

    this.wakeAtMs = this.#isOver ? undefined : nowMs + JOB_TICK_MS
    return this.#effects
  }

  get #hasOwnWorker(): boolean {
    return this.#peers.has(this.#config.self)
  }

  // ---- the peers' answers -----------------------------------------------------------------------

  #receiveFrame(from: string, frame: Frame<'result' | 'heartbeat'>, nowMs: number): void {
    const peer = this.#peers.get(from)
    if (peer === undefined) {
      return
    }

    this.#peers.markSeen(peer, nowMs)

    if (frame.kind === 'result') {
      this.#receiveAnswer(peer, frame, nowMs)
    }
  }

  #receiveAnswer(peer: JobPeer, { index, status, data }: Frame<'result'>, nowMs: number): void {
    const task = this.#tasks.findStarted(index)
    const assignedAtMs = task?.assignees.get(peer.id)
    if (task === undefined || assignedAtMs === undefined) {
      return
    }

    this.#peers.unassign(peer, task)

    switch (status) {
      case 'declined':
        return this.#receiveRefusal(peer.id, data)

      case 'threw':
        return this.#receiveError(task, peer.id, data)

      case 'done':
        this.#assigner.recordDuration(nowMs - assignedAtMs)
        return this.#receiveResult(task, peer.id, data)
    }
  }

  #receiveRefusal(from: string, message: Uint8Array): void {
    if (from === this.#config.self || this.#declineMessage === undefined) {
      this.#declineMessage = message
    }

    this.#peers.exclude(from)
  }

  /**
   * The job fails once a task has thrown on two peers. If we have a worker, it must be one of those
   * two, so that two hostile peers cannot make a job fail.
   */
  #receiveError(task: Task, from: string, message: Uint8Array): void {
    task.errors.set(from, message)

    const ownError = task.errors.get(this.#config.self)
    const isConfirmed = task.errors.size >= 2 && (ownError !== undefined || !this.#hasOwnWorker)

    if (isConfirmed && this.#tasks.isOpen(task)) {
      this.#end({ kind: 'reject', index: task.index, why: 'threw', message: ownError ?? message })
    }
  }

  #receiveResult(task: Task, from: string, data: Uint8Array): void {
    // With `copies: 1`, tasks may be nondeterministic, so a second result proves nothing.
    if (this.#config.copies === 1 && !this.#tasks.isOpen(task)) {
      return
    }

    task.addResult(from, data)

    // Catching a peer changes the other tasks that it has answered, which may expose further peers.
    // Each peer is caught at most once, so this ends.
    const changedTasks = [task]
    for (let next = changedTasks.shift(); next !== undefined; next = changedTasks.shift()) {
      for (const wrongPeer of this.#judge(next)) {
        changedTasks.push(...this.#distrust(wrongPeer, next))
      }
    }
  }

  /** Accepts or revokes the task's result, and returns the peers whose result is wrong. */
  #judge(task: Task): string[] {
    const { index } = task
    const { self, copies } = this.#config
    const winner = task.findWinner({ self, copies, hasOwnWorker: this.#hasOwnWorker })

    // A new result, or the loss of a distrusted peer's result, can overturn an accepted one.
    const accepted = this.#tasks.findAcceptedResult(task)
    const isOverturned =
      accepted !== undefined && (winner === undefined || !equalBytes(winner.data, accepted))
    if (isOverturned) {
      this.#tasks.revoke(task)
      this.#effects.push({ kind: 'revoke', index })
    }

    if (winner === undefined) {
      return []
    }

    if (this.#tasks.isOpen(task)) {
      this.#tasks.accept(task, winner.data)
      this.#effects.push({ kind: 'accept', index, data: winner.data })
    }

    return task.findDissenters(winner.data)
  }

  /** Excludes a peer, discards all of its results, and returns the tasks that have lost one. */
  #distrust(peer: string, caughtAt: Task): Task[] {
    this.#peers.exclude(peer)
    this.#effects.push({ kind: 'distrust', peer, index: caughtAt.index })

    const answeredTasks = this.#tasks.started.filter((task) => task.hasResultFrom(peer))
    for (const task of answeredTasks) {
      task.removeResultFrom(peer)
    }

    return answeredTasks
  }

  // ---- progress ---------------------------------------------------------------------------------

  #advance(nowMs: number): void {
    this.#effects.push(...this.#assigner.assignTasks(nowMs))
    this.#lastBusyAtMs ??= nowMs

    const unfinishedIndex = this.#tasks.firstUnfinishedIndex
    const isComplete = unfinishedIndex === undefined

    if (isComplete) {
      this.#end({ kind: 'resolve' })
    } else if (this.#isAnyoneWorking(nowMs)) {
      this.#lastBusyAtMs = nowMs
    } else {
      this.#rejectIfStalled(unfinishedIndex, nowMs - this.#lastBusyAtMs)
    }
  }

  #isAnyoneWorking(nowMs: number): boolean {
    // Even if our own worker is only busy with a duplicate, it can take an open task afterwards.
    const ownTaskCount = this.#peers.get(this.#config.self)?.tasks.size ?? 0
    const isResponsive = (id: string) => this.#peers.silenceMs(id, nowMs) < FAILED_AFTER_MS

    return (
      ownTaskCount > 0 ||
      this.#tasks.open.some(({ assignees }) => [...assignees.keys()].some(isResponsive))
    )
  }

  /**
   * Nobody is working on the job, whose first unfinished task is `index`. If a peer has told us
   * why, we fail at once with its message. Otherwise we wait a while for more peers.
   */
  #rejectIfStalled(index: number, idleMs: number): void {
    const { open } = this.#tasks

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

    const disputed = open.find((task) => task.isDisputed)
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
