// The *backend* is a client that runs in a Durable Object, and acts for the application's server.
// A client keeps its identity and data in a `Database`, which a browser implements with IndexedDB.
// This one uses the object's storage, and stores the key that encrypts the data beside that data.
//
// Cloudflare runs one instance of an object at a time, so locks and fences can live in memory.
//
// A *fence* is a named token. Raising it with a new token makes all writes fail that still carry
// the old one, which stops a writer that has lost its lock.

import { orAborted } from '../../../protocol/core/base/promises.ts'
import type { BackendStore } from '../../../protocol/server/backend-host.ts'
import { type Changes, requireSubtle } from '../../core/internals.ts'
import {
  type Database,
  type Device,
  decodeIdentity,
  encodeIdentity,
  type Fence,
  IDENTITY_ROW,
  type StoredIdentity,
  wrapStorageErrors,
} from '../../hosted.ts'

const PREFIX = 'device/'

export function objectDevice(store: BackendStore): Device {
  const unsupported = () => Promise.reject(new TypeError("the backend's identity is permanent"))
  return {
    where: "in the backend's Durable Object",
    extractable: true,
    open: async () => new ObjectDatabase(store),
    names: unsupported,
    erase: unsupported,
  }
}

class ObjectDatabase implements Database {
  readonly #store: BackendStore
  readonly #subtle = requireSubtle('identities')
  /** The valid token of each fence. */
  readonly #fences = new Map<string, string>()
  /** For each lock, a promise that resolves when everyone who has asked for it so far is done. */
  readonly #locks = new Map<string, Promise<unknown>>()

  constructor(store: BackendStore) {
    this.#store = store
  }

  async identity(): Promise<StoredIdentity | 'damaged' | undefined> {
    // A range excludes its end, so we append a space to get one that includes the key.
    const [row] = await this.read(IDENTITY_ROW, `${IDENTITY_ROW} `)
    return row && decodeIdentity(this.#subtle, row.bytes)
  }

  async add(identity: StoredIdentity, overwrites = false): Promise<boolean> {
    const bytes = await encodeIdentity(this.#subtle, identity)
    if (!overwrites && (await this.identity()) !== undefined) {
      return false
    }

    return this.write(new Map([[IDENTITY_ROW, bytes]]))
  }

  read(from: string, to: string, limit?: number) {
    return wrapStorageErrors('SQLite', () =>
      this.#store
        .read(PREFIX + from, PREFIX + to, limit)
        .map(({ key, bytes }) => ({ rowKey: key.slice(PREFIX.length), bytes })),
    )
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
    const earlier = this.#locks.get(name) ?? Promise.resolve()
    const { promise: released, resolve: release } = Promise.withResolvers<void>()
    const queueEnd = earlier.then(() => released)
    this.#locks.set(name, queueEnd)

    void queueEnd.then(() => {
      if (this.#locks.get(name) === queueEnd) {
        this.#locks.delete(name)
      }
    })

    try {
      await orAborted(earlier, signal)
      return release
    } catch (error) {
      // A caller that gives up must not block those that are queued behind it.
      release()
      throw error
    }
  }

  close(): void {}
}
