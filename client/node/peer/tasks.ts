// Supervises the tasks of an always-on peer, such as staying in a room or keeping a document. A
// task that fails is restarted with exponential backoff.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { nowMs } from '../../core/index.ts'
import type { TaskStatus } from './api.ts'

/**
 * How often tasks are checked. This is also the initial backoff after a failure, which doubles up
 * to the maximum.
 */
const CHECK_INTERVAL_MS = 5_000
const RETRY_MAX_MS = 600_000
/** The least time between a successful start and the next one. */
const RESTART_MIN_MS = CHECK_INTERVAL_MS / 2

export interface Task extends Pick<TaskStatus, 'kind' | 'name'> {
  start(): Promise<RunningTask>
}

export interface RunningTask {
  /** Called periodically. A task that is `over` is started again, without a call to `stop`. */
  check(): 'running' | 'over'
  /** The disk space that the task uses. */
  bytes?(): number
  /** Called when the task is removed. */
  stop(): Promise<unknown>
}

interface SupervisedTask {
  readonly task: Task
  running: RunningTask | undefined
  /** Why the last start failed, or undefined if it did not. */
  problem: string | undefined
  /** The number of failed starts in a row. */
  failures: number
  /** The earliest time for the next start. */
  dueAtMs: number
}

export class Tasks {
  /** The tasks by their *title*, which consists of their kind and name. */
  readonly #entries = new Map<string, SupervisedTask>()
  /**
   * The titles of the tasks that are starting. If such a task is replaced, it is stopped as soon as
   * it has started. The new task waits for that, because stopping deletes content that both use.
   */
  readonly #starting = new Set<string>()
  readonly #log: (line: string) => void
  readonly #closed: AbortSignal

  /** The timer keeps the process alive until the client closes. */
  constructor(log: (line: string) => void, closed: AbortSignal) {
    this.#log = log
    this.#closed = closed
    const timer = setInterval(() => this.#startDueTasks(), CHECK_INTERVAL_MS)
    closed.addEventListener('abort', () => clearInterval(timer))
  }

  get size(): number {
    return this.#entries.size
  }

  get status(): readonly TaskStatus[] {
    return [...this.#entries.values()].map(toStatus)
  }

  /**
   * Adds a task. An existing task with the same name is replaced only if it has failed, since a new
   * invite may work where the old one did not.
   */
  add(task: Task): void {
    const title = taskTitle(task)
    const existing = this.#entries.get(title)
    if (existing !== undefined && existing.problem === undefined) {
      return
    }

    this.#entries.set(title, {
      task,
      running: undefined,
      problem: undefined,
      failures: 0,
      dueAtMs: 0,
    })

    this.#startDueTasks()
  }

  async remove(task: Task): Promise<void> {
    const title = taskTitle(task)
    const entry = this.#entries.get(title)
    if (entry === undefined) {
      return
    }

    this.#entries.delete(title)
    this.#log(`${title}: ended`)
    await entry.running?.stop()
  }

  #startDueTasks(): void {
    for (const [title, entry] of this.#entries) {
      const isDue = nowMs() >= entry.dueAtMs && !this.#starting.has(title)
      if (isDue && (entry.running === undefined || entry.running.check() === 'over')) {
        void this.#start(entry)
      }
    }
  }

  async #start(entry: SupervisedTask): Promise<void> {
    const title = taskTitle(entry.task)
    this.#starting.add(title)

    try {
      const running = await entry.task.start()

      // The task may have been removed or replaced while it was starting.
      if (this.#entries.get(title) !== entry) {
        await running.stop()
        return
      }

      // Some tasks are restarted routinely, for example to renew content. We log only the first
      // start, and a recovery from a failure.
      const wasActive = entry.running !== undefined && entry.problem === undefined
      if (!wasActive) {
        this.#log(`${title}: active`)
      }

      entry.running = running
      entry.problem = undefined
      entry.failures = 0
      entry.dueAtMs = nowMs() + RESTART_MIN_MS
    } catch (error) {
      const { message } = error as Error
      const isNewProblem = message !== entry.problem
      if (isNewProblem && !this.#closed.aborted) {
        this.#log(`${title}: will try again: ${message}`)
      }

      entry.problem = message
      entry.dueAtMs = nowMs() + backoffMs(entry.failures, CHECK_INTERVAL_MS, RETRY_MAX_MS)
      entry.failures++
    } finally {
      this.#starting.delete(title)
    }
  }
}

function toStatus({ task, running, problem }: SupervisedTask): TaskStatus {
  const stateWithoutProblem = running === undefined ? 'starting' : 'active'

  return {
    kind: task.kind,
    name: task.name,
    state: problem === undefined ? stateWithoutProblem : 'failed',
    problem,
    bytes: running?.bytes?.() ?? 0,
  }
}

export function taskTitle({ kind, name }: Task): string {
  return `${kind} ${name}`
}
