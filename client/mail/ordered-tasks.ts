// Runs tasks one at a time for each key, so that a slow peer holds up only its own messages.

import { SerialQueue } from '../../protocol/core/base/promises.ts'

export class OrderedTasks {
  readonly #queues = new Map<string, SerialQueue>()

  async run<Result>(key: string, task: () => Promise<Result>): Promise<Result> {
    const queue = this.#queues.get(key) ?? new SerialQueue()
    this.#queues.set(key, queue)

    try {
      return await queue.run(task)
    } finally {
      if (queue.size === 0) {
        this.#queues.delete(key)
      }
    }
  }

  /** Resolves once the tasks that have been added so far, for any key, have settled. */
  settled(): Promise<unknown> {
    return Promise.all([...this.#queues.values()].map((queue) => queue.settled()))
  }
}
