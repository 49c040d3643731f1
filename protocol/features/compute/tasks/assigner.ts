// Decides which peer runs which task of a call of `compute.map`. A task needs equal results from
// `copies` peers, or a single result from our own worker. A task is *open* from its first
// assignment until it has those. It is *disputed* if its results differ, or it has thrown.
//
// A peer never has more than two tasks per worker at a time, and never gets the same task twice.

import { FAILED_AFTER_MS, type JobPeer, type JobPeers, SUSPECTED_AFTER_MS } from './job-peers.ts'
import type { Task } from './task.ts'
import type { TaskList } from './task-list.ts'
import type { JobConfig, JobEffect } from './types.ts'

/** Each worker has a running and a queued task, so that it is not idle during a round trip. */
const TASKS_PER_WORKER = 2

export class Assigner {
  readonly #config: JobConfig
  readonly #tasks: TaskList
  readonly #peers: JobPeers
  /** A moving average of the time from an assignment to its result. */
  #meanTaskMs: number | undefined

  constructor(config: JobConfig, tasks: TaskList, peers: JobPeers) {
    this.#config = config
    this.#tasks = tasks
    this.#peers = peers
  }

  recordDuration(taskMs: number): void {
    this.#meanTaskMs = 0.9 * (this.#meanTaskMs ?? taskMs) + 0.1 * taskMs
  }

  /** Assigns tasks round-robin, so that even a small job is spread across all peers. */
  assignTasks(nowMs: number): JobEffect[] {
    const effects: JobEffect[] = []

    // A peer that gets a task goes to the back of the queue. One that gets none drops out.
    const queue = [...this.#peers.all]
    for (let peer = queue.shift(); peer !== undefined; peer = queue.shift()) {
      const task = this.#hasCapacity(peer, nowMs) ? this.#chooseTask(peer, nowMs) : undefined
      if (task !== undefined) {
        this.#peers.assign(peer, task, nowMs)
        effects.push({ kind: 'assign', peer: peer.id, index: task.index })
        queue.push(peer)
      }
    }

    return effects
  }

  #hasCapacity({ id, tasks, workerCount }: JobPeer, nowMs: number): boolean {
    const hasFailed = tasks.size > 0 && this.#peers.silenceMs(id, nowMs) >= FAILED_AFTER_MS
    return !hasFailed && tasks.size < TASKS_PER_WORKER * workerCount
  }

  #chooseTask(peer: JobPeer, nowMs: number): Task | undefined {
    const { self, copies } = this.#config
    const candidates = this.#tasks.open.filter((task) => task.isNewTo(peer.id))
    const needsPeer = (task: Task) => this.#needsPeer(task, peer, nowMs)

    // Our own results need no confirmation, so our workers are best used on new tasks. They leave
    // the confirmation of other peers' results to those peers, if there are enough of them.
    const prefersNewTasks = peer.id === self && this.#peers.size > copies
    if (prefersNewTasks) {
      return (
        candidates.find((task) => task.isDisputed && needsPeer(task)) ??
        this.#tasks.startNext() ??
        candidates.find(needsPeer) ??
        this.#findStraggler(candidates, peer, nowMs)
      )
    }

    return (
      candidates.find(needsPeer) ??
      this.#tasks.startNext() ??
      this.#findStraggler(candidates, peer, nowMs)
    )
  }

  /** Returns true if this peer's result would help to settle the task. */
  #needsPeer(task: Task, peer: JobPeer, nowMs: number): boolean {
    const { self, copies } = this.#config

    // Our own result will settle the task.
    if (task.assignees.has(self)) {
      return false
    }

    // If our own worker can settle a dispute, we do not spend other peers on it.
    const canSettleOurselves = this.#peers.has(self) && !task.errors.has(self)
    if (task.isDisputed && canSettleOurselves) {
      return peer.id === self
    }

    // A disputed task can have enough equal results and still be open, and then needs one more.
    const missingResults = Math.max(1, copies - task.agreeingCount)
    const responsiveAssignees = [...task.assignees.keys()].filter(
      (id) => this.#peers.silenceMs(id, nowMs) < SUSPECTED_AFTER_MS,
    )

    return responsiveAssignees.length < missingResults
  }

  /** An idle worker duplicates a task whose latest assignment has taken twice the usual time. */
  #findStraggler(candidates: readonly Task[], peer: JobPeer, nowMs: number): Task | undefined {
    const hasIdleWorker = peer.tasks.size < peer.workerCount
    if (!hasIdleWorker) {
      return undefined
    }

    const slowMs = this.#meanTaskMs === undefined ? SUSPECTED_AFTER_MS : 2 * this.#meanTaskMs
    return candidates.find((task) => {
      const assignmentTimesMs = [...task.assignees.values()]
      return assignmentTimesMs.length > 0 && nowMs - Math.max(...assignmentTimesMs) > slowMs
    })
  }
}
