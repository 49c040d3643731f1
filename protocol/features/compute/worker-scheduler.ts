// Schedules the compute tasks that run on this client's worker threads, both its own and those that
// other peers have sent. It serves the peers round-robin, starts workers as they are needed, and
// replaces those that do not start or that run a peer's task for too long. While a peer has tasks
// here, we send it heartbeats, so that it does not assign them elsewhere.

import type { Machine } from '../../core/base/machine-interface.ts'
import type { Frame } from './frames.ts'
import { DATA_BYTES_MAX, HEARTBEAT_MS } from './limits.ts'

/**
 * Maximum number and total size of the tasks that one peer may have queued here. Further tasks are
 * declined.
 */
export const QUEUED_TASKS_MAX = 1_024
const QUEUED_BYTES_MAX = 2 * DATA_BYTES_MAX
/**
 * How long a peer's task may occupy a worker. After that, the worker is replaced and the task is
 * declined.
 */
export const PEER_TASK_MS_MAX = 300_000
/** How long a worker has to load its script and call `serve` before its task is declined. */
export const WORKER_START_MS = 20_000

/** A task to run here. `from` is the peer that wants its result, which may be this client. */
export type ReceivedTask = Frame<'task'> & { readonly from: string }

export interface TaskOutcome {
  readonly status: Frame<'result'>['status']
  /** The encoded result, or an error message. */
  readonly result: Uint8Array | string
}

/** Workers are identified by numbers, which the scheduler chooses and never reuses. */
export type SchedulerInput =
  | { readonly kind: 'task'; readonly task: ReceivedTask }
  /** Cancels the tasks of one job, or without `job` all tasks of the peer. */
  | { readonly kind: 'cancel'; readonly from: string; readonly job?: number }
  /** The worker has loaded its script, which offers the tasks with these names. */
  | { readonly kind: 'serving'; readonly worker: number; readonly names: readonly string[] }
  | { readonly kind: 'finished'; readonly worker: number; readonly outcome: TaskOutcome }
  | { readonly kind: 'crashed'; readonly worker: number; readonly message: string }
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type SchedulerEffect =
  | { readonly kind: 'start' | 'terminate'; readonly worker: number }
  | { readonly kind: 'run'; readonly worker: number; readonly task: ReceivedTask }
  /** Send the outcome to the peer that the task came from. */
  | { readonly kind: 'answer'; readonly task: ReceivedTask; readonly outcome: TaskOutcome }
  | { readonly kind: 'heartbeat'; readonly to: string }

export interface SchedulerOptions {
  /** This client's name among the peers. Its own tasks have no limits. */
  readonly self: string
  readonly workersMax: number
}

interface WorkerState {
  readonly id: number
  /** Undefined until the worker has called `serve`. */
  names?: readonly string[]
  task?: ReceivedTask | undefined
  /** When the worker is replaced, and what its task's owner is then told. */
  deadline?: { readonly atMs: number; readonly message: string } | undefined
}

export class WorkerScheduler implements Machine<SchedulerInput, SchedulerEffect> {
  readonly #options: SchedulerOptions
  readonly #workers = new Map<number, WorkerState>()
  /** Each peer's queued tasks, in round-robin order. Empty queues are removed. */
  readonly #queues = new Map<string, ReceivedTask[]>()
  #effects: SchedulerEffect[] = []
  #lastWorkerId = 0
  #heartbeatAtMs: number | undefined

  constructor(options: SchedulerOptions) {
    this.#options = options
  }

  get wakeAtMs(): number | undefined {
    let atMs = this.#heartbeatAtMs ?? Infinity
    for (const { deadline } of this.#workers.values()) {
      atMs = Math.min(atMs, deadline?.atMs ?? Infinity)
    }

    return atMs === Infinity ? undefined : atMs
  }

  receive(input: SchedulerInput, nowMs: number): readonly SchedulerEffect[] {
    this.#effects = []
    this.#handle(input, nowMs)
    this.#assignTasks(nowMs)

    return this.#effects
  }

