// Stores a client's encrypted data in a Durable Object, as IndexedDB does in a browser. That client
// is the *backend*, which acts for the application's server.
//
// Cloudflare runs one instance of an object at a time, so locks can live in memory.

import type { BackendStore } from '../../../protocol/server/backend-host.ts'
import type { Changes } from '../../core/internals.ts'
import { type Fence, type Rows, wrapStorageErrors } from '../../hosted.ts'
import { MemoryLocks } from './memory-locks.ts'

const PREFIX = 'device/'

export class ObjectRows implements Rows {
  readonly #store: BackendStore
  /**
   * The current token of each fence, by name. A *fence* stops a writer that has lost its lock: the
   * next holder sets a new token, and writes that still carry the old one fail.
   */
  readonly #fences = new Map<string, string>()
  readonly #locks = new MemoryLocks()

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

  lock(name: string, { signal }: { readonly signal: AbortSignal }): Promise<() => void> {
    return this.#locks.acquire(name, signal)
  }

  close(): void {}
}
