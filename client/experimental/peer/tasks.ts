// Supervises the tasks of an always-on peer, such as staying in a room or keeping a document. A
// task that fails is restarted with exponential backoff.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { nowMs } from '../../host/index.ts'
import type { TaskStatus } from './api.ts'

/**
 * How often tasks are checked. This is also the initial backoff after a failure, which doubles up
 * to the maximum.
 */
const CHECK_INTERVAL_MS = 5_000
const RETRY_MAX_MS = 600_000
/**
 * The least time between a successful start and the next one. `add` also runs a check, and must not
 * restart a task that has only just started. Half an interval still lets the next timer tick do so.
 */
const RESTART_MIN_MS = CHECK_INTERVAL_MS / 2

export interface Task extends Pick<TaskStatus, 'kind' | 'name'> {
  start(): Promise<RunningTask>
}

export interface RunningTask {
  /** Called periodically. A task that is `over` is started again, without a call to `stop`. */
  check(): 'running' | 'over'
  /** The disk space that the task uses. */
  bytes?(): number
  /** Called when the task is removed. It may delete the data that the task has stored. */
  stop(): Promise<unknown>
}

type TaskState =
  | { readonly kind: 'starting' }
  | { readonly kind: 'active' }
  /** `failures` counts the failed starts in a row. */
  | { readonly kind: 'failed'; readonly problem: string; readonly failures: number }

interface SupervisedTask {
  readonly task: Task
  /** The outcome of the last start. It stays the same during a restart. */
  state: TaskState
  /** The last run that started. Its data stays on disk even after that run is over. */
  lastRun: RunningTask | undefined
  /** The earliest time for the next start. */
  dueAtMs: number
}

export class Tasks {
  /** The tasks by their title, which consists of their kind and name. */
  readonly #entries = new Map<string, SupervisedTask>()
  /**
   * The titles for which a call to `start` is pending. A new task with such a title waits until the
   * old one has started and been stopped, because stopping would delete the new task's data too.
   */
  readonly #pendingStarts = new Set<string>()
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
   * Adds a task. An existing task with the same name is replaced only if it has failed, since the
   * new task may have better credentials.
   */
  add(task: Task): void {
    const title = taskTitle(task)
    const existing = this.#entries.get(title)
    if (existing !== undefined && existing.state.kind !== 'failed') {
      return
    }

    this.#entries.set(title, { task, state: { kind: 'starting' }, lastRun: undefined, dueAtMs: 0 })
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
    await entry.lastRun?.stop()
  }

  #startDueTasks(): void {
    for (const [title, entry] of this.#entries) {
      const isDue = nowMs() >= entry.dueAtMs && !this.#pendingStarts.has(title)
      if (isDue && (entry.lastRun === undefined || entry.lastRun.check() === 'over')) {
        void this.#start(entry)
      }
    }
  }

  async #start(entry: SupervisedTask): Promise<void> {
    const title = taskTitle(entry.task)
    this.#pendingStarts.add(title)

    try {
      const run = await entry.task.start()

      // The task may have been removed or replaced while it was starting.
      if (this.#entries.get(title) === entry) {
        this.#onStarted(entry, run)
      } else {
        await run.stop().catch((error) => this.#log(`${title}: could not stop: ${error.message}`))
      }
    } catch (error) {
      this.#onFailed(entry, (error as Error).message)
    } finally {
      this.#pendingStarts.delete(title)
    }
  }

  #onStarted(entry: SupervisedTask, run: RunningTask): void {
    // Some tasks are restarted routinely, which is not worth a line in the log.
    if (entry.state.kind !== 'active') {
      this.#log(`${taskTitle(entry.task)}: active`)
    }

    entry.state = { kind: 'active' }
    entry.lastRun = run
    entry.dueAtMs = nowMs() + RESTART_MIN_MS
  }

  #onFailed(entry: SupervisedTask, problem: string): void {
    const previous = entry.state.kind === 'failed' ? entry.state : undefined
    if (problem !== previous?.problem && !this.#closed.aborted) {
      this.#log(`${taskTitle(entry.task)}: will try again: ${problem}`)
    }

    const earlierFailures = previous?.failures ?? 0
    entry.state = { kind: 'failed', problem, failures: earlierFailures + 1 }
    entry.dueAtMs = nowMs() + backoffMs(earlierFailures, CHECK_INTERVAL_MS, RETRY_MAX_MS)
  }
}

function toStatus({ task, state, lastRun }: SupervisedTask): TaskStatus {
  return {
    kind: task.kind,
    name: task.name,
    state: state.kind,
    problem: state.kind === 'failed' ? state.problem : undefined,
    bytes: lastRun?.bytes?.() ?? 0,
  }
}

export function taskTitle({ kind, name }: Task): string {
  return `${kind} ${name}`
}
