// Stores the encrypted data of the backend's client in its Durable Object, as IndexedDB does in a
// browser. Cloudflare runs one instance of an object at a time, so locks can live in memory.

import { orAborted } from '../../../../protocol/core/base/promises.ts'
import type { BackendStore } from '../../../../protocol/features/server/backend-host.ts'
import type { Changes } from '../../../host/index.ts'
import { type Fence, type Rows, wrapStorageErrors } from '../../../startup/hosted.ts'

const PREFIX = 'device/'

export class ObjectRows implements Rows {
  readonly #store: BackendStore
  /**
   * The current token of each fence, by name. A fence stops a writer that has lost its lock: the
   * next holder sets a new token, and writes that still carry the old one fail.
   */
  readonly #fences = new Map<string, string>()

  /** For each lock, a promise that resolves when everyone who has asked for it so far is done. */
  readonly #queueEnds = new Map<string, Promise<unknown>>()

  constructor(store: BackendStore) {
    this.#store = store
  }

  read(from: string, to: string, limit?: number) {
    return wrapStorageErrors('SQLite', () =>
      this.#store
        .read(PREFIX + from, PREFIX + to, limit)
        .map(({ key, bytes }) => ({ rowKey: key.slice(PREFIX.length), bytes })),
    )
  }

  /** The store is synchronous, so no write can come between these reads. */
  async readTogether(ranges: readonly (readonly [from: string, to: string])[]) {
    return (await Promise.all(ranges.map(([from, to]) => this.read(from, to)))).flat()
  }

  async write(changes: Changes, fence?: Fence): Promise<boolean> {
    if (fence !== undefined && this.#fences.get(fence.name) !== fence.token) {
      return false
    }

    const prefixed = new Map([...changes].map(([key, bytes]) => [PREFIX + key, bytes]))
    await wrapStorageErrors('SQLite', () => this.#store.write(prefixed))
    return true
  }

  async setFence({ name, token }: Fence): Promise<void> {
    this.#fences.set(name, token)
  }

  /** Resolves to the function that releases the lock, once all earlier holders have released it. */
  async lock(name: string, { signal }: { readonly signal: AbortSignal }): Promise<() => void> {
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

  close(): void {}
}
