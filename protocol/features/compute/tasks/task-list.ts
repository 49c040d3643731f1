// Tracks the progress of the tasks in one call of `compute.map`. A task is at first unstarted, then
// *open* while peers work on it, and finally has an accepted result. It becomes open again if that
// result is revoked.

import { Task } from './task.ts'

/** Maximum number of open tasks. This bounds the search for a peer's next task. */
const OPEN_TASKS_MAX = 2_048

export class TaskList {
  readonly #indexes: readonly number[]
  /** The position in `#indexes` of the next task to start. */
  #cursor = 0
  readonly #started = new Map<number, Task>()
  // Each started task is in exactly one of these two.
  readonly #open = new Set<Task>()
  readonly #acceptedResults = new Map<Task, Uint8Array>()

  /** `indexes` identifies the tasks, in the order in which they are to be started. */
  constructor(indexes: readonly number[]) {
    this.#indexes = indexes
  }

  get started(): Task[] {
    return [...this.#started.values()]
  }

  get open(): Task[] {
    return [...this.#open]
  }

  /** The index of a task that has no accepted result, or undefined if all of them have one. */
  get firstUnfinishedIndex(): number | undefined {
    const [firstOpen] = this.#open
    return firstOpen?.index ?? this.#indexes[this.#cursor]
  }

  findStarted(index: number): Task | undefined {
    return this.#started.get(index)
  }

  /** Returns undefined if all tasks have been started, or too many are open. */
  startNext(): Task | undefined {
    const index = this.#indexes[this.#cursor]
    if (index === undefined || this.#open.size >= OPEN_TASKS_MAX) {
      return undefined
    }

    const task = new Task(index)
    this.#cursor++
    this.#started.set(index, task)
    this.#open.add(task)

    return task
  }

  isOpen(task: Task): boolean {
    return this.#open.has(task)
  }

  findAcceptedResult(task: Task): Uint8Array | undefined {
    return this.#acceptedResults.get(task)
  }

  accept(task: Task, result: Uint8Array): void {
    this.#open.delete(task)
    this.#acceptedResults.set(task, result)
  }

  revoke(task: Task): void {
    this.#acceptedResults.delete(task)
    this.#open.add(task)
  }
}
