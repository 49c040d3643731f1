// Named locks that are granted in the order in which they were requested. object-rows.ts uses
// them in place of a browser's Web Locks, which a Durable Object does not have.

import { orAborted } from '../../../protocol/core/base/promises.ts'

export class MemoryLocks {
  /** For each lock, a promise that resolves when everyone who has asked for it so far is done. */
  readonly #queueEnds = new Map<string, Promise<unknown>>()

  /** Resolves to the function that releases the lock, once all earlier holders have released it. */
  async acquire(name: string, signal: AbortSignal): Promise<() => void> {
    const ourTurn = this.#queueEnds.get(name) ?? Promise.resolve()
    const { promise: released, resolve: release } = Promise.withResolvers<void>()

    // The next caller waits for everyone before us, and then for our release.
    const queueEnd = ourTurn.then(() => released)
    this.#queueEnds.set(name, queueEnd)

    // Forget the lock once it is free, unless someone has queued behind us.
    void queueEnd.then(() => {
      if (this.#queueEnds.get(name) === queueEnd) {
        this.#queueEnds.delete(name)
      }
    })

    try {
      await orAborted(ourTurn, signal)
      return release
    } catch (error) {
      // A caller that gives up must not block those that are queued behind it.
      release()
      throw error
    }
  }
}
