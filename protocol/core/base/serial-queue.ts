// Runs asynchronous tasks one at a time, in the order in which they were added.

/**
 * A task's failure belongs to its caller: it rejects the promise that `run()` returned, and the
 * queue continues with the next task. If the caller ignores that promise, the platform reports an
 * unhandled rejection, so the queue never hides an error.
 *
 * A task must not wait for a later task of the same queue, because that one would never start.
 */
export class SerialQueue {
  #lastTask: Promise<void> = Promise.resolve()
  #size = 0

  /** The number of tasks that are running or waiting. */
  get size(): number {
    return this.#size
  }

  /** Starts the task once all earlier ones have settled, and never synchronously. */
  async run<Result>(task: () => Result | PromiseLike<Result>): Promise<Result> {
    const previousTask = this.#lastTask
    const thisTask = Promise.withResolvers<void>()
    this.#lastTask = thisTask.promise
    this.#size += 1

    try {
      await previousTask
      return await task()
    } finally {
      this.#size -= 1
      thisTask.resolve()
    }
  }

  /** Resolves once the tasks that were added before this call have settled. It never rejects. */
  settled(): Promise<void> {
    return this.#lastTask
  }
}
