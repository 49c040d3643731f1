// Stores a client's identity and data in a Durable Object, as IndexedDB does in a browser. That
// client is the *backend*, which acts for the application's server.
//
// Cloudflare runs one instance of an object at a time, so locks can live in memory.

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
import { MemoryLocks } from './memory-locks.ts'

const PREFIX = 'device/'

/** The backend has one permanent identity, so identities cannot be listed or erased. */
export function objectDevice(store: BackendStore): Device {
  const unsupported = () => Promise.reject(new TypeError("the backend's identity is permanent"))
  return {
    where: "in the backend's Durable Object",
    // The key that encrypts the identity is exported, and stored beside it.
    extractable: true,
    open: async () => new ObjectDatabase(store),
    names: unsupported,
    erase: unsupported,
  }
}

class ObjectDatabase implements Database {
  readonly #store: BackendStore
  readonly #subtle = requireSubtle('identities')
  /**
   * The current token of each fence, by name. A *fence* stops a writer that has lost its lock: the
   * next holder sets a new token, and writes that still carry the old one fail.
   */
  readonly #fences = new Map<string, string>()
  readonly #locks = new MemoryLocks()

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

  lock(name: string, { signal }: { readonly signal: AbortSignal }): Promise<() => void> {
    return this.#locks.acquire(name, signal)
  }

  close(): void {}
}
