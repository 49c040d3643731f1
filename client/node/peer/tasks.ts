// Supervises the tasks of an always-on peer, such as staying in a room or keeping a document. A
// task that fails is restarted with exponential backoff.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { nowMs } from '../../core/index.ts'
import type { TaskStatus } from './api.ts'

/**
 * How often tasks are checked. This is also the initial backoff after a failure, which doubles up
 * to the maximum.
 */
const CHECK_MS = 5_000
const RETRY_MAX_MS = 600_000

export interface Task extends Pick<TaskStatus, 'kind' | 'name'> {
  start(): Promise<RunningTask>
}

export interface RunningTask {
  /** Returns true if the task has ended and must be restarted. */
  isOver(): boolean
  bytes?(): number
  stop(): Promise<unknown>
}

interface Entry {
  readonly task: Task
  running: RunningTask | undefined
  problem: string | undefined
  failures: number
  dueAtMs: number
}

export class Tasks {
  readonly #entries = new Map<string, Entry>()
  readonly #log: (line: string) => void
  readonly #closed: AbortSignal

  /** The timer keeps the process alive until the client closes. */
  constructor(log: (line: string) => void, closed: AbortSignal) {
    this.#log = log
    this.#closed = closed
    const timer = setInterval(() => this.#check(), CHECK_MS)
    closed.addEventListener('abort', () => clearInterval(timer))
  }

  get size(): number {
    return this.#entries.size
  }

  get status(): readonly TaskStatus[] {
    return [...this.#entries.values()].map(({ task: { kind, name }, running, problem }) => {
      const state = problem !== undefined ? 'failed' : running ? 'active' : 'starting'
      return { kind, name, state, problem, bytes: running?.bytes?.() ?? 0 }
    })
  }

  /**
   * Adds a task. An existing task with the same name is replaced only if it has failed, since a new
   * invite may work where the old one did not.
   */
  add(task: Task): void {
    const known = this.#entries.get(titleOf(task))
    if (known !== undefined && known.problem === undefined) {
      return
    }

    this.#entries.set(titleOf(task), {
      task,
      running: undefined,
      problem: undefined,
      failures: 0,
      dueAtMs: 0,
    })

    this.#check()
  }

  async remove(task: Task): Promise<void> {
    const entry = this.#entries.get(titleOf(task))
    if (this.#entries.delete(titleOf(task))) {
      this.#log(`${titleOf(task)}: ended`)
    }

    await entry?.running?.stop()
  }

  #check(): void {
    for (const entry of this.#entries.values()) {
      if (nowMs() >= entry.dueAtMs && entry.running?.isOver() !== false) {
        void this.#start(entry)
      }
    }
  }

  async #start(entry: Entry): Promise<void> {
    const title = titleOf(entry.task)
    entry.dueAtMs = Number.POSITIVE_INFINITY

    try {
      const running = await entry.task.start()
      if (!this.#entries.has(title)) {
        await running.stop()
        return
      }

      if (entry.running === undefined || entry.problem !== undefined) {
        this.#log(`${title}: active`)
      }

      Object.assign(entry, { running, problem: undefined, failures: 0 })
    } catch (error) {
      const { message } = error as Error
      if (message !== entry.problem && !this.#closed.aborted) {
        this.#log(`${title}: will try again: ${message}`)
      }

      entry.problem = message
      entry.failures++
    }

    entry.dueAtMs = nowMs() + backoffMs(entry.failures - 1, CHECK_MS, RETRY_MAX_MS)
  }
}

export function titleOf({ kind, name }: Task): string {
  return `${kind} ${name}`
}