  #handle(input: SchedulerInput, nowMs: number): void {
    switch (input.kind) {
      case 'task':
        return this.#enqueue(input.task, nowMs)

      case 'cancel':
        return this.#cancel(input.from, input.job)

      case 'close':
        return this.#close()

      case 'wake':
        this.#replaceOverdueWorkers(nowMs)
        return this.#sendHeartbeats(nowMs)

      default:
        return this.#handleWorkerReport(input, nowMs)
    }
  }

  // ---- the queues -------------------------------------------------------------------------------

  #enqueue(task: ReceivedTask, nowMs: number): void {
    const queue = [...(this.#queues.get(task.from) ?? []), task]
    const bytes = queue.reduce((sum, { data }) => sum + data.length, 0)

    const isOverLimit = queue.length > QUEUED_TASKS_MAX || bytes > QUEUED_BYTES_MAX
    if (isOverLimit && task.from !== this.#options.self) {
      const outcome = declinedOutcome('too many of our tasks are already queued at a peer')
      this.#effects.push({ kind: 'answer', task, outcome })
      return
    }

    this.#queues.set(task.from, queue)
    this.#heartbeatAtMs ??= nowMs + HEARTBEAT_MS
  }

  #cancel(from: string, job: number | undefined): void {
    const isCancelled = (task: ReceivedTask) =>
      task.from === from && (job === undefined || task.job === job)

    const remaining = this.#queues.get(from)?.filter((task) => !isCancelled(task)) ?? []
    if (remaining.length === 0) {
      this.#queues.delete(from)
    } else {
      this.#queues.set(from, remaining)
    }

    // A running task can only be stopped by terminating its worker.
    for (const worker of this.#workers.values()) {
      if (worker.task !== undefined && isCancelled(worker.task)) {
        this.#terminate(worker)
      }
    }
  }

  #assignTasks(nowMs: number): void {
    // A peer with further tasks moves to the end of the map, where this loop reaches it again.
    for (const [peer, queue] of this.#queues) {
      const idle = [...this.#workers.values()].find(({ task }) => task === undefined)
      if (idle === undefined && this.#workers.size >= this.#options.workersMax) {
        return
      }

      const worker = idle ?? this.#startWorker(nowMs)
      worker.task = queue.shift()
      this.#run(worker, nowMs)

      this.#queues.delete(peer)
      if (queue.length > 0) {
        this.#queues.set(peer, queue)
      }
    }
  }

  #sendHeartbeats(nowMs: number): void {
    if (this.#heartbeatAtMs === undefined || nowMs < this.#heartbeatAtMs) {
      return
    }

    const running = [...this.#workers.values()].flatMap(({ task }) => task?.from ?? [])
    const owners = new Set([...this.#queues.keys(), ...running])
    for (const to of owners) {
      this.#effects.push({ kind: 'heartbeat', to })
    }

    this.#heartbeatAtMs = owners.size === 0 ? undefined : nowMs + HEARTBEAT_MS
  }

  #close(): void {
    this.#queues.clear()
    this.#heartbeatAtMs = undefined

    for (const worker of this.#workers.values()) {
      this.#terminate(worker)
    }
  }

  // ---- the workers ------------------------------------------------------------------------------

  #startWorker(nowMs: number): WorkerState {
    const deadline = { atMs: nowMs + WORKER_START_MS, message: 'the worker did not call serve()' }
    const worker = { id: ++this.#lastWorkerId, deadline }

    this.#workers.set(worker.id, worker)
    this.#effects.push({ kind: 'start', worker: worker.id })

    return worker
  }

  #handleWorkerReport(input: Extract<SchedulerInput, { worker: number }>, nowMs: number): void {
    const worker = this.#workers.get(input.worker)
    if (worker === undefined) {
      return // A worker thread also reports its exit after we have terminated it.
    }

    const isStarting = worker.names === undefined
    if (input.kind === 'finished') {
      this.#finish(worker, input.outcome)
    } else if (input.kind === 'crashed') {
      // The task is not to blame if the worker never got as far as running it.
      const status = isStarting ? 'declined' : 'threw'
      this.#terminate(worker)
      this.#finish(worker, { status, result: input.message })
    } else if (isStarting) {
      // The worker has just called `serve`, and can take the task that it was started for.
      worker.names = input.names
      this.#run(worker, nowMs)
    }
  }

  /** Passes a worker its task, unless the worker is still starting. */
  #run(worker: WorkerState, nowMs: number): void {
    const { names, task } = worker
    if (names === undefined || task === undefined) {
      return
    }

    if (!names.includes(task.name)) {
      const served = names.map((name) => `'${name}'`).join(', ')
      return this.#finish(worker, declinedOutcome(`the worker serves only ${served}`))
    }

    this.#effects.push({ kind: 'run', worker: worker.id, task })

    const message = `a peer stopped the task after ${PEER_TASK_MS_MAX / 1_000} s`
    const isOurs = task.from === this.#options.self
    worker.deadline = isOurs ? undefined : { atMs: nowMs + PEER_TASK_MS_MAX, message }
  }

  #replaceOverdueWorkers(nowMs: number): void {
    for (const worker of this.#workers.values()) {
      const { deadline } = worker
      if (deadline !== undefined && deadline.atMs <= nowMs) {
        this.#terminate(worker)
        this.#finish(worker, declinedOutcome(deadline.message))
      }
    }
  }

  #finish(worker: WorkerState, outcome: TaskOutcome): void {
    if (worker.task !== undefined) {
      this.#effects.push({ kind: 'answer', task: worker.task, outcome })
    }

    worker.task = undefined
    worker.deadline = undefined
  }

  #terminate({ id }: WorkerState): void {
    this.#workers.delete(id)
    this.#effects.push({ kind: 'terminate', worker: id })
  }
}

function declinedOutcome(message: string): TaskOutcome {
  return { status: 'declined', result: message }
}
