// Enters an object into the catalog when it first stores something, and marks it there when it is deleted. If the catalog does not
// answer, the object tries again at its next write or start.

import type { CatalogService, StoredObject } from '../../../protocol/admin/recovery/pages.ts'
import { type BookkeeperEnv, bookkeeper } from '../../../protocol/core/edge/bookkeeper.ts'
import { retryOnce } from '../../core/object-calls.ts'
import { listenToStorage, type StorageListener } from '../../core/storage-events.ts'
import { hasData, OWN_PREFIX } from './reader.ts'

const LISTED_KEY = `${OWN_PREFIX}listed`

export class CatalogEntry implements StorageListener {
  /** Resolves when the catalog has answered all calls so far. */
  settled: Promise<unknown> = Promise.resolve()
  readonly #ctx: DurableObjectState
  readonly #note: (isDeleted: boolean) => Promise<void>
  #state: 'unlisted' | 'asking' | 'listed'
  #deletions = 0

  constructor(ctx: DurableObjectState, env: BookkeeperEnv, object: StoredObject) {
    this.#ctx = ctx
    this.#note = (isDeleted) =>
      retryOnce(() => bookkeeper<CatalogService>(env, 'catalog').note(object, isDeleted))
    const { storage } = ctx
    this.#state = storage.kv.get(LISTED_KEY) === undefined ? 'unlisted' : 'listed'
    if (this.#state === 'unlisted' && hasData(storage)) this.#enter()
    listenToStorage(storage, this)
  }

  /** Enters a restored object again, because the catalog may know it as deleted. Resolves to false if that fails. */
  async renew(): Promise<boolean> {
    if (!hasData(this.#ctx.storage)) return true
    if (this.#state !== 'asking') this.#enter()
    await this.settled
    return this.#state === 'listed'
  }

  stored(): void {
    if (this.#state === 'unlisted') this.#enter()
  }

  #enter(): void {
    this.#state = 'asking'
    const deletions = this.#deletions
    this.#tell(false, (isNoted) => {
      if (deletions !== this.#deletions) return
      this.#state = isNoted ? 'listed' : 'unlisted'
      if (isNoted) this.#ctx.storage.kv.put(LISTED_KEY, true)
    })
  }

  deleted(): void {
    this.#deletions++
    if (this.#state !== 'unlisted') this.#tell(true, () => {})
    this.#state = 'unlisted'
  }

  /** One call follows another, so that the catalog gets them in order. */
  #tell(isDeleted: boolean, done: (isNoted: boolean) => void): void {
    const noted = this.settled.then(() => this.#note(isDeleted))
    this.settled = noted.then(() => done(true)).catch(() => done(false))
    this.#ctx.waitUntil(this.settled)
  }
}
