// Runs asynchronous tasks one at a time, for work in which a new task makes older ones pointless.
// While a task is running, only the most recent of the others waits for its turn.

export class LatestOnlyQueue {
  #isBusy = false
  /** Tells the waiting task whether to run. */
  #wakeWaiting: ((shouldRun: boolean) => void) | undefined

  /** Resolves to the task's result, or to undefined if a newer task took its place. */
  async run<Result>(task: () => Promise<Result>): Promise<Result | undefined> {
    if (this.#isBusy && !(await this.#waitForTurn())) {
      return undefined
    }

    this.#isBusy = true

    try {
      return await task()
    } finally {
      // If a task is waiting, the queue stays busy, so that no other can start before it.
      this.#isBusy = this.#wakeWaiting !== undefined
      this.#wakeWaiting?.(true)
      this.#wakeWaiting = undefined
    }
  }

  /** Replaces the waiting task. Resolves to false if this one is replaced in turn. */
  #waitForTurn(): Promise<boolean> {
    this.#wakeWaiting?.(false)

    return new Promise((resolve) => {
      this.#wakeWaiting = resolve
    })
  }
}
